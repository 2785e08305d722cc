/** A process that only polls or reads, and never blocks, still recovers the locks and items of a dead process. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Option, Schema, Stream } from "effect"
import { TestClock } from "effect/testing"
import { Coordination, DQueue, Store } from "../../../src/index.ts"
import { Backend } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import * as StoreError from "../../../src/backend/StoreError.ts"

const queue = DQueue.make("queue", { value: Schema.String, redeliverAfter: 0 })
const tree = Lock.make("tree")
const lock = tree.write("/a")

const election = Coordination.election("election")
const semaphore = Coordination.semaphore("semaphore", { permits: 1 })
const barrier = Coordination.barrier("barrier", { parties: 2 })

const gone = Effect.fail(storeError(new StoreError.Unavailable({ message: "the process is dead" })))

/** A process takes an item and a lock of each kind, and dies. Returns the store for other processes. */
const afterDeath = Effect.gen(function* () {
  const { sync: _, ...memory } = MemoryBackend.make()
  const shared = Backend.of({ ...memory, capabilities: { ...memory.capabilities, reach: "host" } })
  let isDead = false
  const mortal = Backend.of({ ...shared, commit: (requests) => (isDead ? gone : shared.commit(requests)) })
  const store = yield* Layer.build(Store.layer(Layer.succeed(Backend, mortal)))
  const die = Effect.sync(() => void (isDead = true))
  const atBarrier = Effect.andThen(
    Effect.forkChild(barrier.await),
    Effect.repeat(Effect.andThen(Effect.yieldNow, barrier.waiting), { until: (waiting) => waiting === 1 })
  )
  const holding = election.lead(() => semaphore.take().withLock(Effect.all([atBarrier, die, Effect.never])))
  const work = Effect.andThen(
    queue.offer("item"),
    queue.process(() => lock.withLock(holding))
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

for (const [name, isFree] of Object.entries<Effect.Effect<boolean, unknown, Store>>({
  "a tree's status": Effect.map(tree.status, ({ length }) => length === 0),
  "a semaphore's permits": Effect.map(semaphore.available, (available) => available === 1),
  "all requests": Effect.map(Coordination.requests, ({ length }) => length === 0),
  "the parties at a barrier": Effect.map(barrier.waiting, (waiting) => waiting === 0),
  "the leader": Effect.map(election.leader, Option.isNone),
  "the stream of terms": Effect.as(Stream.runDrain(Stream.takeUntil(election.terms, Option.isNone)), true)
})) {
  it.effect(`a process that only reads ${name} cleans up the dead process after the lease`, () =>
    Effect.gen(function* () {
      const store = yield* afterDeath
      const reading = Effect.repeat(Effect.delay(isFree, "300 millis"), { until: (isFree) => isFree })
      const fiber = yield* Effect.forkChild(Effect.provide(reading, store, { local: true }))
      yield* TestClock.adjust("9 seconds")
      assert.isUndefined(fiber.pollUnsafe())
      yield* TestClock.adjust("11 seconds")
      assert.strictEqual(fiber.pollUnsafe()?._tag, "Success")
    })
  )
}

for (const [name, attempt] of Object.entries({
  poll: Effect.map(queue.poll, Option.isSome),
  withLockIfFree: Effect.map(lock.withLockIfFree(Effect.void), Option.isSome)
})) {
  it.live(`short-lived processes that call ${name} once eventually recover what a dead process held`, () =>
    Effect.gen(function* () {
      const store = yield* Effect.provideService(afterDeath, Sessions.Lease, "200 millis")
      const once = Effect.provide(Effect.orDie<boolean, unknown, Store>(attempt), store, { local: true })
      yield* Effect.repeat(Effect.delay(once, "50 millis"), { until: (isFound) => isFound })
    })
  )
}
