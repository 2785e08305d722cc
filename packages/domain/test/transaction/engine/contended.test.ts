/** What the engine remembers of transactions with conflicts. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Schema } from "effect"
import { TestClock } from "effect/testing"
import { Backend, DRef, Store, Tx } from "../../../src/index.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { contendedOn } from "../../../src/transaction/engine/ContendedTransactions.ts"

const state = DRef.make("state", { value: Schema.Int, initial: 0 })

it.effect.each(["ends", "is interrupted"])("waiting is not slowness, if the wait %s", (how) => {
  const backend = MemoryBackend.make()
  return Effect.gen(function* () {
    yield* state.set(0)
    const waiter = Tx.fn("waiter")(function* () {
      const now = yield* state.get
      yield* Effect.sleep("1 second")
      yield* Tx.check(now !== 1)
      yield* state.set(3)
    })
    const running = yield* Effect.forkChild(waiter(), { startImmediately: true })
    yield* Effect.andThen(state.set(1), TestClock.adjust("1 hour"))
    yield* how === "ends" ? Effect.andThen(state.set(2), TestClock.adjust("1 second")) : Fiber.interrupt(running)
    yield* Fiber.await(running)
    const [found] = contendedOn(backend.capabilities).latest
    assert.include(found, { label: "waiter", attempts: 2 })
    assert.isTrue(found!.millis >= 1_000 && found!.millis < 3_000, `${found!.millis} ms`)
  }).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, backend))))
})
