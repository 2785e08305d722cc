/**
 * Tests for queue items that a program fails to handle or cannot read: they are delivered again after a backoff, delay
 * no other items, and become dead letters in the end. The tests use a simulated clock.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { ensure, type Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

/** Its program cannot read a note that is not empty. */
const Job = Schema.Struct({ id: Schema.Int, note: Schema.optional(Schema.String.check(Schema.isMaxLength(0))) })
const NewJob = Schema.Struct({ id: Schema.Int, note: Schema.optional(Schema.String) })

const idsOf = (jobs: ReadonlyArray<{ readonly id: number }>): string => jobs.map(({ id }) => id).join()

export const deliveryLaws: ReadonlyArray<Law> = [
  {
    name: "a dead letter outlives the time to live of its item, and can be retried and exported after it",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-dead", { value: ofKind(Schema.Int), maxDeliveries: 1, timeToLive: "1 minute" })
      yield* queue.offer(1)
      yield* Effect.ignore(queue.process(() => Effect.fail("no")))
      yield* TestClock.adjust("2 minutes")
      const lines = yield* Stream.runCollect(Archive.export([queue]))
      ensure(lines.join("").includes('"isDead":true'), `exported: ${lines.join("")}`)
      ensure((yield* queue.retryDeadLetters()) === 1, "there is no dead letter")
      ensure(Option.isSome(yield* queue.poll), "the retried item is gone")
    })
  },
  {
    name: "a sliding queue keeps the newest items, also while one is being processed",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-sliding", { value: ofKind(Schema.Int), capacity: 2, strategy: "sliding" })
      yield* queue.offerAll([1, 2, 3])
      yield* queue.process(() => queue.offerAll([4, 5, 6]))
      ensure((yield* queue.values()).join() === "6", `left: ${(yield* queue.values()).join()}`)
      yield* queue.offerAll([7, 8, 9])
      ensure((yield* queue.values()).join() === "8,9", `left: ${(yield* queue.values()).join()}`)
    })
  },
  {
    name: "a sliding queue that items in flight or dead letters fill keeps them, and the newest item",
    run: Effect.gen(function* () {
      const options = { value: ofKind(Schema.Int), capacity: 1, strategy: "sliding", maxDeliveries: 1 } as const
      const queue = DQueue.make("law-overfull", options)
      const ensureLeft = (expected: string) =>
        Effect.map(queue.values(), (left) => ensure(left.join() === expected, `left: ${left.join()}`))
      yield* queue.offer(1)
      const whileInFlight = yield* Effect.flip(
        queue.process(() => Effect.flip(Effect.all([queue.offer(2), queue.offer(3)])))
      )
      ensure(String(whileInFlight) === "true,true", `offers: ${whileInFlight}`)
      yield* ensureLeft("3")
      yield* Effect.ignore(queue.process(() => Effect.fail("no")))
      ensure(!(yield* queue.offerIfRoom(4)), "offerIfRoom has exceeded the capacity")
      ensure((yield* queue.offerAll([5, 6])).length === 0, "items were refused")
      yield* ensureLeft("6")
      ensure((yield* queue.retryDeadLetters(1)) === 1, "the first dead letter is gone")
      yield* queue.offer(7)
      yield* ensureLeft("7")
      ensure((yield* queue.removeDeadLetters()) === 1, "the second dead letter is gone")
      yield* queue.take
      ensure((yield* queue.offerIfRoom(8)) && !(yield* queue.offerIfRoom(9)), "the capacity has changed")
    })
  },
  {
    name: "poll returns an item that is `undefined`",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-undefined", { value: Schema.UndefinedOr(Schema.Int) })
      yield* queue.offer(undefined)
      ensure(Option.isSome(yield* queue.peek) && Option.isSome(yield* queue.poll), "the item was lost")
      ensure(Option.isNone(yield* queue.poll), "the item is still there")
    })
  },
  {
    name: "an item that keeps failing waits longer each time, delays no others, and becomes a dead letter with the reason",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-pauses", { value: ofKind(Schema.Int), maxDeliveries: 3 })
      const failToProcess = Effect.ignore(queue.process((item) => Effect.fail(`no ${item}`)))
      yield* queue.offerAll([1, 2])
      yield* failToProcess
      ensure((yield* queue.size) === 2, "the item that waits for its next delivery is not in the size")
      const now = yield* Clock.currentTimeMillis
      const [waiting] = yield* queue.delayed()
      ensure(waiting?.dueMillis === now + 1_000 && waiting.deliveries === 1, `due at ${waiting?.dueMillis}, now ${now}`)
      ensure((yield* queue.process(Effect.succeed)) === 2, "the item behind was held up")
      for (const pauseMillis of [1_000, 2_000]) {
        yield* TestClock.adjust(pauseMillis - 1)
        ensure(Option.isNone(yield* queue.peek), `delivered before ${pauseMillis} ms`)
        const next = yield* Effect.forkChild(failToProcess)
        yield* TestClock.adjust(1)
        yield* Fiber.join(next)
      }
      const [dead] = yield* queue.deadLetters()
      ensure(dead?.failure === "no 1" && dead.deliveries === 3, `dead letter: ${JSON.stringify(dead)}`)
      ensure((yield* queue.size) === 0, "a dead letter is in the size")
      ensure((yield* queue.deadLetters({ after: dead!.stamp })).length === 0, "a page after the last is not empty")
      const invalid = yield* Effect.flip(queue.deadLetters({ after: { version: -1, index: 0 } }))
      ensure(invalid.reason._tag === "InvalidInput", invalid.message)
      // A list may name it twice, and stamps may come from JSON.
      const retried = yield* queue.retryDeadLetters([dead!.stamp, { ...dead!.stamp }])
      ensure(retried === 1 && (yield* queue.size) === 1 && (yield* queue.take) === 1, "it did not come back once")
    })
  },
  {
    name: "an item waits an hour at most for its next delivery, however often it has failed",
    run: Effect.gen(function* () {
      const queue = DQueue.make("law-longest-pause", { value: ofKind(Schema.Int), maxDeliveries: 30 })
      yield* queue.offer(1)
      const undelayed = DQueue.make(queue.name, { value: ofKind(Schema.Int), maxDeliveries: 30, redeliverAfter: 0 })
      for (let i = 0; i < 20; i++) yield* Effect.ignore(undelayed.process(() => Effect.fail("no")))
      yield* Effect.ignore(queue.process(() => Effect.fail("no")))
      const [waiting] = yield* queue.delayed()
      const pauseMillis = waiting!.dueMillis! - (yield* Clock.currentTimeMillis)
      ensure(waiting!.deliveries === 21 && pauseMillis === 3_600_000, `a pause of ${pauseMillis} ms`)
    })
  },
  {
    name: "an item that a program cannot read delays no handler, and stays for a program that can",
    run: Effect.gen(function* () {
      const older = DQueue.make("law-unreadable", { value: Job, maxDeliveries: 2 })
      const newer = DQueue.make("law-unreadable", { value: NewJob, maxDeliveries: 2 })
      yield* older.offer({ id: 1 })
      yield* newer.offer({ id: 2, note: "new" })
      yield* older.offerAll([{ id: 4 }])
      ensure(idsOf(yield* older.pollUpTo(1)) === "1" && (yield* older.size) === 2, "the item has vanished")
      ensure((yield* older.process(Effect.succeed)).id === 4, "an acknowledged take was held up")
      for (const id of [5, 6, 7]) {
        yield* TestClock.adjust("1 minute")
        yield* older.offer({ id })
        ensure((yield* older.process(Effect.succeed)).id === id, "an acknowledged take was held up")
      }
      const { deliveries, value } = yield* newer.process((_, delivery) => Effect.succeed(delivery))
      ensure(value.note === "new" && deliveries === 1, `it came back with ${deliveries} deliveries`)
    })
  }
]
