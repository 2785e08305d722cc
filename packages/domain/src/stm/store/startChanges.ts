/**
 * The first step of a user's stream of changes, such as `Store.changes`. It refuses to run inside a transaction, finds
 * the version at which the stream begins, and notifies `listen.ts` that the stream is subscribed.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Engine } from "../engine/Engine.ts"
import { onlyOutside, waitInstead } from "../context/onlyOutside.ts"
import { startOf } from "../waiting/ChangeFeed.ts"
import { reportListening } from "../waiting/listen.ts"

/**
 * Returns the version after which the stream begins: the one given, or the present one. The stream misses no later
 * commit.
 */
export const startChanges = (engine: Engine, from: Version | undefined): Effect.Effect<Version, StoreError> => {
  const start = startOf(engine.retryingReads, from)
  return onlyOutside("A stream of changes", waitInstead).pipe(
    Effect.andThen(from === undefined ? engine.streamStarts.version(start) : start),
    Effect.tap(reportListening)
  )
}
