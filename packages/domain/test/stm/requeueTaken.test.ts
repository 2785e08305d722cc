/**
 * `requeueTaken` puts back the items that a commit has taken, if its caller was interrupted before the result arrived.
 * `eventually` retries such work in the background until it has taken effect once.
 */
import { assert, describe, it } from "vitest"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import { Backend } from "../../src/backend/Backend.ts"
import { storeError } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { CommitUnknown, type StoreError } from "../../src/backend/StoreError.ts"
import * as DCounter from "../../src/data/collections/DCounter.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../src/data/collections/queue/DQueue.ts"
import { requeueTaken, itemsTakenBy } from "../../src/core/commits/TakenItems.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import { eventually } from "../../src/stm/run/eventually.ts"
import { Fences } from "../../src/stm/fences/LockFences.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { attemptOf } from "../../src/stm/run/runTransaction.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { withoutSyncMethods } from "../support/CollectionSuite.ts"
import { Faults } from "../../testing/FaultyBackend.ts"
import { waitIterations } from "../support/internal/Interruptions.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"

const later = Store.layer(withoutSyncMethods(MemoryBackend.layer()))

/** Returns the items that the enclosing transaction has taken. */
const taken = Effect.withFiber((fiber) => Effect.succeed(itemsTakenBy(attemptOf(fiber)!)))

describe("items of a caller that was interrupted before its result arrived", () => {
  const items = DMap.make("items", { key: Schema.String, value: Schema.Int, timeToLive: "1 hour" })
  const count = DCounter.make("count")

  it("are requeued under their key, unless that key was set again", () =>
    Effect.gen(function* () {
      yield* items.set("a", 1)
      for (const between of [Effect.void, items.set("a", 2)]) {
        const takenItems = (yield* Tx.transact(Effect.andThen(items.takeFirst(), taken)))!
        yield* between
        yield* Operation.make(Store, "requeue", (tx) => requeueTaken(tx, takenItems))
        assert.strictEqual(yield* items.size, 1)
      }
      assert.deepStrictEqual(yield* items.get("a"), Option.some(2))
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("return to a map unless another entry has their unique key by now", () =>
    Effect.gen(function* () {
      const options = { key: Schema.Int, value: Schema.Int }
      const value = { key: Schema.Int, of: (number: number) => [number], unique: true }
      const map = DMap.indexed("unique", { ...options, indexes: { value } })
      yield* map.set(1, 7)
      // Not unique, because this process does not know the index.
      yield* DMap.make("unique", options).set(2, 7)
      yield* map.by.value.entries({ equals: 7 })
      for (const [between, left] of [
        [Effect.void, [1, 2]],
        [Effect.andThen(map.remove(2), map.set(3, 7)), [3]]
      ] as const) {
        const takenItems = (yield* Tx.transact(Effect.andThen(map.takeFirst(), taken)))!
        yield* between
        yield* Operation.make(Store, "requeue", (tx) => requeueTaken(tx, takenItems))
        assert.deepStrictEqual(
          (yield* map.by.value.entries({ equals: 7 })).map(([key]) => key),
          [...left]
        )
        assert.strictEqual(yield* map.size, left.length)
      }
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("count in a map's totals after the requeue, whichever handle took them, even if totals were rebuilt", () =>
    Effect.gen(function* () {
      const options = { key: Schema.Int, value: Schema.Int }
      const plain = DMap.make("counted", options)
      const totals = { all: { key: Schema.Null, of: () => [null], sum: (n: number) => n } }
      const map = DMap.indexed("counted", { ...options, totals })
      const total = map.totals.all.get(null)
      let n = 0
      for (const writer of [map, plain]) {
        for (const taker of [map, plain]) {
          for (const between of [Effect.void, total, Effect.andThen(DMap.dropUnusedIndexes(plain), total)]) {
            yield* writer.set(1, ++n)
            const takenItems = (yield* Tx.transact(Effect.andThen(taker.takeFirst(), taken)))!
            yield* between
            yield* Operation.make(Store, "requeue", (tx) => requeueTaken(tx, takenItems))
            assert.deepStrictEqual(yield* total, { count: 1, sum: n })
          }
        }
      }
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("are in indexes again, whichever process has written and taken them", () =>
    Effect.gen(function* () {
      const options = { key: Schema.Int, value: Schema.Struct({ n: Schema.Int }) }
      const plain = DMap.make("noted", options)
      const indexes = { any: { fields: ["n"] }, one: { fields: ["n"], unique: true } } as const
      const map = DMap.indexed("noted", { ...options, indexes })
      const keys = Effect.all([map.by.any.keys(), map.by.one.keys()])
      let n = 0
      for (const writer of [map, plain]) {
        for (const taker of [map, plain]) {
          for (const between of [Effect.void, keys]) {
            yield* writer.set(1, { n: ++n })
            const takenItems = (yield* Tx.transact(Effect.andThen(taker.takeFirst(), taken)))!
            yield* between
            yield* Operation.make(Store, "requeue", (tx) => requeueTaken(tx, takenItems))
            assert.deepStrictEqual(yield* keys, [[1], [1]], `case ${n}`)
          }
        }
      }
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("are added to indexes that were built or updated between the take and the requeue", () =>
    Effect.gen(function* () {
      const options = { key: Schema.Int, value: Schema.Int }
      const plain = DMap.make("built", options)
      const indexed = (version: number) =>
        DMap.indexed("built", { ...options, indexes: { value: { key: Schema.Int, of: (n) => [1 / n], version } } })
      const whileGone = <A>(map: typeof plain, between: Effect.Effect<A, StoreError, Store>) =>
        Effect.gen(function* () {
          const takenItems = (yield* Tx.transact(Effect.andThen(map.takeFirst(), taken)))!
          yield* between
          yield* Operation.make(Store, "requeue", (tx) => requeueTaken(tx, takenItems))
        })
      yield* plain.set(1, 1)
      for (const version of [1, 2]) {
        yield* whileGone(plain, indexed(version).by.value.entries())
        assert.deepStrictEqual(yield* indexed(version).by.value.entries(), [[1, 1]])
      }
      // The value 2 has no valid index key, because 1 / 2 is not an integer.
      yield* plain.set(1, 2)
      const map = indexed(2)
      yield* whileGone(map, map.by.value.entries())
      assert.strictEqual((yield* Effect.flip(map.by.value.entries())).reason._tag, "Undecodable")
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("are not requeued if the transaction has also written something", () =>
    Effect.gen(function* () {
      yield* items.set("a", 1)
      const moved = Tx.transact(Effect.andThen(items.takeFirst(), Effect.andThen(items.set("b", 1), taken)))
      assert.isUndefined(yield* moved)
      assert.isUndefined(yield* Tx.transact(Effect.andThen(count.increment, taken)))
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("are requeued even if the caller has lost its lock meanwhile", () => {
    const actionKey = encode(["lock"])
    const { sync, ...inner } = MemoryBackend.make()
    let afterCommit: Effect.Effect<void, StoreError> = Effect.void
    const backend = Backend.of({
      ...inner,
      commit: (requests) => Effect.tap(inner.commit(requests), () => Effect.suspend(() => afterCommit))
    })
    return Effect.gen(function* () {
      const { engine } = yield* Store
      yield* items.set("a", 1)
      yield* Operation.make(Store, "lock", (tx) => tx.add(actionKey, 1))
      const no = () => false
      const state = { isReleased: no, wasLost: no, mayBeLost: no, confirm: Effect.succeed(true), markLost: () => {} }
      const lock = { engine, actionKey, location: "", subject: "lock", ...state }
      const taker = yield* Effect.forkChild(Effect.provideService(items.takeFirst(), Fences, [lock]))
      afterCommit = Effect.sync(() => {
        afterCommit = Effect.void
        sync!.commitOne({
          id: { client: "another process", sequence: 0 },
          resolvedBelow: 0,
          base: sync!.version,
          atMillis: 0,
          reads: [],
          ranges: [],
          writes: [{ _tag: "Delete", key: actionKey }]
        })
        taker.interruptUnsafe()
      })
      yield* Fiber.await(taker)
      assert.deepStrictEqual(yield* items.get("a"), Option.some(1))
    }).pipe(Effect.provide(Store.layer(Layer.succeed(Backend, backend))), Effect.runPromise)
  })

  it("are requeued even if their Schema decodes asynchronously", () =>
    Effect.gen(function* () {
      const Slow = Schema.Int.pipe(
        Schema.decodeTo(Schema.Int, {
          decode: SchemaGetter.transformEffect((n: number) => Effect.as(Effect.yieldNow, n)),
          encode: SchemaGetter.transformEffect((n: number) => Effect.as(Effect.yieldNow, n))
        })
      )
      const queue = DQueue.make("slow", { value: Slow })
      yield* queue.offerAll([0, 1, 2])
      const received: Array<number> = []
      for (let iterations = 0; received.length < 3; iterations++) {
        const taker = yield* Effect.forkChild(Effect.map(queue.take, (item) => received.push(item)))
        yield* waitIterations(iterations)
        yield* Fiber.interrupt(taker)
      }
      assert.deepStrictEqual(received, [0, 1, 2])
    }).pipe(Effect.provide(later), Effect.runPromise))

  it("are requeued even if replies are lost or late", () => {
    const seed = chooseSeed()
    const rates = { dropRequest: 0.1, dropReply: 0.1, lateRequest: 0.05, duplicateRequest: 0.05, refuse: 0.1 }
    const faults = new Faults({ seed, rates, maxDelay: 3 })
    const random = new Prng(seed)
    const queue = DQueue.make("queue", { value: Schema.Int })
    const retrying = <A>(self: Effect.Effect<A, StoreError, Store>) => Effect.retry(self, Schedule.spaced("1 millis"))
    return Effect.gen(function* () {
      const items = Array.from({ length: 60 }, (_, i) => i)
      yield* retrying(queue.offerAll(items))
      const received: Array<number> = []
      while (received.length < items.length) {
        // If the store does not respond, the item is requeued later.
        const taker = yield* Effect.forkChild(Effect.map(retrying(queue.take), (item) => void received.push(item)))
        yield* waitIterations(random.below(60))
        yield* Fiber.interrupt(taker)
      }
      assert.deepStrictEqual(
        received.toSorted((a, b) => a - b),
        items,
        `replay: WEFT_SEED=${seed}`
      )
      assert.strictEqual(yield* retrying(queue.size), 0)
      assert.isAbove(faults.counts.dropReply ?? 0, 2)
    }).pipe(Effect.provide(Store.layer(faults.layer(MemoryBackend.layer()))), Effect.runPromise)
  })
})

describe("`eventually`, after CommitUnknown,", () => {
  const count = DCounter.make("count")

  /** Runs a transaction whose first run fails with `CommitUnknown`, whether or not it has taken effect. */
  const runAfterCommitUnknown = (takesEffect: boolean) =>
    Effect.gen(function* () {
      const { engine } = yield* Store
      const runs = { count: 0 }
      const self: Effect.Effect<void, StoreError, Store> = Effect.suspend(() => {
        if (runs.count++ > 0) return count.increment
        const sequence = engine.sequence + 1
        const unknown = storeError(new CommitUnknown({ message: "not answered", client: engine.clientId, sequence }))
        if (takesEffect) return Effect.andThen(count.increment, unknown)
        engine.sequence++
        return unknown
      })
      yield* count.set(0)
      yield* eventually(engine, self, Context.make(Store, yield* Store))
      while ((yield* count.get) === 0) yield* Effect.sleep(1)
      yield* Effect.sleep(50)
      return [yield* count.get, runs.count]
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise)

  it("does not run again if the store says that it took effect", async () => {
    assert.deepStrictEqual(await runAfterCommitUnknown(true), [1, 1])
  })

  it("runs again if the store says that it did not take effect", async () => {
    assert.deepStrictEqual(await runAfterCommitUnknown(false), [1, 2])
  })
})
