/** Tests for counters by key. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { Backend } from "../../../src/backend/Backend.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import { keysOf } from "../../../src/data/schema/registry/valueCells.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { waitUntil } from "../jobs/jobLaws.ts"
import { expectRefusal } from "../jobs/support.ts"
import { exportText, importText, inNewStore } from "./archiveLaws.ts"
import type { Law } from "./concurrentLaws.ts"

const name = "law-counters"
const make = (timeToLive?: number) => DCounter.byKey(name, { key: Schema.String, timeToLive })
const upTo = (length: number) => Array.from({ length }, (_, i) => i + 1)

const hasNoCells = Effect.gen(function* () {
  const { ranges } = yield* (yield* Store).engine.backend.read({ keys: [], ranges: [keysOf(name)] })
  return ranges[0]!.length === 0
})

/** Opens the store again, with responses that lack the new sums, like those to commits that were sent twice. */
const openWithoutSums = Effect.gen(function* () {
  const { capabilities, changes, commit, outcome, raiseEpoch, read } = (yield* Store).engine.backend
  const withoutSums: typeof commit = (requests) =>
    Effect.map(commit(requests), (replies) => replies.map((reply) => ({ ...reply, sums: undefined })))
  const backend = Backend.of({ capabilities, changes, commit: withoutSums, outcome, raiseEpoch, read })
  return Context.get(yield* Layer.build(Layer.fresh(Store.layer(Layer.succeed(Backend, backend)))), Store)
})

export const counterLaws: ReadonlyArray<Law> = [
  {
    name: "counters by key join transactions, whose additions don't conflict",
    run: Effect.gen(function* () {
      const counters = make(1_000)
      yield* counters.add("a", 1)
      let attempts = 0
      const addBesideAnother = Effect.gen(function* () {
        yield* counters.add("a", 10)
        if (++attempts === 1) yield* Tx.outside(counters.add("a", 100))
        assert.deepEqual([yield* counters.addAndGet("b", -2), yield* counters.get("b")], [-2, -2])
      })
      yield* Tx.transact(addBesideAnother)
      yield* Effect.flip(Tx.transact(Effect.flip(Effect.andThen(counters.reset("a"), counters.add("c", 1)))))
      yield* expectRefusal(counters.add("a", 0.5), "InvalidInput", /whole numbers/)
      yield* expectRefusal(counters.addAndGet("a", Number.MAX_SAFE_INTEGER), "InvalidInput", /safe integer/)
      assert.deepEqual([attempts, Object.fromEntries(yield* counters.entries())], [1, { a: 111, b: -2 }])
      yield* counters.clear
      assert.ok(yield* hasNoCells)
      yield* Tx.transact(Effect.forEach(upTo(1_100), (n) => counters.add(`${n}`, n), { concurrency: "unbounded" }))
      yield* counters.clear
      assert.ok(yield* hasNoCells)
    })
  },
  {
    name: "counters by key give each number to one caller, even if responses lack the sum",
    run: Effect.gen(function* () {
      const next = make(3_600_000).addAndGet("a", 1)
      const inOther = Effect.provideService(next, Store, yield* openWithoutSums)
      const calls = upTo(5).flatMap(() => [next, inOther, Tx.transact(next)])
      const numbers = yield* TestClock.withLive(Effect.all(calls, { concurrency: "unbounded" }))
      assert.deepEqual(
        numbers.toSorted((a, b) => a - b),
        upTo(15)
      )
    }).pipe(Effect.scoped)
  },
  {
    name: "counters by key expire after their first addition, begin anew, and leave no cell",
    run: Effect.gen(function* () {
      const [counters, lasting] = [make(100), make()]
      for (const key of ["a", "a", "b", "c"]) yield* counters.add(key, 1)
      yield* counters.add("d", 7, { timeToLive: 150 })
      const text = yield* exportText([counters])
      const isGone = yield* Effect.forkChild(Tx.transact(Effect.flatMap(counters.get("c"), (n) => Tx.check(n === 0))))
      yield* TestClock.setTime(99)
      assert.deepEqual([yield* counters.addAndGet("a", 1), yield* lasting.addAndGet("a", 1)], [3, 4])
      yield* TestClock.setTime(100)
      yield* Fiber.join(isGone)
      const first = counters.entries({ limit: 1 })
      assert.deepEqual(yield* first, [["d", 7]])
      assert.deepEqual(yield* inNewStore(Effect.andThen(importText([counters], text), first)), [["d", 7]])
      assert.deepEqual([yield* counters.addAndGet("a", 1), yield* lasting.addAndGet("b", 5)], [1, 5])
      // One handle remembers the expiry time that the other removes.
      yield* Effect.all([counters.add("a", 1), lasting.reset("a"), counters.add("a", 1)])
      yield* TestClock.setTime(200)
      assert.deepEqual(yield* counters.entries(), [["b", 5]])
      yield* counters.reset("b")
      yield* waitUntil("no cell is left", Effect.andThen(TestClock.adjust(100), hasNoCells))
    })
  },
  {
    name: "counters by key that have expired count as 0 before they are evicted",
    run: Tx.transact(
      Effect.gen(function* () {
        const counters = make(0)
        yield* Effect.all([counters.add("a", 5), counters.add("b", 5), counters.add("c", 1, { timeToLive: 1 })])
        assert.deepEqual([yield* counters.get("a"), yield* counters.entries({ limit: 1 })], [0, [["c", 1]]])
        assert.deepEqual([yield* make().addAndGet("a", 1), yield* counters.get("a")], [1, 1])
      })
    )
  }
]
