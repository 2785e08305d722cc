/** Simulated time for tests of sessions, in which no session ends because the store is slow. */
import * as Clock from "effect/Clock"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { TestClock } from "effect/testing"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"

/** Reads nothing, so it never conflicts, and never waits in simulated time for its next attempt. */
const count = Operation.make(Store, "suite", (tx) => tx.add(encode([null, "suite", "steps"]), 1))

/** Runs a test while simulated time passes. Each half second begins when the store has responded to all processes. */
export const inSimulatedTime = <A, E, R>(
  processes: ReadonlyArray<Context.Context<Store>>,
  self: Effect.Effect<A, E, R>
) => {
  const counts = Effect.forEach(processes, (process) => Effect.provideContext(count, process), {
    concurrency: "unbounded",
    discard: true
  })
  const timePasses = Effect.forever(Effect.andThen(TestClock.adjust(500), counts))
  return Effect.gen(function* () {
    yield* TestClock.setTime(yield* TestClock.withLive(Clock.currentTimeMillis))
    return yield* Effect.raceFirst(Effect.scoped(self), timePasses)
  }).pipe(Effect.provide(TestClock.layer()))
}
