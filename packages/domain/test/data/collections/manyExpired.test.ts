/** Many items have expired while no process ran, and are still stored. Operations must get past them in few reads. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { Backend, type Limits } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { withShortResponses } from "../../support/internal/ShortResponses.ts"

/** Each call of `run` is a program of its own, which begins at the time 0. */
const makeStore = (limits?: Partial<Limits>) => {
  const memory = MemoryBackend.make({ limits })
  const inner = withShortResponses(memory)
  const reads = { count: 0 }
  const read: typeof inner.read = (request) =>
    Effect.suspend(() => {
      reads.count++
      return inner.read(request)
    })
  const store = Store.layer(Layer.succeed(Backend, Backend.of({ ...inner, read })))
  const run = <A, E>(self: Effect.Effect<A, E, Store>): Promise<A> =>
    Effect.runPromise(Effect.provide(self, Layer.provideMerge(store, TestClock.layer())))
  const countItems = (name: string) => {
    const start = encode([name, true])
    return memory.sync!.range({ start, end: prefixEnd(start) }).length
  }
  return { countItems, reads, run }
}

it("the first entries of a map after 1,000 expired ones are found in few reads", async () => {
  const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })
  const { reads, run } = makeStore()
  const entries = Array.from({ length: 1_000 }, (_, i) => [i, i] as const)
  await run(
    Effect.andThen(map.setMany(entries, { timeToLive: 1_000 }), map.setMany([1_000, 1_001, 1_002].map((i) => [i, i])))
  )
  await run(
    Effect.gen(function* () {
      yield* TestClock.setTime(5_000)
      expect(yield* map.first()).toEqual(Option.some([1_000, 1_000]))
      expect(reads.count).toBeLessThan(30)
      expect(yield* map.keys({ limit: 2 })).toEqual([1_000, 1_001])
      expect(yield* map.keys({ limit: 2, reverse: true })).toEqual([1_002, 1_001])
      expect(yield* map.keys({ limit: 5, reverse: true })).toEqual([1_002, 1_001, 1_000])
    })
  )
})

it("the first item of a queue after 1,000 expired ones is taken with few reads", async () => {
  const queue = DQueue.make("queue", { value: Schema.Int })
  const { reads, run } = makeStore()
  const numbers = Array.from({ length: 1_000 }, (_, i) => i)
  await run(Effect.andThen(queue.offerAll(numbers, { timeToLive: 1_000 }), queue.offerAll([1_000, 1_001])))
  await run(
    Effect.gen(function* () {
      yield* TestClock.setTime(5_000)
      expect(yield* queue.take).toBe(1_000)
      expect(reads.count).toBeLessThan(60)
      expect(yield* queue.take).toBe(1_001)
    })
  )
})

it("a subscription finds the next message after 1,000 expired ones in few reads", async () => {
  const options = { value: Schema.Int }
  const topic = DTopic.make("topic", options)
  const { reads, run } = makeStore()
  const numbers = Array.from({ length: 1_000 }, (_, i) => i)
  await run(
    Effect.gen(function* () {
      yield* topic.subscribe("reader", { from: "start" })
      yield* DTopic.make("topic", { ...options, timeToLive: 1_000 }).publishAll(numbers)
      yield* topic.publishAll([1_000, 1_001])
    })
  )
  await run(
    Effect.gen(function* () {
      yield* TestClock.setTime(5_000)
      const reader = yield* topic.subscribe("reader")
      expect(yield* Tx.transact(reader.take)).toMatchObject({ value: 1_000, hasMissed: true })
      expect(reads.count).toBeLessThan(40)
      expect(yield* Tx.transact(reader.take)).toMatchObject({ value: 1_001, hasMissed: false })
    })
  )
})

it("the first entry of a map is found after many large expired ones", async () => {
  const map = DMap.make("map", { key: Schema.Int, value: Schema.String })
  const { run } = makeStore({ requestBytes: 20_000 })
  const large = Array.from({ length: 10 }, (_, i) => i)
  await run(
    Effect.gen(function* () {
      for (let from = 0; from < 200; from += 10) {
        yield* map.setMany(
          large.map((i) => [from + i, "x".repeat(1_000)]),
          { timeToLive: 1_000 }
        )
      }
      yield* map.set(200, "lives")
    })
  )
  expect(await run(Effect.andThen(TestClock.setTime(5_000), map.first()))).toEqual(Option.some([200, "lives"]))
})

it("large topic messages can be read, and large messages and queue items are removed on expiry", async () => {
  const options = { value: Schema.String, timeToLive: 1_000 }
  const topic = DTopic.make("topic", options)
  const queue = DQueue.make("queue", options)
  const { countItems, run } = makeStore({ requestBytes: 20_000 })
  await run(
    Effect.gen(function* () {
      const large = "x".repeat(1_000)
      for (let i = 0; i < 60; i++) yield* Effect.andThen(topic.publish(large), queue.offer(large))
      const read = yield* Stream.runCollect(Stream.take(topic.messages({ from: "start" }), 60))
      expect(read.map(({ value }) => value.length)).toEqual(Array.from({ length: 60 }, () => 1_000))
      const [first] = yield* Stream.runCollect(Stream.take(topic.messages({ from: { last: 50 } }), 1))
      expect(first!.position).toEqual(read[10]!.position)
      const isLeft = () => countItems("topic") + countItems("queue") > 0
      for (let i = 0; i < 150 && isLeft(); i++) {
        yield* TestClock.adjust(20)
        yield* Effect.repeat(Effect.yieldNow, { times: 20 })
      }
      expect([countItems("topic"), countItems("queue")]).toEqual([0, 0])
    })
  )
})

it("an offer to a queue that is full of expired items removes them", async () => {
  const queue = DQueue.make("queue", { value: Schema.Int, capacity: 2 })
  const { run } = makeStore()
  await run(queue.offerAll([1, 2], { timeToLive: 1_000 }))
  await run(
    Effect.gen(function* () {
      yield* TestClock.setTime(5_000)
      const offer = yield* Effect.forkChild(queue.offer(3))
      for (let i = 0; i < 50 && offer.pollUnsafe() === undefined; i++) {
        yield* TestClock.adjust(20)
        yield* Effect.repeat(Effect.yieldNow, { times: 20 })
      }
      expect(offer.pollUnsafe()).toBeDefined()
      expect(yield* Fiber.join(offer)).toBe(true)
      expect(yield* queue.values()).toEqual([3])
    })
  )
})
