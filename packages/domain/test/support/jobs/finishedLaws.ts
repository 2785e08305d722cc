/** Tests for jobs that are done: their results, and retrying, removing and keeping them. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { waitUntil } from "./jobLaws.ts"
import { drain, expectRefusal, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string, options?: Partial<DJobs.MakeOptions<typeof Schema.Int, number, never>>) =>
  DJobs.make(name, {
    value: ofKind(Schema.Int),
    result: Schema.Int,
    retry: Schedule.recurs(0),
    ...options,
    store: undefined
  })
type Jobs = ReturnType<typeof make>

/** The result of a job, or why it has none. */
const outcomeOf = (jobs: Jobs, id: string) =>
  Effect.catchTag(jobs.awaitResult(id), "NoJobResult", ({ state }) => Effect.succeed(state))

export const finishedLaws: ReadonlyArray<Law> = [
  {
    name: "waiting for a job gives the result of its value, or says why there is none",
    run: Effect.gen(function* () {
      const jobs = make("law-await")
      const ids = ["failing", "twice", "cancelled", "removed"]
      yield* jobs.addMany(ids.map((id) => ({ id, value: 1 })))
      const waiting = yield* Effect.forkChild(
        Effect.forEach([...ids, "unknown"], (id) => outcomeOf(jobs, id), { concurrency: "unbounded" }),
        { startImmediately: true }
      )
      yield* Effect.andThen(jobs.cancel("cancelled"), jobs.remove("removed"))
      yield* failNext(jobs)
      yield* jobs.process((value) => Effect.as(jobs.add(2, { id: "twice" }), value))
      yield* drain(jobs, (value) => 10 * value)
      assert.deepEqual(yield* Fiber.join(waiting), ["dead", 1, "cancelled", "gone", "gone"])
      assert.equal(yield* outcomeOf(jobs, "twice"), 20)
      const inSameTransaction = Effect.orDie(Effect.flip(Tx.transact(Effect.flatMap(jobs.add(1), jobs.awaitResult))))
      assert.match((yield* inSameTransaction).message, /before this transaction has committed/)
    })
  },
  {
    name: "a result outlives its job for the time of `keepResult`, also across an export, and the id is free",
    run: Effect.gen(function* () {
      const jobs = make("law-keep-result", { keepCompleted: 0 })
      const keepResult = "1 minute"
      yield* jobs.addMany([1, 2, 3].map((value) => ({ value, id: `j${value}`, ...(value > 1 && { keepResult }) })))
      yield* drain(jobs, (value) => value)
      yield* expectStates(jobs, { j1: undefined, j2: undefined })
      const text = yield* exportText([jobs])
      assert.deepEqual([yield* outcomeOf(jobs, "j1"), yield* outcomeOf(jobs, "j2")], ["gone", 2])
      assert.equal(yield* inNewStore(Effect.andThen(importText([jobs], text), outcomeOf(jobs, "j2"))), 2)
      assert.equal((yield* jobs.submit(4, { id: "j3" })).outcome, "added")
      yield* TestClock.adjust("61 seconds")
      yield* drain(jobs, (value) => value)
      assert.deepEqual([yield* outcomeOf(jobs, "j2"), yield* outcomeOf(jobs, "j3")], ["gone", "gone"])
    })
  },
  {
    name: "retrying all dead jobs keeps their priorities, and joins a transaction",
    run: Effect.gen(function* () {
      const jobs = make("law-retry-all")
      yield* jobs.addMany([-1, 1, 3].map((priority) => ({ value: 0, id: `dead ${priority}`, priority })))
      yield* Effect.replicateEffect(failNext(jobs), 3)
      yield* jobs.addMany([0, 2].map((priority) => ({ value: 0, id: `new ${priority}`, priority })))
      yield* Effect.flip(Tx.transact(Effect.andThen(jobs.removeAll("dead"), Effect.fail("undone"))))
      assert.equal(yield* jobs.retryAll("dead"), 3)
      assert.equal((yield* drain(jobs, () => 0)).join(), "dead -1,new 0,dead 1,new 2,dead 3")
      yield* expectRefusal(jobs.retryAll("active"), "InvalidInput", /The state must be/)
    })
  },
  {
    name: "all jobs of a state are retried or removed, also more than one commit takes",
    run: Effect.gen(function* () {
      const jobs = make("law-all")
      const many = Array.from({ length: 300 }, (_, value) => ({ value, id: `j${value}` }))
      const cancelAll = Tx.transact(Effect.forEach(many, ({ id }) => jobs.cancel(id)))
      yield* Tx.transact(Effect.andThen(jobs.addMany(many), cancelAll))
      assert.deepEqual([yield* jobs.retryAll("cancelled"), (yield* jobs.counts).waiting], [300, 300])
      yield* Tx.transact(Effect.andThen(jobs.addMany(many), cancelAll))
      assert.deepEqual([yield* jobs.removeAll("dead"), yield* jobs.removeAll("cancelled")], [0, 300])
      assert.deepEqual(new Set(Object.values(yield* jobs.counts)), new Set([0]))
    })
  },
  {
    name: "a worker keeps only the newest jobs that are done, and a child that it removes does not start its parent",
    run: Effect.scoped(
      Effect.gen(function* () {
        const jobs = make("law-keep-count", { maxCompleted: 2, maxDead: 1 })
        const parents = make("law-keep-count-parents")
        yield* jobs.addMany([1, 2, 3, 4, 5, 6].map((value) => ({ value, id: `j${value}` })))
        yield* parents.add(0, { id: "parent", children: [jobs.ref("j1")] })
        for (let i = 1; i <= 6; i++) {
          yield* i <= 2 ? failNext(jobs) : jobs.process(Effect.succeed)
          yield* TestClock.adjust(1)
        }
        yield* Effect.forkScoped(jobs.worker(Effect.succeed, { grace: 0 }))
        const isDone = Effect.map(jobs.counts, (counts) => Object.values(counts).reduce((a, b) => a + b) === 3)
        yield* waitUntil("three jobs are left", Effect.andThen(TestClock.adjust(250), isDone))
        yield* expectStates(jobs, { j2: "dead", j5: "completed", j6: "completed" })
        yield* expectStates(parents, { parent: "dead" })
      })
    )
  }
]
