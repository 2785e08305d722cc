/** Checks that a fiber which waits for something does next to no work while nothing happens in the store. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import { Backend } from "../../../src/backend/Backend.ts"
import { Store } from "../../../src/stm/store/Store.ts"

/**
 * Each step lets 50 ms of simulated time pass, and waits for the responses to all calls that have begun. So a fiber that
 * spins works at least once in each step, however slow the store is.
 */
const steps = 100
const stepMillis = 50

/** Steps in which the fiber may prepare its wait, for example by opening a session. */
const firstSteps = 50

/** Attempts and calls that are allowed in all other steps together. The timers of a worker need about 30. */
const maxWork = 80

/**
 * Runs `waiter`, which must never end, on an engine of its own. Fails if it ends, or if its attempts and its calls of the
 * store exceed a bound.
 */
export const staysIdle = (name: string, waiter: Effect.Effect<unknown, unknown, Store>) =>
  Effect.flatMap(Backend, (backend) => {
    let calls = 0
    let inFlight = new Set<object>()
    const count = <A, E>(call: Effect.Effect<A, E>) =>
      Effect.suspend(() => {
        const [ofStep, id] = [inFlight, {}]
        calls++
        ofStep.add(id)
        return Effect.ensuring(
          call,
          Effect.sync(() => ofStep.delete(id))
        )
      })
    // The store keeps the real clock for its own timers.
    const counted = Backend.of({
      ...backend,
      read: (request) => count(TestClock.withLive(backend.read(request))),
      commit: (requests) => count(TestClock.withLive(backend.commit(requests))),
      changes: (request) =>
        Stream.suspend(() => {
          calls++
          return backend.changes(request)
        })
    })
    const step = Effect.gen(function* () {
      yield* TestClock.adjust(stepMillis)
      const begun = inFlight
      inFlight = new Set()
      while (begun.size > 0) yield* TestClock.withLive(Effect.sleep(1))
    })
    return Effect.gen(function* () {
      const { stats } = (yield* Store).engine
      const fiber = yield* Effect.forkScoped(waiter)
      for (let i = 0; i < firstSteps; i++) yield* step
      const before = calls + stats.attempts
      for (let i = 0; i < steps; i++) {
        yield* step
        const work = calls + stats.attempts - before
        assert.ok(work <= maxWork, `${name}: ${work} attempts and calls in ${(i + 1) * stepMillis} ms without a change`)
      }
      assert.equal(fiber.pollUnsafe(), undefined, `${name} has not waited`)
    }).pipe(
      Effect.scoped,
      Effect.provide(Layer.provideMerge(Store.layer(Layer.succeed(Backend, counted)), TestClock.layer()))
    )
  })
