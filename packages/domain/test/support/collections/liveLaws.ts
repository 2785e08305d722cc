/** Tests for live queries, and for `follow` of a range of keys or of an index. */
import { strict as assert } from "node:assert"
import * as DateTime from "effect/DateTime"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import type { Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const commits = isFullScale ? 2_000 : 60

const numbers = DMap.make("live-numbers", { key: Schema.Int, value: Schema.Int })
const scores = DMap.indexed("live-scores", {
  key: Schema.Int,
  value: Schema.Int,
  indexes: { tens: { key: Schema.Int, of: (score) => [Math.floor(score / 10)] } }
})

/** Opens a stream, and returns an effect that gives its next element. */
export const nextOf = <A, E, R>(stream: Stream.Stream<A, E, R>) =>
  Effect.map(Stream.toPull(Stream.rechunk(stream, 1)), (pull) => Effect.map(pull, ([first]) => first))

/** Waits until this many transactions wait in the engine. Needs no clock. */
const untilWaiting = (count: number): Effect.Effect<void, never, Store> =>
  Effect.flatMap(Store, ({ engine }) =>
    engine.waiters.size >= count
      ? Effect.void
      : Effect.andThen(TestClock.withLive(Effect.sleep(1)), untilWaiting(count))
  )

/** These laws run with a `TestClock`. */
export const liveTimeLaws: ReadonlyArray<Law> = [
  {
    name: "live query: runs again only for what it read, and emits only what differs",
    run: Effect.gen(function* () {
      yield* numbers.setMany([
        [1, 10],
        [20, 1]
      ])
      let runs = 0
      const sum = Effect.map(Effect.all([numbers.get(1), numbers.values({ from: 20, until: 30 })]), ([one, many]) => {
        runs++
        return { sum: many.reduce((a, b) => a + b, Option.getOrThrow(one)) }
      })
      const next = yield* nextOf(Tx.live(sum))
      assert.deepEqual(yield* next, { sum: 11 })
      // The first result may have read a write before its acknowledgement, and so be woken by it.
      yield* numbers.set(20, 2)
      assert.deepEqual(yield* next, { sum: 12 })
      const waiting = yield* Effect.forkChild(next)
      yield* untilWaiting(1)
      const before = runs
      for (const key of [0, 2, 19, 30]) yield* numbers.set(key, 5)
      // The feed reports in order, so after this it has reported the writes above.
      const marker = yield* Effect.forkChild(Tx.transact(Effect.flatMap(numbers.has(99), Tx.check)))
      yield* untilWaiting(2)
      yield* numbers.set(99, 0)
      yield* Fiber.join(marker)
      assert.equal(runs, before, "runs for writes of other keys")
      yield* numbers.setMany([
        [1, 9],
        [20, 3]
      ])
      yield* Effect.repeat(untilWaiting(1).pipe(Effect.andThen(TestClock.withLive(Effect.sleep(1)))), {
        until: () => runs > before
      })
      yield* numbers.set(29, 100)
      assert.deepEqual(yield* Fiber.join(waiting), { sum: 112 })
    }).pipe(Effect.scoped)
  },
  {
    name: "live query: a result has a lifetime if it has read the clock, or is given one",
    run: Effect.gen(function* () {
      let outside = 0
      const read = Effect.map(numbers.has(1), () => outside).pipe(Effect.withSpan("a span is no read of the clock"))
      const timed = Effect.andThen(DateTime.now, read)
      const streams = [Tx.live(timed), Tx.live(read, { lifetime: "20 seconds" }), Tx.live(read)]
      const pulls = yield* Effect.forEach(streams, nextOf)
      yield* Effect.all(pulls)
      const waiting = yield* Effect.forEach(pulls, (next) => Effect.forkChild(next))
      yield* untilWaiting(3)
      for (const fiber of waiting) {
        outside++
        yield* outside < 3 ? TestClock.adjust("10 seconds") : numbers.set(1, 1)
        assert.equal(yield* Fiber.join(fiber), outside)
      }
    }).pipe(Effect.scoped)
  },
  {
    name: "live query: time alone changes its result when an entry expires or an item is due",
    run: Effect.gen(function* () {
      const queue = DQueue.make("live-delayed", { value: ofKind(Schema.String) })
      yield* numbers.set(1, 1, { timeToLive: "1 minute" })
      yield* queue.offer("late", { delay: "2 minutes" })
      const next = yield* nextOf(Tx.live(Effect.all([numbers.values(), queue.values()])))
      assert.deepEqual(yield* next, [[1], []])
      for (const expected of [
        [[], []],
        [[], ["late"]]
      ]) {
        const waiting = yield* Effect.forkChild(next)
        yield* untilWaiting(1)
        yield* TestClock.adjust("1 minute")
        assert.deepEqual(yield* Fiber.join(waiting), expected)
      }
    }).pipe(Effect.scoped)
  }
]

export const liveLaws: ReadonlyArray<Law> = [
  {
    name: "live query: each result is one state, none is older than the one before, and the last one arrives",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const replay = `WEFT_SEED=${random.seed}`
      // Each commit moves the only entry of `scores` and counts itself in both maps.
      const step = (count: number) => {
        const key = random.below(5)
        return Tx.transact(Effect.all([scores.takeFirst(), scores.set(key, count), numbers.set(0, count)]))
      }
      yield* step(0)
      const query = Effect.all([Effect.tap(numbers.get(0), () => Effect.yieldNow), scores.by.tens.entries()])
      const consumer = (pauses: number) => {
        let last = -1
        return Tx.live(query).pipe(
          Stream.runForEachWhile(([count, entries]) => {
            assert.deepEqual(
              entries.map(([, score]) => score),
              [Option.getOrThrow(count)],
              replay
            )
            assert.ok(Option.getOrThrow(count) > last, replay)
            last = Option.getOrThrow(count)
            return Effect.as(Effect.repeat(Effect.yieldNow, { times: pauses }), last < commits)
          })
        )
      }
      const consumers = yield* Effect.forEach([0, 3, 30], (pauses) => Effect.forkChild(consumer(pauses)))
      for (let count = 1; count <= commits; count++) {
        yield* step(count)
        yield* Effect.repeat(Effect.yieldNow, { times: random.below(4) })
      }
      yield* Fiber.joinAll(consumers)
    })
  },
  {
    name: "live query: a slow consumer gets the newest result, and no backlog",
    run: Effect.gen(function* () {
      const next = yield* nextOf(Tx.live(numbers.values()))
      assert.deepEqual(yield* next, [])
      for (let value = 1; value <= 5; value++) yield* numbers.set(0, value)
      assert.deepEqual(yield* next, [5])
    }).pipe(Effect.scoped)
  },
  {
    name: "live query: a write fails with InvalidInput and changes nothing, and an error of the body ends it",
    run: Effect.gen(function* () {
      for (const write of [numbers.set(1, 1), Tx.transact(numbers.set(1, 1))]) {
        const error = yield* Effect.flip(Stream.runHead(Tx.live(write)))
        assert.equal(error.reason._tag, "InvalidInput")
      }
      assert.equal(yield* numbers.size, 0)
      const next = yield* nextOf(
        Tx.live(Effect.flatMap(numbers.has(1), (has) => (has ? Effect.fail("no") : Effect.void)))
      )
      yield* next
      yield* numbers.set(1, 1)
      assert.equal(yield* Effect.flip(next), "no")
    }).pipe(Effect.scoped)
  },
  {
    name: "follow: a range of keys has its entries and their changes, and no others",
    run: Effect.gen(function* () {
      yield* numbers.setMany([
        [9, 0],
        [10, 0],
        [20, 0]
      ])
      const next = yield* nextOf(numbers.follow({ from: 10, until: 20 }))
      assert.partialDeepStrictEqual(yield* next, { _tag: "Snapshot", entries: [[10, 0]] })
      yield* numbers.setMany([
        [9, 1],
        [19, 1],
        [20, 1]
      ])
      yield* numbers.remove(10)
      assert.partialDeepStrictEqual(yield* next, { _tag: "Added", key: 19 })
      assert.partialDeepStrictEqual(yield* next, { _tag: "Deleted", key: 10 })
    }).pipe(Effect.scoped)
  },
  {
    name: "follow: a copy of a range of an index has the entries that enter, change and leave",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const range = { from: 1, through: 2 }
      // A process that does not declare the index writes no index cells.
      const plain = DMap.make(scores.name, { key: Schema.Int, value: Schema.Int })
      yield* scores.set(0, 15)
      const next = yield* nextOf(scores.by.tens.follow(range))
      const first = yield* next
      assert.ok(first._tag === "Snapshot")
      const copy = new Map(first.entries)
      for (let i = 0; i < commits / 2; i++) {
        const [key, map] = [random.below(4), random.pick([scores, plain])]
        yield* random.chance(0.2) ? map.remove(key) : map.set(key, random.below(40))
        const expected = new Map((yield* plain.entries()).filter(([, score]) => score >= 10 && score < 30))
        if (copy.get(key) === expected.get(key)) continue
        const change = yield* next
        assert.ok(change._tag !== "Snapshot" && change._tag !== "Unreadable")
        assert.equal("oldValue" in change ? change.oldValue : undefined, copy.get(key), `WEFT_SEED=${random.seed}`)
        if (change._tag === "Deleted") copy.delete(change.key)
        else copy.set(change.key, change.value)
        assert.deepEqual(copy, expected, `WEFT_SEED=${random.seed}`)
      }
    }).pipe(Effect.scoped)
  }
]
