/** Processes that never wait recover what a dead process held. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Schema } from "effect"
import { TestClock } from "effect/testing"
import { DQueue, Store } from "../../../src/index.ts"
import { Backend } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"

const queue = DQueue.make("queue", { value: Schema.String, redeliverAfter: 0 })
const lock = Lock.write("/a")

const gone = Effect.fail(storeError(new StoreError.Unavailable({ message: "the process is dead" })))

/** A process takes an item and a lock, and dies. Returns the store for other processes. */
const afterDeath = Effect.gen(function* () {
  const { sync: _, ...memory } = MemoryBackend.make()
  const shared = Backend.of({ ...memory, capabilities: { ...memory.capabilities, reach: "host" } })
  let isDead = false
  const mortal = Backend.of({ ...shared, commit: (requests) => (isDead ? gone : shared.commit(requests)) })
  const store = yield* Layer.build(Store.layer(Layer.succeed(Backend, mortal)))
  const die = Effect.sync(() => void (isDead = true))
  const work = Effect.andThen(
    queue.offer("item"),
    queue.process(() => lock.withLock(Effect.andThen(die, Effect.never)))
  )
  yield* Effect.forkScoped(Effect.provideContext(work, store))
  // So that it can close its store at the end of the test.
  yield* Effect.addFinalizer(() => Effect.sync(() => void (isDead = false)))
  yield* Effect.repeat(Effect.yieldNow, { until: () => isDead })
  return Store.layer(Layer.succeed(Backend, shared))
})

it.effect("a process that only polls gets the item after the lease", () =>
  Effect.gen(function* () {
    const store = yield* afterDeath
    const polling = Effect.repeat(Effect.delay(queue.poll, "300 millis"), { until: Option.isSome })
    const fiber = yield* Effect.forkChild(Effect.provide(polling, store, { local: true }))
    yield* TestClock.adjust("9 seconds")
    assert.isUndefined(fiber.pollUnsafe())
    yield* TestClock.adjust("11 seconds")
    assert.isDefined(fiber.pollUnsafe())
    assert.deepStrictEqual(yield* Fiber.join(fiber), Option.some("item"))
  })
)

for (const [name, attempt] of Object.entries({
  poll: Effect.map(queue.poll, Option.isSome),
  withLockIfFree: Effect.map(lock.withLockIfFree(Effect.void), Option.isSome)
})) {
  it.live(`processes that each call ${name} once and end recover it together`, () =>
    Effect.gen(function* () {
      const store = yield* Effect.provideService(afterDeath, Sessions.Lease, "200 millis")
      const once = Effect.provide(Effect.orDie<boolean, unknown, Store>(attempt), store, { local: true })
      yield* Effect.repeat(Effect.delay(once, "50 millis"), { until: (isFound) => isFound })
    })
  )
}
