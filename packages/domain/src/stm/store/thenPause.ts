/** Paces long work that runs concurrently with an application, such as a migration. */
import * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"

/**
 * Runs a step, then leaves the store to others for `factor` times as long as the step took. A step takes longer on a busy
 * store, because it waits for the other writers. The pauses then grow too, so the work delays only a few commits of
 * those writers.
 */
export const thenPause = <A, E, R>(step: Effect.Effect<A, E, R>, factor = 1n): Effect.Effect<A, E, R> =>
  Effect.gen(function* () {
    const start = yield* Clock.monotonicTimeNanos
    const result = yield* step
    const nanos = (yield* Clock.monotonicTimeNanos) - start
    yield* nanos > 0n ? Effect.sleep(Duration.nanos(factor * nanos)) : Effect.yieldNow
    return result
  })
