/** Tests for many kinds of jobs in one queue. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { expectRefusal, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const value = Schema.Union([Schema.Struct({ _tag: Schema.String }), Schema.Int])

export const nameLaws: ReadonlyArray<Law> = [
  {
    name: "a job has the name that it was given, or the tag of its value, also after a retry and an export",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-names", { value, retry: Schedule.recurs(0) })
      yield* Tx.transact(jobs.add({ _tag: "Mail" }))
      yield* jobs.addMany([
        { value: { _tag: "Mail" }, name: "Digest" },
        { value: 1 },
        { value: { _tag: "x".repeat(101) } }
      ])
      yield* jobs.add({ _tag: "Old" }, { id: "a" })
      yield* jobs.add({ _tag: "New" }, { id: "a", onDuplicate: "replace" })
      yield* jobs.repeat("nightly", 1_000, { _tag: "Report" })
      yield* Effect.andThen(failNext(jobs), TestClock.adjust(10))
      assert.equal(yield* jobs.retryAll({ state: "dead", name: "Digest" }), 0)
      assert.equal(yield* jobs.retryAll({ state: "dead", name: "Mail" }), 1)
      const found = yield* jobs.list({ name: "Digest" })
      assert.deepEqual(
        found.map(({ name }) => name),
        ["Digest"]
      )
      const text = yield* exportText([jobs])
      yield* TestClock.setTime(1_000)
      const runAll = Effect.replicateEffect(
        jobs.process((_, run) => Effect.succeed(run.name)),
        6
      )
      const names = ["Digest", undefined, "x".repeat(100), "New", "Mail", "Report"]
      assert.deepEqual(yield* runAll, names)
      assert.deepEqual(yield* inNewStore(Effect.andThen(importText([jobs], text), runAll)), names)
      yield* expectRefusal(jobs.add(1, { name: "" }), "InvalidInput", /name/)
      yield* expectRefusal(jobs.add(1, { name: "x".repeat(101) }), "LimitExceeded", /name/)
    })
  },
  {
    name: "the retry schedule can depend on the job, and is the default one if the function throws",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-own-retry", {
        value: ofKind(Schema.Int),
        retry: (millis, { name }) => {
          if (name === "bug") throw new TypeError("no schedule")
          return name === "once" ? Schedule.recurs(0) : Schedule.spaced(millis)
        }
      })
      yield* jobs.addMany([{ value: 30 }, { value: 70 }, { value: 5, name: "once" }, { value: 5, name: "bug" }])
      yield* Effect.replicateEffect(failNext(jobs), 4)
      const [first, second, byDefault] = (yield* jobs.list("delayed")).map(({ readyMillis }) => readyMillis)
      // The default backoff has jitter.
      assert.deepEqual([first, second, Math.round(byDefault! / 1_000), (yield* jobs.counts).dead], [30, 70, 1, 1])
    })
  }
]
