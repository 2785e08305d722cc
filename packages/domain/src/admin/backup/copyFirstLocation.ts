/**
 * Backs up the old location of a store that has moved, for an operator who has lost the new location. This is the
 * option `force` of `Backup.ts`.
 *
 * The old location takes no writes, so its pages are consistent without a stream of changes. It also has a *fence*, the
 * cell that sends processes on to the new location. A server still serves a read whose first key is the fence, as in
 * `Move.ts`. So each read here begins with that key.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { Backend } from "../../backend/Backend.ts"
import { invalidInput, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { storeNow } from "../../backend/time/storeTime.ts"
import { epochOf, maxEpoch, nextEpoch } from "../../core/commits/Version.ts"
import * as Cells from "../../core/MoveCells.ts"
import { identityOf } from "../../core/StoreIdentity.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { firstLocationOf } from "../../stm/store/moves/Forwarding.ts"
import { findStore } from "../../backend/identity/identityCells.ts"
import type { Frame } from "./backupFormat.ts"
import { allKeys, copyStore, pageReader } from "./copyStore.ts"

const keys = [Cells.fence, restoreMarker]

/**
 * Streams the frames of a backup of the location at the address of this process, whether the store has left it or not.
 */
export const copyFirstLocation = (backend: Backend["Service"]): Stream.Stream<Frame, StoreError> =>
  Stream.unwrap(
    Effect.gen(function* () {
      const location = firstLocationOf(backend)
      const { cells, version } = yield* location.read({ keys, ranges: [] })
      const { movedTo } = location.capabilities
      if (movedTo !== undefined) return yield* serverHasFollowed(movedTo)
      const fence = Cells.fenceOf(cells[0])
      if (fence?.state !== "moved") return copyStore(location)
      yield* Effect.logWarning(`The store has moved to "${fence.name}". This backup lacks all commits since that move`)
      const readPage = pageReader({
        read: (request) =>
          Effect.filterOrFail(
            location.read({ ...request, keys }),
            ({ cells: [now, marker] }) => now?.version === cells[0]!.version && marker === undefined,
            locationChangedError
          )
      })
      const pages = Stream.paginate(allKeys.start, (from) =>
        Effect.map(readPage({ from, version }), ({ end, records }) => {
          const frame: Frame = { _tag: "Records", records }
          return [[frame], end === allKeys.end ? Option.none() : Option.some(end)] as const
        })
      )
      const identity = identityOf(yield* findStore(location, keys))
      // The new location, which is lost, started in the next epoch. A restore must begin a later epoch, or it would
      // reissue that location's fencing tokens.
      const versionInNextEpoch = epochOf(version) < maxEpoch ? nextEpoch(version) : version
      const last: Frame = { _tag: "End", identity, version: versionInNextEpoch, takenMillis: yield* storeNow(location) }
      return Stream.concat(pages, Stream.succeed(last))
    })
  )

const serverHasFollowed = (movedTo: string): StoreError =>
  invalidInput(
    `The server has followed the store to "${movedTo}", and no longer serves the old location. No backup was made. ` +
      "Name the old location itself, or restart the server without the new URL"
  )

const locationChangedError = (): StoreError =>
  unavailable(
    "A move back has begun to overwrite the old location, or its server has followed the store. No backup was made. Back up the live store"
  )
