/** Tests that due jobs count as waiting, although no worker makes them ready. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"
import { expectStates, failNext } from "./support.ts"

const make = (name: string) => DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.spaced("1 minute") })

/** Checks `[waiting, delayed]`, alone and inside a transaction. */
const expectCounts = (
  counts: Effect.Effect<{ waiting: number; delayed: number }, unknown, Store>,
  expected: [number, number]
) =>
  Effect.forEach([counts, Tx.transact(counts)], (read) =>
    Effect.map(read, ({ delayed, waiting }) => assert.deepEqual([waiting, delayed], expected))
  )

export const countLaws: ReadonlyArray<Law> = [
  {
    name: "a due retry, job or schedule counts as waiting, also in a paused queue, and stays in the delayed list",
    run: Effect.gen(function* () {
      const jobs = make("law-due-counts")
      yield* Effect.andThen(jobs.add(1, { id: "retry" }), failNext(jobs))
      yield* jobs.add(2, { id: "later", delay: "2 minutes" })
      yield* Effect.andThen(jobs.repeat("tick", "1 hour", 3), jobs.pause)
      yield* Effect.andThen(TestClock.adjust(59_999), expectCounts(jobs.counts, [0, 3]))
      yield* Effect.andThen(TestClock.adjust(1), expectCounts(jobs.counts, [1, 2]))
      yield* Effect.andThen(TestClock.adjust("1 hour"), expectCounts(jobs.counts, [3, 1]))
      yield* expectStates(jobs, { retry: "delayed", later: "delayed" })
      // This changes no counter.
      yield* Tx.transact(Effect.andThen(jobs.change("later", { delay: "1 day" }), expectCounts(jobs.counts, [2, 2])))
      yield* expectCounts(jobs.counts, [2, 2])
    })
  },
  {
    name: "at most 100 due jobs count as waiting",
    run: Effect.gen(function* () {
      const jobs = make("law-many-due")
      yield* jobs.addMany(Array.from({ length: 103 }, (_, value) => ({ value, delay: 1_000 })))
      yield* Effect.andThen(TestClock.adjust(1_000), expectCounts(jobs.counts, [100, 3]))
    })
  },
  {
    name: "a group counts only its own due jobs as waiting",
    run: Effect.gen(function* () {
      const jobs = make("law-due-groups")
      yield* Effect.andThen(jobs.add(1, { group: "a" }), failNext(jobs))
      yield* jobs.addMany(["a", "b", undefined].map((group) => ({ value: 2, group, delay: "1 minute" })))
      yield* jobs.add(3, { group: "a", delay: "1 day" })
      yield* expectCounts(jobs.group("a").counts, [0, 3])
      yield* Effect.andThen(TestClock.adjust("1 minute"), expectCounts(jobs.group("a").counts, [2, 1]))
      yield* expectCounts(jobs.counts, [4, 1])
    })
  }
]
