/** Reads the identity of a backend's store, and records when that store has lost commits (`core/StoreIdentity.ts`). */
import * as Effect from "effect/Effect"
import type { Backend } from "../Backend.ts"
import { lossWarning } from "./identityMessages.ts"
import type { StoreError } from "../StoreError.ts"
import { storeNow } from "../time/storeTime.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import {
  type Found,
  type LostCommits,
  lossKey,
  originKey,
  originOf,
  type Location,
  predecessorsKey,
  predecessorsOf
} from "../../core/StoreIdentity.ts"
import { jsonOf, jsonValue } from "../../core/values/JsonValue.ts"
import { DirectWriter } from "../DirectWriter.ts"

type Service = Backend["Service"]

/** The location of a backend that has no `location`. Such stores can be told apart only by their versions. */
const nameless: Location = { name: "" }

export const locationOf = (backend: Service): Location => backend.location?.() ?? nameless

/**
 * Reads what identifies the store that a backend has now. `leadingKeys` are put at the front of the read. If the read
 * begins with the key of a move's fence, `Forwarding.ts` neither follows a move nor waits for one.
 */
export const findStore = (backend: Service, leadingKeys: ReadonlyArray<Key> = []): Effect.Effect<Found, StoreError> =>
  Effect.map(backend.read({ keys: [...leadingKeys, originKey], ranges: [] }), ({ cells, version }) => ({
    location: locationOf(backend),
    origin: originOf(cells.at(-1)),
    version
  }))

export const findPredecessors = (backend: Service) =>
  Effect.map(backend.read({ keys: [predecessorsKey], ranges: [] }), ({ cells }) => predecessorsOf(cells[0]?.value))

/** How long the call that has noticed a loss waits for the write that records it, in milliseconds. */
const recordTimeoutMillis = 2_000

/**
 * Logs a loss of commits, and records it in the store unless the store refuses the write. `base` is a version of the
 * present epoch.
 */
export const reportLostCommits = (backend: Service, loss: LostCommits, base: Version): Effect.Effect<void> =>
  Effect.gen(function* () {
    const { claimedBy, kind } = loss
    yield* Effect.logWarning(lossWarning(loss) + (claimedBy === undefined ? "" : ` This is claimed by ${claimedBy}.`))
    const writer = yield* DirectWriter.make(backend)
    const value = jsonValue({ kind, ...(claimedBy !== undefined && { claimedBy }), atMillis: yield* storeNow(backend) })
    yield* writer.commit({ base, reads: [], writes: [{ _tag: "Set", key: lossKey, value }] })
  }).pipe(Effect.timeoutOption(recordTimeoutMillis), Effect.ignore)

/** Returns what `reportLostCommits` has last recorded. */
export const lastLostCommits = (backend: Service) =>
  Effect.map(
    backend.read({ keys: [lossKey], ranges: [] }),
    ({ cells: [cell] }) => cell && (jsonOf(cell.value) as LostCommits & { readonly atMillis: number })
  )
