/** Tests for the pause, the hold, the rate limit and the counts of a group. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { drain, expectRefusal, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string) => {
  const jobs = DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.spaced(100) })
  /** Adds jobs to the groups that the first letters of their ids name. */
  const add = (ids: string, concurrency = 1, max?: number) =>
    jobs.addMany(
      ids.split(" ").map((id) => {
        const rateLimit = max === undefined ? undefined : { max, per: 1_000 }
        return { value: 0, id, group: { key: id[0]!, concurrency, rateLimit } }
      })
    )
  /** Checks that exactly these jobs can start now. A take makes due jobs ready, so an urgent plain job goes first. */
  const expectStarts = Effect.fnUntraced(function* (ids: string) {
    yield* Effect.andThen(jobs.add(0, { priority: -1 }), jobs.process(Effect.succeed))
    assert.equal((yield* drain(jobs)).join(" "), ids)
  })
  return { jobs, add, expectStarts }
}

export const groupControlLaws: ReadonlyArray<Law> = [
  {
    name: "a paused group starts no job, however that job comes to wait, and other groups continue",
    run: Effect.gen(function* () {
      const { add, expectStarts, jobs } = make("law-group-pause")
      const a = jobs.group("a")
      yield* add("a1 a2 a3 a4 a5", 3)
      yield* Effect.flip(Tx.transact(Effect.andThen(a.pause, Effect.fail("undone"))))
      yield* failNext(jobs)
      yield* jobs.process(() => a.pause)
      yield* jobs.add(0, { id: "a6", group: { key: "a", concurrency: 3 }, delay: 50 })
      yield* jobs.add(1, { id: "a3", group: { key: "a", concurrency: 3 }, onDuplicate: "replace" })
      yield* add("b1 b2")
      assert.deepEqual(yield* a.counts, { waiting: 0, delayed: 2, blocked: 3, active: 0 })
      yield* TestClock.adjust(100)
      yield* expectStarts("b1 b2")
      assert.deepEqual([yield* a.controls, yield* jobs.controls], [{ isPaused: true }, { isPaused: false }])
      yield* jobs.cancel("a4")
      yield* a.resume
      yield* expectStarts("a3 a1 a5 a6")
    })
  },
  {
    name: "a hold of a group ends by itself, is not shortened by another, and `retry` does not get around it",
    run: Effect.gen(function* () {
      const { add, expectStarts, jobs } = make("law-group-hold")
      const a = jobs.group("a")
      yield* add("a1 a2 a3 b1", 2)
      yield* jobs.process((_, run) => Tx.transact(Effect.all([a.hold(500), a.hold(10), run.postpone(0)])))
      yield* jobs.retry("a1")
      yield* expectStates(jobs, { a1: "delayed", a2: "delayed", a3: "blocked" })
      yield* TestClock.adjust(499)
      yield* expectStarts("b1")
      yield* TestClock.adjust(1)
      yield* expectStarts("a2 a1 a3")
      assert.deepEqual(yield* a.controls, { isPaused: false })
      yield* Effect.andThen(a.hold("1 day"), add("a4 a5"))
      yield* jobs.add(0, { id: "a4", group: "b", onDuplicate: "replace" })
      yield* expectStarts("a4")
      yield* a.resume
      yield* expectStarts("a5")
    })
  },
  {
    name: "the rate limit of a group counts from the starts, however long its jobs have waited or run",
    run: Effect.gen(function* () {
      const { add, expectStarts, jobs } = make("law-group-rate")
      yield* add("a1 a2 a3 a4 a5 a6", 4, 2)
      yield* add("b1 b2 b3", 1, 3)
      yield* TestClock.adjust(5_500)
      yield* expectStarts("a1 a2 b1 b2 b3")
      yield* add("b4", 1, 3)
      yield* TestClock.adjust(999)
      yield* expectStarts("")
      yield* TestClock.adjust(1)
      // While a3 runs for a whole period, it stops counting.
      yield* jobs.process(() =>
        Effect.gen(function* () {
          yield* expectStarts("a4 b4")
          yield* TestClock.adjust(1_000)
          yield* expectStarts("a5 a6")
        })
      )
    })
  },
  {
    name: "`setLimits` of a group replaces the rate limit of its jobs, also of those that wait",
    run: Effect.gen(function* () {
      const { add, expectStarts, jobs } = make("law-group-set-limits")
      const a = jobs.group("a")
      yield* add("a1 a2 a3 a4 a5 a6", 3, 4)
      yield* a.setLimits({ rateLimit: { max: 1, per: "1 minute" } })
      assert.deepEqual(yield* a.controls, { isPaused: false, rateLimit: { max: 1, perMillis: 60_000 } })
      yield* expectStarts("a1")
      yield* a.setLimits({})
      yield* expectStarts("a2 a3 a4")
      yield* a.setLimits({ rateLimit: null })
      yield* expectStarts("a5 a6")
      yield* expectRefusal(a.setLimits({ rateLimit: { max: 0, per: 1 } }), "InvalidInput", /max of a rateLimit/)
      yield* expectRefusal(jobs.group("\ud800").pause, "InvalidInput", /key of a group/)
    })
  },
  {
    name: "an export keeps the controls, the starts and the counts of groups, and an active job obeys them afterwards",
    run: Effect.gen(function* () {
      const { add, expectStarts, jobs } = make("law-group-gate-export")
      yield* Effect.andThen(add("b1 b2 b3", 1, 1), expectStarts("b1"))
      yield* Effect.andThen(add("a1 a2 a3", 2), jobs.add(0, { group: "a", delay: "1 day" }))
      const text = yield* jobs.process(() =>
        Effect.gen(function* () {
          assert.deepEqual(yield* jobs.group("a").counts, { waiting: 1, delayed: 1, blocked: 1, active: 1 })
          return yield* Effect.andThen(jobs.group("a").pause, exportText([jobs]))
        })
      )
      const imported = Effect.gen(function* () {
        yield* Effect.andThen(importText([jobs], text), jobs.retry("b2"))
        yield* expectStarts("")
        assert.deepEqual(yield* jobs.group("a").counts, { waiting: 0, delayed: 1, blocked: 3, active: 0 })
        yield* Effect.andThen(jobs.group("a").resume, TestClock.adjust(1_000))
        yield* expectStarts("a1 a2 b2 a3")
      })
      yield* inNewStore(imported)
    })
  },
  {
    name: "a backlog in a group counts for the age of its queue, while its first job runs, backs off or is held",
    run: Effect.gen(function* () {
      const { add, jobs } = make("law-group-age")
      const expectAge = (millis: number) => Effect.map(jobs.oldestAgeMillis, (age) => assert.equal(age, millis))
      yield* Effect.andThen(add("a1 a2 a3"), TestClock.adjust(5_000))
      yield* jobs.process(() => expectAge(5_000))
      yield* Effect.andThen(failNext(jobs), expectAge(5_000))
      yield* Effect.andThen(jobs.remove("a2"), expectAge(5_000))
      yield* Effect.andThen(jobs.group("a").hold(50), expectAge(5_000))
      yield* TestClock.adjust(50)
      yield* jobs.process(() => expectAge(0))
    })
  }
]
