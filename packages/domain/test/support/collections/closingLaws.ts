/**
 * Tests that a closed store leaves nobody waiting. Fibers may outlive the Layer of their store. Whatever they do, they
 * get a typed error immediately.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as References from "effect/References"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { assert } from "vitest"
import * as StoreError from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as Coordination from "../../../src/data/coordination/Coordination.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"

const map = DMap.make("closing-map", { key: Schema.Int, value: Schema.Int })
const queue = DQueue.make("closing-queue", { value: Schema.Int })
const handled = DQueue.make("closing-handled", { value: Schema.Int })
const jobs = DJobs.make("closing-jobs", { value: Schema.Int })
const topic = DTopic.make("closing-topic", { value: Schema.Int })

const untilClosed: Effect.Effect<void, never, Store> = Effect.flatMap(Store, ({ engine }) =>
  Effect.andThen(Effect.sleep(20), engine.isClosed ? Effect.sleep(20) : untilClosed)
)

/** Effects that never end while the store is open. */
const endless: Readonly<Record<string, Effect.Effect<unknown, unknown, Store>>> = {
  take: queue.take,
  "Tx.check": Tx.transact(Effect.flatMap(map.size, (size) => Tx.check(size > 1_000))),
  "a late Tx.retry": Tx.transact(Effect.andThen(map.size, Effect.andThen(untilClosed, Tx.retry))),
  process: handled.process(() => Effect.never),
  worker: jobs.worker(() => Effect.never),
  changes: Stream.runDrain(map.changes()),
  follow: Stream.runDrain(map.follow()),
  live: Stream.runDrain(Tx.live(map.size)),
  messages: Stream.runDrain(topic.messages()),
  "a lock": Lock.write("/a").withLock(Effect.never),
  "the same lock": Lock.request({ write: ["/a"] }).withLock(Effect.never),
  semaphore: Coordination.semaphore("closing", { permits: 1 }).take().withLock(Effect.never),
  barrier: Coordination.barrier("closing", { parties: 2 }).await
}

const short: typeof endless = {
  get: map.get(1),
  set: map.set(1, 2),
  offer: queue.offer(1),
  versioned: Tx.versioned(map.size)
}

const isTyped = (error: unknown): boolean =>
  (StoreError.StoreError.is(error) && error.reason._tag === "Closed") ||
  (Lock.LockError.is(error) && error.reason._tag === "LockLost")

/** Waits for all fibers. Each must have failed with a typed error. */
const checkEnds = (fibers: Readonly<Record<string, Fiber.Fiber<unknown, unknown>>>) =>
  Effect.forEach(Object.entries(fibers), ([name, fiber]) =>
    Effect.map(Effect.timeoutOption(Fiber.await(fiber), "2 minutes"), (ended) => {
      assert(ended._tag === "Some", `${name} still waits for the closed store`)
      assert(Exit.isFailure(ended.value), `${name} has succeeded`)
      assert(isTyped(Cause.squash(ended.value.cause)), `${name}: ${Cause.pretty(ended.value.cause)}`)
    })
  )

/** Closes a store after some iterations of the event loop, in which the fibers have begun to wait or not. */
const closeAfter = <E>(iterations: number, layer: Layer.Layer<Store, E>) =>
  Effect.gen(function* () {
    const scope = yield* Scope.make()
    const store = yield* Layer.buildWithScope(layer, scope)
    const fork = (all: typeof endless) =>
      Effect.all(
        Object.fromEntries(
          Object.entries(all).map(([name, self]) => [name, Effect.forkDetach(Effect.provideContext(self, store))])
        )
      )
    yield* Effect.provideContext(Effect.all([map.set(1, 1), handled.offer(1), jobs.add(1)]), store)
    const waiting = yield* fork(endless)
    for (let iteration = 0; iteration < iterations; iteration++) yield* Effect.yieldNow
    yield* Scope.close(scope, Exit.void)
    yield* checkEnds(waiting)
    yield* checkEnds(yield* fork({ ...endless, ...short }))
  })

export const closingLaw = {
  name: "a store that closes ends all waits with a typed error, and refuses later calls",
  /** `layer` returns a new store at each call. */
  run: <E>(layer: () => Layer.Layer<Store, E>) =>
    Effect.forEach([1, 4, 16, 200], (iterations) => closeAfter(iterations, layer())).pipe(
      // If a session did not end by itself, closing would take as long as its lease.
      Effect.provideService(Sessions.Lease, "1 hour"),
      // Handlers that were interrupted are logged.
      Effect.provideService(References.MinimumLogLevel, "None")
    )
}
