/**
 * Tests for `DTopic`, a log of messages in a store: each reader gets each message once, in the order of the commits.
 */
import { strict as assert } from "node:assert"
import * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import * as Key from "../../../src/data/schema/keys/Key.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import type { Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const numbersBetween = (from: number, until: number): Array<number> =>
  Array.from({ length: until - from }, (_, i) => from + i)

const topicOf = (name: string) => DTopic.make(name, { value: ofKind(Schema.Int) })

/** Laws that run on the host's clock. */
export const topicLaws: ReadonlyArray<Law> = [
  {
    name: "topic: all readers get all messages in one order, wherever they begin",
    run: Effect.gen(function* () {
      const topic = topicOf("topic-readers")
      const count = 60
      yield* topic.publishAll(numbersBetween(0, 10))
      const read = (from: DTopic.From | undefined, length: number) =>
        Effect.forkChild(Stream.runCollect(Stream.take(topic.messages({ from }), length)), { startImmediately: true })
      const early = yield* read("start", count)
      const [, , third] = yield* Stream.runCollect(Stream.take(topic.messages({ from: "start" }), 3))
      const later = yield* read(third!.position, count - 3)
      yield* Effect.forEach(numbersBetween(10, count), topic.publish, { concurrency: "unbounded", discard: true })
      const all = yield* Effect.map(Fiber.join(early), (messages) => messages.map(({ value }) => value))
      const rest = yield* Effect.map(Fiber.join(later), (messages) => messages.map(({ value }) => value))
      assert.deepEqual(
        [...all].sort((a, b) => a - b),
        numbersBetween(0, count)
      )
      assert.deepEqual(rest, all.slice(3))
      assert.deepEqual(yield* topic.values({ limit: 1_000 }), all)
    })
  },
  {
    name: "topic: a message taken in a transaction counts exactly once",
    run: Effect.gen(function* () {
      const topic = topicOf("topic-once")
      const recorded = DQueue.make("topic-once-seen", { value: ofKind(Schema.Int) })
      const conflicts = DCounter.make("topic-once-counter")
      const billing = yield* topic.subscribe("billing")
      // A message that is published and dropped with its transaction was never there.
      yield* Effect.ignore(Tx.transact(Effect.andThen(topic.publish(-1), Effect.fail("no"))))
      const count = 40
      yield* Effect.forkChild(Effect.forEach(numbersBetween(0, count), topic.publish, { discard: true }))
      const takeAndRecord = Tx.transact(
        Effect.gen(function* () {
          const { value } = yield* billing.take
          yield* conflicts.addAndGet(1)
          yield* recorded.offer(value)
        })
      )
      yield* Effect.all(
        numbersBetween(0, count).map(() => takeAndRecord),
        { concurrency: 4, discard: true }
      )
      assert.deepEqual(yield* recorded.values(), numbersBetween(0, count))
      assert.deepEqual(yield* topic.subscriptions, ["billing"])
    })
  },
  {
    name: "topic: a subscription keeps its position, and a failed handler gets the message again",
    run: Effect.gen(function* () {
      const topic = topicOf("topic-place")
      yield* topic.publish(0)
      const first = yield* topic.subscribe("mail")
      yield* topic.publishAll([1, 2, 3])
      assert.equal(yield* first.process(({ value }) => Effect.succeed(value)), 1)
      assert.equal(yield* Effect.flip(first.process(({ value }) => Effect.fail(value))), 2)
      // As after a restart.
      const again = yield* topicOf("topic-place").subscribe("mail", { from: "start" })
      assert.equal(yield* again.process(({ value }) => Effect.succeed(value)), 2)
      yield* again.seek("start")
      assert.equal((yield* Tx.transact(again.take)).value, 0)
      // A handler that moves the subscription decides where it continues.
      yield* again.process(() => again.seek("start"))
      assert.equal((yield* Tx.transact(again.take)).value, 0)
      yield* again.remove
      for (const call of [Tx.transact(first.take), first.seek("start"), topic.subscribe("\ud800")]) {
        const error = yield* Effect.flip<unknown, StoreError, Store>(call)
        assert.equal(error.reason._tag, "InvalidInput")
      }
      assert.deepEqual(yield* topic.subscriptions, [])
    })
  },
  {
    name: "topic: a reader can begin with the last messages, and continue at a position that was stored",
    run: Effect.gen(function* () {
      const topic = topicOf("topic-last")
      const read = (from: DTopic.From, count: number) => Stream.runCollect(Stream.take(topic.messages({ from }), count))
      const valuesOf = (messages: ReadonlyArray<DTopic.Message<number>>) => messages.map(({ value }) => value)
      yield* topic.publishAll(numbersBetween(0, 5))
      const [third, fourth] = yield* read({ last: 3 }, 2)
      assert.deepEqual(valuesOf([third!, fourth!]), [2, 3])
      assert.deepEqual(valuesOf(yield* read({ last: 100 }, 5)), numbersBetween(0, 5))
      const storedPositions = DMap.make("topic-last-places", { key: Schema.String, value: Key.StampSchema })
      yield* storedPositions.set("me", third!.position)
      const [[, storedPosition]] = (yield* storedPositions.entries()) as [readonly [string, Key.Stamp]]
      assert.deepEqual(valuesOf(yield* read(storedPosition, 2)), [3, 4])
      // From JSON.
      assert.deepEqual(valuesOf(yield* read({ ...storedPosition }, 2)), [3, 4])
    })
  }
]

/** Laws that run on the test clock. */
export const topicTimeLaws: ReadonlyArray<Law> = [
  {
    name: "topic: a reader has not missed what had expired before it began",
    run: Effect.gen(function* () {
      const topic = DTopic.make("topic-began", { value: ofKind(Schema.Int), timeToLive: "1 hour" })
      // The store removes it by the real clock, so it is still there.
      yield* TestClock.withLive(topic.publish(1))
      yield* TestClock.setTime(yield* TestClock.withLive(Effect.map(Clock.currentTimeMillis, (now) => now + 7_200_000)))
      for (const from of ["start", { last: 1 }] as const) {
        const reader = yield* topic.subscribe(JSON.stringify(from), { from })
        yield* topic.publish(2)
        const { hasMissed, value } = yield* Tx.transact(reader.take)
        assert.deepEqual([value, hasMissed], [2, false])
      }
    })
  },
  {
    name: "topic: a reader learns that a message between two others has expired",
    run: Effect.gen(function* () {
      const topic = DTopic.make("topic-between", { value: ofKind(Schema.Int) })
      const short = DTopic.make("topic-between", { value: ofKind(Schema.Int), timeToLive: "1 hour" })
      const now = yield* TestClock.withLive(
        Effect.andThen(Effect.all([topic.publish(1), short.publish(2), topic.publish(3)]), Clock.currentTimeMillis)
      )
      yield* TestClock.setTime(now + 7_200_000)
      const read = yield* Stream.runCollect(Stream.take(topic.messages({ from: "start" }), 2))
      assert.deepEqual(
        read.map(({ hasMissed, value }) => [value, hasMissed]),
        [
          [1, false],
          [3, true]
        ]
      )
    })
  },
  {
    name: "topic: values returns as many messages as there are, also if older ones have just expired",
    run: Effect.gen(function* () {
      const expired = DTopic.make("topic-values", { value: ofKind(Schema.Int), timeToLive: 0 })
      const topic = topicOf("topic-values")
      const publishAndRead = Effect.gen(function* () {
        yield* expired.publishAll([1, 2])
        yield* topic.publishAll([3, 4, 5])
        return yield* topic.values({ limit: 2 })
      })
      assert.deepEqual(yield* Tx.transact(publishAndRead), [3, 4])
    })
  },
  {
    name: "topic: a message that is kept forever stays until trim, whatever time other programs give to theirs",
    run: Effect.gen(function* () {
      const all = DTopic.make("topic-kept", { value: ofKind(Schema.Int), timeToLive: Duration.infinity })
      yield* all.publishAll(numbersBetween(0, 600))
      yield* DTopic.make("topic-kept", { value: ofKind(Schema.Int), timeToLive: "1 second" }).publish(600)
      const passTime = Effect.andThen(TestClock.adjust(100), TestClock.withLive(Effect.sleep("5 millis")))
      for (let i = 0; i < 30; i++) yield* passTime
      assert.deepEqual(yield* all.values({ limit: 1_000 }), numbersBetween(0, 600))
      // @ts-expect-error: without a limit, it could only return some of the messages.
      assert.match((yield* Effect.flip(all.values())).message, /InvalidInput/)
      // @ts-expect-error: the same.
      assert.match((yield* Effect.flip(Store.snapshot({ all }))).message, /InvalidInput/)
      const [, second] = yield* Stream.runCollect(Stream.take(all.messages({ from: "start" }), 2))
      yield* all.trim(second!.position)
      assert.deepEqual(yield* all.values({ limit: 1 }), [2])
      yield* all.trim({ last: 1 })
      const items = encode(["topic-kept", true])
      const count = Operation.make(Store, "count", (tx) => tx.range({ start: items, end: prefixEnd(items) }).length)
      for (let i = 0; i < 1_000 && (yield* count) > 0; i++) yield* passTime
      assert.equal(yield* count, 0)
    })
  },
  {
    name: "topic: a reader learns that messages expired before it came to them",
    run: Effect.gen(function* () {
      yield* TestClock.setTime(1_700_000_000_000)
      const topic = DTopic.make("topic-expired", { value: ofKind(Schema.Int), timeToLive: "1 minute" })
      const late = yield* topic.subscribe("late")
      yield* topic.publishAll([1, 2])
      yield* TestClock.adjust("30 seconds")
      yield* topic.publishAll([3, 4])
      yield* TestClock.adjust("31 seconds")
      const take = Effect.map(Tx.transact(late.take), ({ hasMissed, value }) => [value, hasMissed])
      assert.deepEqual(yield* take, [3, true])
      assert.deepEqual(yield* take, [4, false])
      assert.deepEqual(yield* topic.values({ limit: 1_000 }), [3, 4])
    })
  }
]
