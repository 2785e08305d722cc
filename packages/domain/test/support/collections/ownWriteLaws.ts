/** Tests operations after a write of their own transaction, which has no version and no position yet. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import type { Law } from "./concurrentLaws.ts"
import { fails, gives } from "./migrationLaws.ts"

const value = Schema.Int

/** Runs two effects in one transaction, and returns the result of the second. */
const together = <A, R, R2>(first: Effect.Effect<unknown, StoreError, R>, second: Effect.Effect<A, StoreError, R2>) =>
  Tx.transact(Effect.andThen(first, second))

const isRefused = <R>(effect: Effect.Effect<unknown, StoreError, R>) =>
  fails(effect, "InvalidInput", /before this transaction has committed.* (after the|in a later) transaction/)

const nextOf = ({ take }: DTopic.Subscription<number>) => Tx.transact(Effect.map(take, (message) => message.value))

/** Laws that run on the test clock. */
export const ownWriteLaws: ReadonlyArray<Law> = [
  {
    name: "own writes: of two edits of one version, only the first succeeds",
    run: Effect.gen(function* () {
      const map = DMap.make("own-map", { key: value, value })
      const ref = DRef.make("own-ref", { value, initial: 0 })
      yield* isRefused(together(map.set(0, 0), map.getVersioned(0)))
      yield* isRefused(together(ref.set(0), ref.getVersioned))
      const { version } = yield* Tx.versioned(together(map.set(0, 0), ref.set(0)))
      yield* gives(together(map.set(1, 1), map.getVersioned(0)), Option.some({ value: 0, version }))
      yield* gives(Tx.transact(Effect.forEach([1, 2], (n) => map.compareAndSet(0, version, n))), [true, false])
      yield* gives(Tx.transact(Effect.forEach([1, 2], (n) => ref.compareAndSet(version, n))), [true, false])
      yield* gives(Effect.all([map.get(0), ref.get]), [Option.some(1), 1])
      yield* gives(together(map.remove(0), map.getVersioned(0)), Option.none())
      yield* gives(together(ref.reset, ref.getVersioned), { value: 0, version: 0 })
    })
  },
  {
    name: "own writes: a queue lists its delayed items, unless one of them has no stamp yet",
    run: Effect.gen(function* () {
      const queue = DQueue.make("own-queue", { value })
      const delayed = (limit: number) =>
        Effect.map(queue.delayed({ limit }), (items) => items.map((item) => Option.getOrThrow(item.value)))
      const offer = (n: number) => queue.offer(n, { delay: "1 day" })
      yield* isRefused(together(offer(0), delayed(9)))
      yield* together(gives(delayed(9), []), offer(1))
      yield* gives(together(offer(2), delayed(1)), [1])
      yield* gives(delayed(9), [1, 2])
    })
  },
  {
    name: "own writes: a subscription counts the messages of its transaction, and can't advance past them",
    run: Effect.gen(function* () {
      const topic = DTopic.make("own-topic", { value })
      yield* isRefused(together(topic.publish(0), topic.subscribe("early")))
      const early = yield* Tx.transact(Effect.tap(topic.subscribe("early"), topic.publish(1)))
      const late = yield* together(topic.publish(2), topic.subscribe("late", { from: { last: 1 } }))
      yield* gives(nextOf(late), 2)
      yield* isRefused(together(topic.publish(0), late.seek({ last: 0 })))
      yield* isRefused(together(topic.publish(0), late.take))
      yield* gives(together(topic.publish(3), nextOf(early)), 1)
      yield* gives(nextOf(late), 3)
    })
  },
  {
    name: "own writes: trim counts the messages of its transaction, and can't remove them",
    run: Effect.gen(function* () {
      const topic = DTopic.make("own-trim", { value })
      for (const n of [1, 2, 3]) yield* together(topic.publish(n), topic.trim({ last: 2 }))
      yield* isRefused(together(topic.publishAll([4, 5, 6]), topic.trim({ last: 2 })))
      yield* gives(topic.values({ limit: 9 }), [2, 3])
      yield* Effect.andThen(topic.publishAll([4, 5, 6]), topic.trim({ last: 2 }))
      yield* gives(topic.values({ limit: 9 }), [5, 6])
    })
  },
  {
    name: "own writes: a parent that is cancelled and retried with its child waits for that child",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("own-flow", { value, keepCancelled: "1 day" })
      yield* jobs.add(1, { id: "child" })
      yield* jobs.add(2, { id: "a parent", children: [jobs.ref("child")], onChildFailure: "continue" })
      yield* gives(together(jobs.cancelAll({ state: ["blocked", "waiting"] }), jobs.retryAll("cancelled")), 2)
      yield* gives(
        Effect.map(jobs.counts, ({ blocked, waiting }) => [blocked, waiting]),
        [1, 1]
      )
    })
  },
  {
    name: "own writes: removeAll finds a job that its transaction has cancelled, although a clock was ahead",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("own-clock", { value, keepCancelled: "1 day" })
      yield* TestClock.setTime(3_600_000)
      const id = yield* jobs.add(1)
      yield* TestClock.setTime(1_000)
      yield* gives(together(jobs.cancel(id), jobs.removeAll("cancelled")), 1)
    })
  },
  {
    name: "own writes: the age of the oldest job leaves out the jobs that its transaction has cancelled",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("own-age", { value })
      for (const id of ["a", "b", "c"]) yield* Effect.andThen(jobs.add(1, { id }), TestClock.adjust(1_000))
      yield* gives(together(jobs.cancel("a"), together(jobs.cancel("b"), jobs.oldestAgeMillis)), 1_000)
    })
  }
]
