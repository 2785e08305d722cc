/** Says whether a store refuses writes, for `weft problems`, the dashboard, `/healthz` and the alerts. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import { Backend } from "@weft/domain/Backend"
import { makeWriteProbe, monotonicMillis } from "@weft/domain/internal"

/** Returns one message if the store refuses writes, and none otherwise. */
export type WriteProblems = Effect.Effect<ReadonlyArray<string>>

/**
 * How long a server caches the result of a probe (a trial write), in milliseconds. `taken`: the store has accepted it.
 */
const cacheMillis = { taken: 30_000, refused: 5_000 }

/** How long a request waits for a probe before it takes the last result, in milliseconds. */
const waitMillis = 500

/** Makes an effect that tries a write, and waits for the result. */
export const writeProblemsOf = (backend: Backend["Service"]): Effect.Effect<WriteProblems> =>
  Effect.map(makeWriteProbe(backend), (probe) =>
    Effect.map(probe, (why) => (why === undefined ? [] : [`The store refuses writes: ${why}`]))
  )

/**
 * Like `writeProblemsOf`, but with a cache, for a server that is asked often and must respond quickly. It probes only
 * on demand.
 */
export const watchWrites: Effect.Effect<WriteProblems, never, Backend | Scope.Scope> = Effect.gen(function* () {
  const [probe, clock, scope] = [yield* writeProblemsOf(yield* Backend), yield* Clock.Clock, yield* Effect.scope]
  const runFork = Effect.runForkWith(yield* Effect.context<never>())
  let last: ReadonlyArray<string> = []
  let dueMillis = -Infinity
  let probing: Fiber.Fiber<void>
  const renew = Effect.map(probe, (found) => {
    last = found
    dueMillis = monotonicMillis(clock) + (found.length === 0 ? cacheMillis.taken : cacheMillis.refused)
  })
  return Effect.suspend(() => {
    if (monotonicMillis(clock) >= dueMillis) {
      dueMillis = Infinity
      probing = Fiber.runIn(runFork(renew), scope)
    }
    return Effect.map(Effect.timeoutOption(Fiber.await(probing), waitMillis), () => last)
  })
})
