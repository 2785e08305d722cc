/**
 * The new location of a move, as the mover (`Move.ts`) fills it. docs/internals/MOVES.md has the
 * protocol.
 *
 * As in a restore, the cell `restoreMarker` blocks all use of the target until the copy is complete. Each step checks
 * that this restore marker is still the one that this mover has written. Unlike a restore, a move keeps the sessions.
 * So a lock stays with its holder until that holder has stopped. The value of the marker is a `Claim`, which names the
 * move.
 */
import * as Effect from "effect/Effect"
import type { Backend } from "../../backend/Backend.ts"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range, Write } from "../../core/commits/Commit.ts"
import { makeDelete, makeRecord, makeSet } from "../../core/commits/shortLived.ts"
import { epochOf, make as makeVersion, maxNumber, type Version } from "../../core/commits/Version.ts"
import * as TokenRules from "../../core/locks/TokenRules.ts"
import * as Cells from "../../core/MoveCells.ts"
import { identityOf, type Origin, originKey } from "../../core/StoreIdentity.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { jsonValue } from "../../core/values/JsonValue.ts"
import { type DirectWriter, withRetries } from "../../backend/DirectWriter.ts"
import { findStore } from "../../backend/identity/identityCells.ts"
import type { BackupRecord } from "../backup/backupFormat.ts"
import { forEachPage } from "../backup/copyStore.ts"
import { deletedRanges, dataProbeRanges, writeInGroups, staged } from "../backup/Restorer.ts"
import { overtaken, type Source } from "./Source.ts"

const writeOf = ({ key, value }: BackupRecord): Write => (value === undefined ? makeDelete(key) : makeSet(key, value))

const targetInUseError = (what: string): StoreError =>
  invalidInput(`The target of the move ${what}. Nothing was copied. Name an empty store`)

export class Target {
  readonly backend: Backend["Service"]
  /**
   * Runs before each write, and fails if a cell is too large for the target. The check before the copy is not enough,
   * because processes keep writing within the limits of the old location.
   */
  checkSizes: (records: ReadonlyArray<BackupRecord>) => Effect.Effect<void, StoreError> = () => Effect.void
  /** If the target is a location that a store has left, the mover of that earlier move. `inspect` sets it. */
  leftBy: string | undefined
  private readonly writer: DirectWriter
  private markerVersion: Version = 0
  private fenceVersion: Version = 0
  /** The base of the next commit. If the target loses commits, it begins a new epoch, and that commit fails. */
  private version: Version = 0

  constructor(backend: Backend["Service"], writer: DirectWriter) {
    this.backend = backend
    this.writer = writer
  }

  /**
   * Reads the state of the target. The next commit fails if the target's marker or fence changes after this read.
   * `hasArrived`: the handover of `mover` has opened the target.
   */
  inspect(mover: string) {
    const keys = [Cells.fence, restoreMarker, Cells.arrivalKey(mover)]
    const read = this.backend.read({ keys, ranges: [...dataProbeRanges, { ...Cells.arrivals, limit: 1 }] })
    return Effect.map(read, ({ cells: [fence, marker, arrival], ranges, version }) => {
      this.fenceVersion = fence?.version ?? 0
      this.markerVersion = marker?.version ?? 0
      this.version = version
      this.leftBy = Cells.fenceOf(fence)?.mover
      return {
        fence: Cells.fenceOf(fence),
        claim: Cells.claimOf(marker),
        hasMarker: marker !== undefined,
        hasArrived: arrival !== undefined,
        hasData: ranges.some((entries) => entries.length > 0)
      }
    })
  }

  /**
   * Fails unless the target is empty, has only a copy that this move has begun, or is a location that this store has
   * left.
   */
  refuseIfInUse(source: Source): Effect.Effect<void, StoreError> {
    return Effect.gen({ self: this }, function* () {
      const { claim, fence, hasData, hasMarker } = yield* this.inspect(source.mover)
      if (fence?.state === "moved") {
        const { cells } = yield* source.backend.read({ keys: [Cells.arrivalKey(fence.mover)], ranges: [] })
        if (cells[0] === undefined) return yield* targetInUseError("is the old location of another store")
      } else if (fence !== undefined && fence.state !== "closed")
        return yield* targetInUseError("is itself being moved")
      else if (fence !== undefined) return yield* targetInUseError("is the closed source of `copyFrom`")
      else if (claim !== undefined && claim.move === source.fence?.move) return
      else if (hasMarker) return yield* targetInUseError("has a part of a backup, or of another move")
      else if (hasData) return yield* targetInUseError("has data")
    })
  }

  /**
   * Sets this mover's marker in the target, and empties the target. Call `inspect` first. A mover that has been
   * replaced may get here late, and must not delete the copy that its successor has made. So between reading the marker
   * and replacing it, a mover confirms that it still owns the move (`Source.confirm`).
   */
  claim(source: Source): Effect.Effect<void, StoreError> {
    return Effect.gen({ self: this }, function* () {
      yield* source.confirm
      const wasUnclaimed = this.markerVersion === 0
      yield* this.writeMarker(source.fence!, false)
      // If the move was cancelled just before the marker was set, the cancel has not removed the marker. No later move
      // could then use this target, so the mover checks again, and removes the marker itself.
      if (wasUnclaimed) yield* Effect.tapError(source.confirm, () => Effect.ignore(this.release))
      // With the new epoch, each copied cell gets a higher version than any in the old location. Otherwise a version
      // that a user has saved there could match a different value here.
      yield* this.raiseEpoch(Math.max(source.version, this.version))
      for (const range of deletedRanges()) yield* this.clear(range)
    })
  }

  private clear(range: Range): Effect.Effect<void, StoreError> {
    return forEachPage(this.backend, range, ({ records }) =>
      this.write(records.map(({ key }) => makeRecord(key, undefined)))
    )
  }

  write(records: ReadonlyArray<BackupRecord>): Effect.Effect<void, StoreError> {
    const steps = writeInGroups(records, this.backend.capabilities.limits, (group) => this.commit(group))
    return Effect.andThen(this.checkSizes(records), steps)
  }

  /**
   * Ends the copy. Cleanup actions were copied under the marker's prefix, so that no process would run them, and now
   * get their real keys. Then this records that the target has everything, and which store it holds.
   */
  complete(source: Source): Effect.Effect<void, StoreError> {
    const unstage = ({ key, value }: BackupRecord) => [
      { key, value: undefined },
      { key: key.slice(restoreMarker.length), value }
    ]
    const unstageAll = forEachPage(this.backend, staged, ({ records }) => this.write(records.flatMap(unstage)))
    return Effect.andThen(
      Effect.andThen(unstageAll, this.recordLastToken(source)),
      Effect.flatMap(findStore(source.backend, [Cells.fence]), (found) => {
        const epoch = epochOf(this.version) + 1
        // The target holds all commits of the store up to `upTo`. That is the last possible version before `epoch`, so
        // it is above every version of the old location, even those of the epoch that the handover begins there.
        const upTo = makeVersion(epoch - 1, maxNumber)
        const lastEpoch = epochOf(source.fenceVersion)
        const movedSince = (found.origin?.epoch === lastEpoch ? found.origin.movedSince : undefined) ?? lastEpoch
        const origin: Origin = { identity: identityOf(found), epoch, upTo, hasReplaced: false, movedSince }
        return this.writeMarker(source.fence!, true, { key: originKey, value: jsonValue(origin) })
      })
    )
  }

  private recordLastToken({ backend }: Source): Effect.Effect<void, StoreError> {
    const key = TokenRules.originKey
    return Effect.flatMap(backend.read({ keys: [Cells.fence, key], ranges: [] }), ({ cells: [, cell], version }) => {
      const last = cell && TokenRules.originAt(TokenRules.originOf(cell.value), version)
      return last === undefined ? Effect.void : this.commit([{ key, value: TokenRules.originValue(last) }])
    })
  }

  /**
   * Opens the target for processes, by removing the marker. It first begins an epoch later than the epochs of the copy
   * and of the version `above`. That ends all copied sessions.
   */
  open(arrivals: ReadonlyArray<BackupRecord>, above: Version): Effect.Effect<void, StoreError> {
    return Effect.andThen(
      this.raiseEpoch(Math.max(above, this.markerVersion)),
      this.commit([
        ...arrivals,
        ...[restoreMarker, Cells.fence, Cells.sqlFence].map((key) => ({ key, value: undefined }))
      ])
    )
  }

  /** Lets SQL add jobs again in a location to which the store has come back. */
  get notifySql(): Effect.Effect<void, StoreError> {
    return this.backend.external?.awaitOpen ?? Effect.void
  }

  /** Undoes `claim`, by removing the marker. */
  get release(): Effect.Effect<void, StoreError> {
    return this.commit([{ key: restoreMarker, value: undefined }])
  }

  private writeMarker(
    { move, mover }: Cells.Ids,
    isComplete: boolean,
    ...more: ReadonlyArray<BackupRecord>
  ): Effect.Effect<void, StoreError> {
    const written = this.commit([{ key: restoreMarker, value: jsonValue({ move, mover, isComplete }) }, ...more])
    return Effect.map(written, () => void (this.markerVersion = this.version))
  }

  private raiseEpoch(above: Version): Effect.Effect<void, StoreError> {
    return Effect.map(raiseEpoch(this.backend, above), (version) => void (this.version = version))
  }

  /**
   * Commits records, unless the marker or the fence has changed. It is not written with `Effect.gen`, because V8 would
   * then keep the records alive until a full garbage collection (seen in Node 24).
   */
  private readonly commit = Effect.fnUntraced({ self: this }, function* (records: ReadonlyArray<BackupRecord>) {
    const reads = [
      { key: restoreMarker, version: this.markerVersion },
      { key: Cells.fence, version: this.fenceVersion }
    ]
    const version = yield* this.writer.commit({ base: this.version, reads, writes: records.map(writeOf) })
    this.version = version ?? (yield* overtaken())
  })
}

/** Returns a version of a location in an epoch after that of `above`. */
export const raiseEpoch = (backend: Backend["Service"], above: Version): Effect.Effect<Version, StoreError> =>
  withRetries(() => backend.raiseEpoch!(above)).pipe(
    Effect.andThen(backend.read({ keys: [Cells.fence], ranges: [] })),
    Effect.map(({ version }) => version),
    // A server that serves reads from its own replica may be behind, so this reads until it has caught up.
    Effect.repeat({ until: (version) => epochOf(version) > epochOf(above) })
  )
