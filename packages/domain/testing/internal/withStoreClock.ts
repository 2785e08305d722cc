/** Gives a simulated store a clock, as Redis, PostgreSQL, Raft and a server have one. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { Backend } from "../../src/backend/Backend.ts"
import { StoreClock } from "../../src/backend/time/StoreClock.ts"

/** Returns one process's connection to the store. Each response has the time of the caller's `Clock`. */
export const withStoreClock = Effect.fnUntraced(function* (backend: Backend["Service"]) {
  const trueClock = yield* Clock.Clock
  const clock = yield* StoreClock.make("the simulated store")
  const timed = <A, E>(call: Effect.Effect<A, E>) =>
    Effect.suspend(() => {
      const sentMillis = clock.monotonicMillis()
      return Effect.map(call, (reply) => {
        clock.observe(trueClock.currentTimeMillisUnsafe(), sentMillis)
        return reply
      })
    })
  return Backend.of({
    ...backend,
    capabilities: { ...backend.capabilities, clock },
    read: (request) => timed(backend.read(request)),
    commit: (requests) => timed(backend.commit(requests))
  })
})
