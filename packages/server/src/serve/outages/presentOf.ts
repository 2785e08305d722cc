/** Reads the present version of a store, for the frames of live queries and for probes. */
import * as Effect from "effect/Effect"
import type { StoreShape } from "@weft/domain/Store"
import { unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/**
 * Returns the present version of a store. With `isAfterOthers`, that version includes all commits made through other
 * servers, even if this server's reads lag.
 */
export type Present = (minVersion: number, isAfterOthers: boolean) => Effect.Effect<number, StoreError>

/**
 * Returns the function that reads the store's present version. If the store's reads may lag, as on a Raft follower,
 * that function fails while the store is behind the version that the client has seen. Other stores can be behind only
 * if they have lost commits. They would never catch up, so their version is returned as it is.
 */
export const presentOf =
  ({ engine: { backend } }: StoreShape): Present =>
  (minVersion, isAfterOthers) => {
    const read = Effect.map(
      Effect.suspend(() => backend.read({ keys: [], ranges: [] })),
      ({ version }) => version
    )
    if (backend.capabilities.reads !== "local") return read
    const atLeast = (min: number) =>
      Effect.flatMap(read, (version) => (version >= min ? Effect.succeed(version) : Effect.fail(behindError(min))))
    if (!isAfterOthers) return atLeast(minVersion)
    // A commit without writes goes to the leader, and gets its version.
    const committed = Effect.flatMap(read, (base) =>
      backend.commit([{ id: undefined, resolvedBelow: 0, base, atMillis: 0, reads: [], ranges: [], writes: [] }])
    )
    return Effect.flatMap(committed, ([reply]) =>
      reply?._tag === "Committed" ? atLeast(Math.max(minVersion, reply.version)) : Effect.fail(behindError(minVersion))
    )
  }

export const behindError = (version: number): StoreError =>
  unavailable(
    `The store of this server has not reached version ${version}, which the client's live queries need. No older result was sent. Try again`
  )
