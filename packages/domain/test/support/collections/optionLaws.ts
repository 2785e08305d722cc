/** Tests that a change of options applies to a collection that exists, while processes with the old options still run. */
import { strict as assert } from "node:assert"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DPriorityQueue from "../../../src/data/collections/queue/DPriorityQueue.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import type { Law } from "./concurrentLaws.ts"

const value = Schema.Int

const numbersBetween = (from: number, until: number): Array<number> =>
  Array.from({ length: until - from }, (_, i) => from + i)

/**
 * Handles with different capacities use one queue in a random order. Each must accept exactly what its own capacity
 * allows.
 */
const capacityLaw = (kind: string, make: typeof DQueue.make): Law => ({
  name: `options: each process applies its own capacity to all items of a ${kind}`,
  run: Effect.gen(function* () {
    const seed = chooseSeed()
    const random = new Prng(seed)
    const handles = [undefined, 1, 5, 20, 40].map((capacity) => ({
      max: capacity ?? Number.POSITIVE_INFINITY,
      queue: make("capacities", { value, capacity, strategy: "dropping", maxDeliveries: 1 })
    }))
    let [waiting, dead, { max, queue }] = [0, 0, handles[0]!]
    for (let step = 0; step < 120; step++) {
      if (random.chance(0.3)) ({ max, queue } = random.pick(handles))
      const [action, count, where] = [random.below(10), random.between(1, 12), `step ${step}, WEFT_SEED=${seed}`]
      if (action < 4) {
        const accepted = count - (yield* queue.offerAll(numbersBetween(0, count))).length
        assert.equal(accepted, Math.max(0, Math.min(count, max - waiting - dead)), where)
        waiting += accepted
      } else if (action < 7) waiting -= (yield* queue.pollUpTo(count)).length
      else if (action < 9 && waiting > 0) {
        yield* Effect.ignore(queue.process(() => (action === 7 ? Effect.void : Effect.fail("no"))))
        waiting--
        if (action === 8) dead++
      } else if (count > 9) {
        yield* queue.clear
        waiting = 0
      } else dead -= yield* queue.removeDeadLetters(1)
      assert.deepEqual([yield* queue.size, yield* queue.isFull], [waiting, waiting + dead >= max], where)
    }
  })
})

/** Lets time pass until a collection has at most `count` cells of items. The store responds in real time. */
const untilStored = Effect.fnUntraced(function* (name: string, count: number) {
  const start = encode([name, true])
  const stored = Operation.make(Store, "count", (tx) => tx.range({ start, end: prefixEnd(start) }).length)
  for (let i = 0; i < 3_000 && (yield* stored) > count; i++) {
    yield* Effect.andThen(TestClock.adjust(100), TestClock.withLive(Effect.sleep("5 millis")))
  }
  assert.equal(yield* stored, count)
})

const retentionLaw = (before: Duration.Input): Law => ({
  name: `options: a topic that kept messages for ${Duration.format(Duration.fromInputUnsafe(before))} frees those with a shorter time to live`,
  run: Effect.gen(function* () {
    const old = DTopic.make("retention", { value, timeToLive: before })
    const next = DTopic.make("retention", { value, timeToLive: "1 second" })
    yield* old.publishAll(numbersBetween(0, 300))
    yield* next.publishAll(numbersBetween(1_000, 1_600))
    yield* old.publish(300)
    yield* next.publishAll(numbersBetween(2_000, 2_010))
    yield* old.publishAll([301, 302])
    // One cell stays for each run of expired messages.
    yield* untilStored("retention", 303 + 2)
    const read = yield* Stream.runCollect(Stream.take(next.messages({ from: "start" }), 303))
    assert.deepEqual(
      read.map((message) => [message.value, message.hasMissed]),
      numbersBetween(0, 303).map((n) => [n, n === 300 || n === 301])
    )
  })
})

/** Laws that run on the simulated clock. */
export const optionLaws: ReadonlyArray<Law> = [
  capacityLaw("queue", DQueue.make),
  capacityLaw("priority queue", (name, options) => DPriorityQueue.make(name, { ...options, strategy: "dropping" })),
  retentionLaw(Duration.infinity),
  retentionLaw("7 days"),
  {
    name: "options: a queue gets a capacity, also together with a migration that changes nothing",
    run: Effect.gen(function* () {
      yield* DQueue.make("mails", { value }).offer(1)
      const migrations = [Migrations.migration(value, (mail) => mail)]
      const bounded = DQueue.make("mails", { value, capacity: 2, strategy: "dropping", migrations })
      assert.deepEqual(yield* bounded.offerAll([2, 3]), [3])
    })
  },
  {
    name: "options: a priority queue refuses another order, and says what to do",
    run: Effect.gen(function* () {
      const lowest = DPriorityQueue.make("order", { value })
      yield* lowest.offer(1, { priority: 1 })
      const { reason } = yield* Effect.flip(DPriorityQueue.make("order", { value, first: "highest" }).offer(2))
      assert.equal(reason._tag, "SchemaMismatch")
      assert.match(reason.message, /highest first.*another name/)
      assert.deepEqual(yield* lowest.values(), [1])
    })
  },
  {
    name: "options: each entry of a map has the time to live of the process that set it",
    run: Effect.gen(function* () {
      const mapOf = (timeToLive?: Duration.Input) => DMap.make("lives", { key: value, value, timeToLive })
      const lives = [undefined, "7 days", "1 second", undefined] as const
      for (const [i, timeToLive] of lives.entries()) yield* mapOf(timeToLive).set(i, i)
      yield* untilStored("lives", 3)
      assert.deepEqual(yield* mapOf("1 second").keys(), [0, 1, 3])
    })
  }
]
