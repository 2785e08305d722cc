/**
 * Tests that collections stay correct when several fibers use them at the same time. Also has the type `Law` of all tests
 * for collections: a statement that must always hold.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

/** A test for collections. Its name says what always holds. `run` throws if it does not. */
export interface Law {
  readonly name: string
  readonly run: Effect.Effect<void, unknown, Store>
}

/** Throws an error with the message if `holds` is false. */
export const ensure = (holds: boolean, message: string): void => {
  if (!holds) throw new Error(message)
}

const numbersBelow = (count: number): ReadonlyArray<number> => Array.from({ length: count }, (_, i) => i)

/** Runs `count` fibers concurrently. */
const runConcurrently = <A, E>(count: number, f: (i: number) => Effect.Effect<A, E, Store>) =>
  Effect.forEach(numbersBelow(count), f, { concurrency: "unbounded" })

const producers = 4
const itemsPerProducer = 40

/** Producers offer numbers in order while takers wait for items. Returns what each taker got, in its order. */
const produceAndTake = (queue: DQueue.DQueue<number>, afterTake: Effect.Effect<unknown, unknown, Store>) =>
  Effect.gen(function* () {
    const taken = yield* Effect.forkChild(
      runConcurrently(producers, () =>
        Effect.forEach(numbersBelow(itemsPerProducer), () => Effect.tap(queue.take, () => afterTake))
      )
    )
    yield* runConcurrently(producers, (producer) =>
      Effect.forEach(numbersBelow(itemsPerProducer), (n) => queue.offer(producer * 1000 + n), { discard: true })
    )
    return yield* Fiber.join(taken)
  })

const ensureEachOnceInOrder = (taken: ReadonlyArray<ReadonlyArray<number>>): void => {
  const all = taken.flat().sort((a, b) => a - b)
  const expected = numbersBelow(producers).flatMap((producer) =>
    numbersBelow(itemsPerProducer).map((n) => producer * 1000 + n)
  )
  ensure(JSON.stringify(all) === JSON.stringify(expected), `taken: ${JSON.stringify(all)}`)
  for (const takenByOne of taken) {
    for (const producer of numbersBelow(producers)) {
      const fromProducer = takenByOne.filter((item) => Math.floor(item / 1000) === producer)
      ensure(
        fromProducer.every((item, i) => i === 0 || fromProducer[i - 1]! < item),
        `a taker got items of producer ${producer} out of order: ${fromProducer.join(" ")}`
      )
    }
  }
}

export const concurrentLaws: ReadonlyArray<Law> = [
  {
    name: "programs with different capacities share a queue: no capacity is lost, and nobody waits forever",
    run: Effect.gen(function* () {
      const queueOf = (capacity: number) => DQueue.make("law-capacities", { value: ofKind(Schema.Number), capacity })
      const [small, large] = [queueOf(4), queueOf(40)]
      yield* large.offerAll(numbersBelow(40))
      ensure(!(yield* small.offerIfRoom(40)) && !(yield* large.offerIfRoom(40)), "more than the largest capacity")
      const waiting = yield* Effect.forkChild(runConcurrently(8, (i) => (i % 2 === 0 ? small : large).offer(100 + i)))
      const taken = yield* Effect.forEach(numbersBelow(48), () => small.take)
      yield* Fiber.join(waiting)
      ensure(taken.slice(0, 40).join() === numbersBelow(40).join(), `taken: ${taken.join()}`)
      ensure((yield* small.size) === 0, "an item is left")
      for (const [queue, room] of [
        [small, 4],
        [large, 36]
      ] as const) {
        for (const i of numbersBelow(room)) ensure(yield* queue.offerIfRoom(i), `no room for item ${i} of ${room}`)
        ensure((yield* queue.isFull) && !(yield* queue.offerIfRoom(0)), `room for more than ${room}`)
      }
    })
  },
  {
    name: "a new item or a free position in a queue wakes only a few fibers, however many wait",
    run: Effect.gen(function* () {
      const { waiters } = (yield* Store).engine
      const queue = DQueue.make("law-crowd", { value: ofKind(Schema.Number), capacity: 1 })
      const count = 40
      const countWakeUps = (waiting: Effect.Effect<unknown, unknown, Store>, next: typeof waiting) =>
        Effect.gen(function* () {
          const all = yield* Effect.forkChild(runConcurrently(count, () => waiting))
          yield* Effect.repeat(Effect.yieldNow, { times: 200 })
          const before = waiters.wakeUps
          for (let i = 0; i < count; i++) yield* next
          yield* Fiber.join(all)
          return waiters.wakeUps - before
        })
      const process = queue.process(() => Effect.void)
      for (const take of [queue.take, process]) {
        const byItems = yield* countWakeUps(take, queue.offer(1))
        // Now it is full.
        yield* queue.offer(0)
        const bySlots = yield* countWakeUps(queue.offer(1), take)
        yield* queue.take
        ensure(byItems < 8 * count, `${count} items woke ${byItems}`)
        ensure(bySlots < 8 * count, `${count} free places woke ${bySlots}`)
      }
    })
  },
  {
    name: "a sliding queue whose capacity was lowered accepts every item, and shrinks",
    run: Effect.gen(function* () {
      const queueOf = (capacity: number) =>
        DQueue.make("law-lowered", { value: ofKind(Schema.Number), capacity, strategy: "sliding" })
      const [small, large] = [queueOf(4), queueOf(40)]
      yield* large.offerAll(numbersBelow(40))
      for (let i = 40; i < 140; i++) {
        ensure(yield* small.offer(i), `item ${i} was refused`)
        ensure((yield* small.values()).at(-1) === i, `item ${i} was dropped`)
      }
      ensure((yield* small.values()).join() === "136,137,138,139", `left: ${(yield* small.values()).join()}`)
    })
  },
  {
    name: "a bad limit or version gets InvalidInput, and so does a bad prefix",
    run: Effect.gen(function* () {
      const map = DMap.make("law-limits", { key: Schema.String, value: ofKind(Schema.Number) })
      const set = DSet.make("law-limits-set", { value: Schema.String })
      const queue = DQueue.make("law-limits-queue", { value: ofKind(Schema.String) })
      for (const limit of [Number.NaN, Infinity, -1, 0.5, 2 ** 53, "3" as never]) {
        for (const call of [
          map.entries({ limit }),
          map.evictExpired(limit),
          set.values({ limit }),
          queue.values({ limit }),
          queue.pollUpTo(limit),
          queue.takeN(limit),
          queue.deadLetters({ limit }),
          queue.delayed({ limit }),
          queue.retryDeadLetters(limit),
          Stream.runHead(map.changes({ from: limit })),
          Stream.runHead(Store.changes({ from: limit }))
        ]) {
          const error = yield* Effect.flip(call as Effect.Effect<unknown, StoreError, Store>)
          ensure(error.reason._tag === "InvalidInput", `${limit}: ${error.message}`)
        }
      }
      const pairs = DMap.make("law-limits-pairs", {
        key: Schema.Tuple([Schema.Number, Schema.Int]),
        value: ofKind(Schema.Int)
      })
      const error = yield* Effect.flip(pairs.entries({ prefix: [Number.NaN] }))
      ensure(error.reason._tag === "InvalidInput", error.message)
    })
  },
  {
    name: "methods can be passed as functions, and ignore the index that forEach passes",
    run: Effect.gen(function* () {
      const map = DMap.make("law-functions", { key: Schema.String, value: ofKind(Schema.Number) })
      const set = DSet.make("law-functions-set", { value: Schema.String })
      const queue = DQueue.make("law-functions-queue", { value: ofKind(Schema.String) })
      const names = ["a", "b", "c"]
      ensure((yield* Effect.forEach(names, set.add)).every(Boolean), "an element was there before")
      ensure((yield* Effect.forEach(names, queue.offer)).every(Boolean), "an offer was refused")
      yield* map.set("b", 1)
      const found = yield* Effect.forEach(names, map.get)
      ensure(found.map(Option.isSome).join() === "false,true,false", "the map gave something other than what was set")
      const all = yield* Store.snapshot({ map, set, queue })
      ensure(JSON.stringify(all) === `{"map":[["b",1]],"set":["a","b","c"],"queue":["a","b","c"]}`, JSON.stringify(all))
    })
  },
  {
    name: "100 simultaneous increments add up to 100, and addAndGet returns each number once",
    run: Effect.gen(function* () {
      const [a, b] = [DCounter.make("law-a"), DCounter.make("law-b")]
      const numbers = yield* runConcurrently(100, () => Effect.andThen(a.increment, b.addAndGet(1)))
      ensure((yield* a.get) === 100, `the counter is ${yield* a.get}`)
      ensure(new Set(numbers).size === 100 && Math.max(...numbers) === 100, `numbers: ${numbers.join(" ")}`)
    })
  },
  {
    name: "a queue gives every item to one taker, and each taker gets the items of a producer in their order",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-queue", { value: ofKind(Schema.Number) })
      ensureEachOnceInOrder(yield* produceAndTake(queue, Effect.void))
      ensure((yield* queue.size) === 0, "the size is not 0 in the end")
    })
  },
  {
    name: "a bounded queue never holds more than its capacity, and offerers wait",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-bounded", { value: ofKind(Schema.Number), capacity: 3 })
      const checkSize = Effect.map(queue.size, (size) => ensure(size <= 3, `${size} items in a queue of 3`))
      ensureEachOnceInOrder(yield* produceAndTake(queue, checkSize))
      ensure(!(yield* queue.isFull) && (yield* queue.size) === 0, "room was lost")
    })
  },
  {
    name: "the size of a map equals the number of its keys after concurrent changes",
    run: Effect.gen(function* () {
      const map = DMap.make("law-map", { key: Schema.Number, value: ofKind(Schema.Number) })
      yield* runConcurrently(40, (i) => (i % 3 === 0 ? map.remove(i % 7) : map.set(i % 7, i)))
      const [size, keys] = yield* Tx.transact(Effect.all([map.size, map.keys()]))
      ensure(size === keys.length, `size ${size}, keys ${keys.join(" ")}`)
    })
  },
  {
    name: "of many simultaneous compareAndSet calls, one succeeds",
    run: Effect.gen(function* () {
      const map = DMap.make("law-cas", { key: Schema.String, value: ofKind(Schema.Number) })
      const first = yield* runConcurrently(10, (i) => map.compareAndSet("k", "empty", i))
      ensure(first.filter(Boolean).length === 1, `set when empty by ${first.filter(Boolean).length}`)
      const seen = Option.getOrThrow(yield* map.getVersioned("k"))
      const second = yield* runConcurrently(10, (i) => map.compareAndSet("k", seen.version, i))
      ensure(second.filter(Boolean).length === 1, `set at a version by ${second.filter(Boolean).length}`)
    })
  },
  {
    name: "the version of a ref, from getVersioned, lets one compareAndSet succeed, also for the initial value",
    run: Effect.gen(function* () {
      const ref = DRef.make("law-ref", { value: ofKind(Schema.Number), initial: 0 })
      for (const prepare of [Effect.void, ref.set(5), ref.reset]) {
        yield* prepare
        const { value, version } = yield* ref.getVersioned
        const results = yield* runConcurrently(3, () => ref.compareAndSet(version, value + 1))
        ensure(results.filter(Boolean).length === 1, `at version ${version}: ${results.join()}`)
        ensure((yield* ref.get) === value + 1, `the ref is ${yield* ref.get}`)
      }
    })
  },
  {
    name: "of many simultaneous adds of an element, one returns true",
    run: Effect.gen(function* () {
      const set = DSet.make("law-set", { value: Schema.String })
      const results = yield* runConcurrently(10, () => set.add("x"))
      ensure(
        results.filter(Boolean).length === 1 && (yield* set.size) === 1,
        `${results.filter(Boolean).length} returned true`
      )
    })
  },
  {
    name: "a transaction that fails requeues the item that it took and removes what it offered",
    run: Effect.gen(function* () {
      const [from, to] = [
        DQueue.make("law-from", { value: ofKind(Schema.Number) }),
        DQueue.make("law-to", { value: ofKind(Schema.Number) })
      ]
      yield* from.offerAll(numbersBelow(20))
      yield* runConcurrently(40, (i) =>
        Effect.ignore(
          Tx.transact(
            Effect.gen(function* () {
              const item = yield* from.poll
              if (Option.isSome(item)) yield* to.offer(item.value)
              if (i % 2 === 0) return yield* Effect.fail("no")
            })
          )
        )
      )
      const all = [...(yield* from.values()), ...(yield* to.values())].sort((a, b) => a - b)
      ensure(JSON.stringify(all) === JSON.stringify(numbersBelow(20)), `items: ${all.join(" ")}`)
    })
  },
  {
    name: "process handles each item once, and again if it failed",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-process", { value: ofKind(Schema.Number), maxDeliveries: 2, redeliverAfter: 0 })
      yield* queue.offerAll(numbersBelow(12))
      const done: Array<number> = []
      const work = queue.process((item, { deliveries }) =>
        item % 4 === 0 || (item % 3 === 0 && deliveries === 1) ? Effect.fail("no") : Effect.sync(() => done.push(item))
      )
      // 0, 4 and 8 fail twice and become dead letters. 3, 6 and 9 fail once.
      yield* runConcurrently(3, () => Effect.repeat(Effect.ignore(work), { times: 5 }))
      ensure(JSON.stringify(done.sort((a, b) => a - b)) === "[1,2,3,5,6,7,9,10,11]", `done: ${done.join(" ")}`)
      const dead = (yield* queue.deadLetters()).map(({ value }) => Option.getOrThrow(value)).sort((a, b) => a - b)
      ensure(JSON.stringify(dead) === "[0,4,8]", `dead letters: ${dead.join(" ")}`)
    })
  }
]
