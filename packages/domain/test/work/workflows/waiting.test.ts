/**
 * Suspended workflow executions cause no runs and no polling of the store. With `WEFT_SCALE=full`, 100,000 sleep and
 * 10,000 wait for data.
 */
import { assert, it as test } from "@effect/vitest"
import { Effect, Layer, Schema } from "effect"
import { TestClock } from "effect/testing"
import { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { withoutSyncMethods } from "../../support/CollectionSuite.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { executions, scenario, sleep, transactional, waitUntil } from "../../support/workflows/support.ts"

const paid = DSet.make("paid", { value: Schema.String })

const kinds = [
  ["sleep", isFullScale ? 100_000 : 100, () => sleep("a day", 86_400_000)],
  [
    "wait for data",
    isFullScale ? 10_000 : 100,
    (key: string) => transactional("paid", Effect.flatMap(paid.has(key), Tx.check))
  ]
] as const

for (const [what, count, body] of kinds)
  test.effect(`${count} executions that ${what} cause no runs, and no more store calls than one does`, () => {
    const counts = { calls: 0, runs: 0 }
    const counting = Effect.map(Backend, (inner): Backend["Service"] => ({
      ...inner,
      read: (request) => {
        counts.calls++
        return inner.read(request)
      },
      commit: (requests) => {
        counts.calls++
        return inner.commit(requests)
      }
    }))
    const settle = Effect.replicateEffect(Effect.yieldNow, 50, { discard: true })
    const callsInTwoMinutes = Effect.gen(function* () {
      const before = yield* Effect.map(settle, () => counts.calls)
      yield* Effect.replicateEffect(Effect.andThen(TestClock.adjust(2_000), settle), 60)
      return counts.calls - before
    })
    return Effect.gen(function* () {
      const app = yield* scenario((key) => {
        counts.runs++
        return body(key)
      })
      const allWait = (total: number) =>
        waitUntil(
          "all are suspended",
          Effect.map(executions.queue("Law").counts, ({ delayed }) => delayed === total)
        )
      yield* Effect.all([app.work, app.start, allWait(1)])
      const ofOne = yield* callsInTwoMinutes
      for (let first = 1; first < count; first += 500) {
        const keys = Array.from({ length: Math.min(500, count - first) }, (_, i) => `${first + i}`)
        yield* Effect.forEach(keys, (key) => app.call(app.workflow.execute({ key }, { discard: true })), {
          concurrency: 100
        })
        yield* allWait(first + keys.length)
      }
      // The last probes (waiting transactions, see `DataWaits.ts`) may still be starting, and a heartbeat may fall into
      // either period.
      yield* callsInTwoMinutes
      assert.isAtMost(yield* callsInTwoMinutes, ofOne * 1.1)
      assert.strictEqual(counts.runs, count)
      if (what === "sleep") return
      // No time passes, so no timer can have woken it.
      yield* Effect.all([paid.add("a"), app.result])
      assert.strictEqual(counts.runs, count + 1)
    }).pipe(
      Effect.scoped,
      Effect.provide(
        Store.layer(Layer.provide(Layer.effect(Backend, counting), withoutSyncMethods(MemoryBackend.layer())))
      )
    )
  })
