/**
 * Tests for when schedules add their jobs. An occurrence is one time at which a schedule is due. They use a simulated
 * clock.
 */
import { strict as assert } from "node:assert"
import * as Cron from "effect/Cron"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { exportText, importText, inNewStore } from "../collections/archiveLaws.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { drain, expectRefusal, expectStates, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string) => DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.spaced("1 hour") })
type Jobs = ReturnType<typeof make>

/** Sets the clock, and lets the queue do what is due: it runs an urgent job. */
const goTo = (jobs: Jobs, millis: number) =>
  Effect.gen(function* () {
    yield* TestClock.setTime(millis)
    yield* jobs.add(0, { priority: -9 })
    yield* jobs.process(() => Effect.void)
  })

/** Runs the jobs that wait, and returns the times that their ids name. */
const timesRun = (jobs: Jobs) => Effect.map(drain(jobs), (ids) => ids.map((id) => Date.parse(id.split("@")[1]!)))

const only = (jobs: Jobs) => Effect.map(jobs.schedules(), (all) => all[0]!)

export const scheduleLaws: ReadonlyArray<Law> = [
  {
    name: "a schedule skips occurrences while its last job waits, runs or is postponed, also if it is set again",
    run: Effect.gen(function* () {
      const jobs = make("law-skip")
      yield* jobs.repeat("tick", "1 second", 1)
      yield* goTo(jobs, 1_000)
      yield* goTo(jobs, 2_000)
      yield* jobs.process((_, run) => Effect.andThen(goTo(jobs, 3_000), run.postpone("1 hour")))
      yield* jobs.repeat("tick", "1 second", 2)
      yield* goTo(jobs, 4_000)
      const { lastJob, nextMillis, skipped } = yield* only(jobs)
      assert.deepEqual([lastJob, nextMillis, skipped], ["tick@1970-01-01T00:00:01.000Z", 5_000, 3])
      yield* jobs.retry(lastJob!)
      assert.deepEqual(yield* timesRun(jobs), [1_000])
      yield* goTo(jobs, 8_500)
      assert.deepEqual(yield* timesRun(jobs), [5_000])
      // The count began again with that job. No worker was there for the three times since.
      assert.deepEqual(yield* only(jobs), { ...(yield* only(jobs)), nextMillis: 9_000, skipped: 3 })
    })
  },
  {
    name: "a failing job gets a last attempt at the next occurrence of its schedule, whose own job follows it",
    run: Effect.gen(function* () {
      const jobs = make("law-bad-day")
      const idAt = (millis: number) => `tick@${new Date(millis).toISOString()}`
      const runNext = jobs.process((_, { scheduledMillis }) => Effect.succeed(scheduledMillis))
      yield* jobs.repeat("tick", "1 second", 1)
      yield* Effect.andThen(goTo(jobs, 1_000), failNext(jobs))
      yield* goTo(jobs, 2_000)
      yield* expectStates(jobs, { [idAt(1_000)]: "waiting", [idAt(2_000)]: "blocked" })
      yield* Effect.andThen(failNext(jobs), failNext(jobs))
      // This time, the failing job is running when the next time comes.
      yield* jobs.retry(idAt(2_000))
      yield* Effect.flip(jobs.process(() => Effect.andThen(goTo(jobs, 3_000), Effect.fail("no"))))
      yield* expectStates(jobs, { [idAt(1_000)]: "dead", [idAt(2_000)]: "dead" })
      yield* Effect.andThen(TestClock.adjust(1), jobs.retry(idAt(1_000)))
      assert.deepEqual(yield* Effect.replicateEffect(runNext, 2), [3_000, 1_000])
      assert.equal(yield* Effect.andThen(jobs.add(0), runNext), undefined)
    })
  },
  {
    name: "after an outage, a schedule with `startWithin` runs only an occurrence that is still within it",
    run: Effect.gen(function* () {
      const jobs = make("law-schedule-deadline")
      yield* jobs.repeat("tick", "1 second", 1, { startWithin: 100 })
      yield* TestClock.setTime(5_100)
      assert.equal(yield* jobs.process((_, run) => Effect.succeed(run.scheduledMillis)), 5_000)
      yield* goTo(jobs, 6_101)
      assert.deepEqual([yield* timesRun(jobs), (yield* only(jobs)).nextMillis], [[], 7_000])
    })
  },
  {
    name: "with `catchUp`, each missed occurrence within the window gets one job, oldest first",
    run: Effect.forEach(["skip", "allow"] as const, (overlap, i) =>
      Effect.gen(function* () {
        const jobs = make(`law-catch-up-${overlap}`)
        const origin = 100_000 * i
        yield* TestClock.setTime(origin)
        yield* jobs.repeat("tick", "1 second", 1, { overlap, catchUp: 3_500 })
        yield* goTo(jobs, origin + 6_500)
        const { catchUpMillis, skipped } = yield* only(jobs)
        const { waiting } = yield* jobs.counts
        assert.deepEqual([catchUpMillis, skipped, waiting], [3_500, 2, overlap === "skip" ? 1 : 4])
        assert.deepEqual(
          yield* timesRun(jobs),
          [3_000, 4_000, 5_000, 6_000].map((time) => origin + time)
        )
        assert.equal((yield* only(jobs)).nextMillis, origin + 7_000)
      })
    )
  },
  {
    name: "a schedule that catches up continues however its job ends, and keeps its backlog if it is set again or exported",
    run: Effect.gen(function* () {
      const jobs = make("law-backlog")
      const set = jobs.repeat("tick", "1 second", 1, { catchUp: "1 hour", end: 7_000 })
      const last = Effect.map(Effect.andThen(goTo(jobs, 9_500), only(jobs)), ({ lastJob }) => lastJob!)
      yield* set
      yield* jobs.cancel(yield* last)
      yield* jobs.remove(yield* last)
      yield* Effect.andThen(failNext(jobs), set)
      // The failing job keeps its backoff until the schedule's next time in the future.
      yield* expectStates(jobs, { [yield* last]: "delayed" })
      assert.equal((yield* only(jobs)).nextMillis, 4_000)
      yield* jobs.retry(yield* last)
      const rest = [3_000, 4_000, 5_000, 6_000, 7_000]
      const text = yield* exportText([jobs])
      const imported = Effect.all([importText([jobs], text), timesRun(jobs)])
      assert.deepEqual((yield* inNewStore(imported))[1], rest)
      assert.deepEqual([yield* timesRun(jobs), yield* jobs.schedules()], [rest, []])
    })
  },
  {
    name: "a Cron that catches up keeps its missed occurrences if it is set again after an import",
    run: Effect.gen(function* () {
      const jobs = make("law-backlog-import")
      const set = jobs.repeat("tick", Cron.parseUnsafe("* * * * * *", "UTC"), 1, { catchUp: "1 hour" })
      yield* Effect.andThen(set, TestClock.setTime(3_500))
      const imported = Effect.all([importText([jobs], yield* exportText([jobs])), set, goTo(jobs, 3_500)])
      assert.deepEqual(yield* inNewStore(Effect.andThen(imported, timesRun(jobs))), [1_000, 2_000, 3_000])
    })
  },
  {
    name: "a schedule that catches up continues after a job that has replaced its own",
    run: Effect.gen(function* () {
      const jobs = make("law-backlog-replaced")
      const replace = (millis: number) =>
        jobs.add(2, { id: `tick@${new Date(millis).toISOString()}`, onDuplicate: "replace" })
      yield* jobs.repeat("tick", "1 second", 1, { catchUp: "1 hour" })
      yield* Effect.andThen(goTo(jobs, 3_500), replace(1_000))
      yield* jobs.process(() => Effect.void)
      yield* goTo(jobs, 3_500)
      yield* expectStates(jobs, { "tick@1970-01-01T00:00:02.000Z": "waiting" })
      yield* Effect.flip(jobs.process(() => Effect.andThen(replace(2_000), Effect.fail("no"))))
      assert.deepEqual(yield* timesRun(jobs), [2_000, 3_000])
    })
  },
  {
    name: "a failing job holds up a schedule that catches up only until its next occurrence",
    run: Effect.gen(function* () {
      const jobs = make("law-backlog-fails")
      yield* jobs.repeat("tick", "1 second", 1, { catchUp: "1 hour" })
      yield* Effect.andThen(goTo(jobs, 2_500), failNext(jobs))
      yield* goTo(jobs, 3_000)
      // If the next job existed already, cancelling it would let a third one start during the last attempt.
      assert.equal((yield* only(jobs)).lastJob, "tick@1970-01-01T00:00:01.000Z")
      yield* failNext(jobs)
      yield* expectStates(jobs, { "tick@1970-01-01T00:00:01.000Z": "dead" })
      assert.deepEqual(yield* timesRun(jobs), [2_000, 3_000])
    })
  },
  {
    name: "a schedule that catches up may be due together with the job that it waits for",
    run: Effect.gen(function* () {
      const jobs = make("law-backlog-together")
      const [hour, catchUp] = [3_600_000, "1 day"] as const
      // This job is from before `catchUp` was set.
      yield* Effect.andThen(jobs.repeat("tick", hour, 1), goTo(jobs, hour))
      yield* jobs.process((_, run) => run.postpone(1.2 * hour))
      yield* Effect.andThen(jobs.repeat("tick", hour, 1, { catchUp }), goTo(jobs, 2.5 * hour))
      assert.deepEqual(yield* timesRun(jobs), [hour, 2 * hour])
      yield* Effect.all([goTo(jobs, 3.2 * hour), failNext(jobs), goTo(jobs, 4.5 * hour), failNext(jobs)])
      yield* expectStates(jobs, { "tick@1970-01-01T03:00:00.000Z": "dead" })
      assert.deepEqual(yield* timesRun(jobs), [4 * hour])
    })
  },
  {
    name: "a schedule that catches up counts the occurrences that leave its window, until its next job",
    run: Effect.gen(function* () {
      const jobs = make("law-backlog-window")
      const skippedAt = (millis: number) =>
        Effect.map(Effect.andThen(goTo(jobs, millis), only(jobs)), (it) => it.skipped)
      yield* jobs.repeat("tick", "1 second", 1, { catchUp: 1_200 })
      assert.deepEqual(yield* Effect.forEach([1_000, 3_500, 4_500], skippedAt), [0, 1, 2])
      assert.deepEqual([yield* timesRun(jobs), (yield* only(jobs)).skipped], [[1_000, 4_000], 0])
    })
  },
  {
    name: "`retry` of a schedule keeps its backlog, also if its last job has missed its deadline",
    run: Effect.gen(function* () {
      const jobs = make("law-backlog-late")
      yield* jobs.repeat("tick", "1 second", 1, { catchUp: "1 hour", startWithin: 1_700 })
      yield* Effect.all([goTo(jobs, 2_500), TestClock.setTime(2_800), jobs.retry("tick")])
      assert.deepEqual([yield* timesRun(jobs), (yield* only(jobs)).nextMillis], [[2_800, 2_000], 3_000])
    })
  },
  {
    name: "a declared schedule ends when a new set lacks it, also after an export, and other schedules stay",
    run: Effect.gen(function* () {
      const jobs = make("law-declared")
      const declare = (ids: string, name = "shop") =>
        Effect.scoped(
          jobs.declareSchedules(
            [...ids].map((id) => ({ id, times: "1 hour", value: 1 })),
            { name }
          )
        )
      const ids = Effect.map(jobs.schedules(), (all) => all.map(({ id }) => id).join(""))
      yield* Effect.all([declare("abcd"), declare("cx", "other"), jobs.repeat("d", "1 hour", 1)])
      assert.equal(yield* Effect.andThen(declare("ae"), ids), "acdex")
      assert.equal(yield* Effect.andThen(declare("dcba"), ids), "acdex")
      const text = yield* exportText([jobs])
      assert.equal(
        yield* inNewStore(Effect.all([importText([jobs], text), declare("")]).pipe(Effect.andThen(ids))),
        "cdx"
      )
      yield* expectRefusal(declare("aa"), "InvalidInput", /declared twice/)
    })
  },
  {
    name: "a dead job does not stop its schedule, and one that allows overlaps skips no occurrence",
    run: Effect.gen(function* () {
      const jobs = make("law-overlap")
      yield* jobs.repeat("tick", "1 second", 1, { maxAttempts: 1 })
      yield* goTo(jobs, 1_000)
      yield* failNext(jobs)
      yield* goTo(jobs, 2_000)
      yield* jobs.repeat("tick", "1 second", 1, { overlap: "allow" })
      yield* goTo(jobs, 3_000)
      assert.deepEqual(yield* timesRun(jobs), [2_000, 3_000])
    })
  },
  {
    name: "a schedule runs from its start to its end, and setting it afterwards adds nothing",
    run: Effect.forEach([1_000, Cron.parseUnsafe("* * * * * *", "UTC")], (times, i) =>
      Effect.gen(function* () {
        const jobs = make(`law-bounds-${i}`)
        const origin = 10_000 * i
        const set = jobs.repeat("tick", times, 1, { start: origin + 3_000, end: origin + 5_000 })
        const ran: Array<number> = []
        for (let second = 0; second <= 7; second++) {
          yield* set
          yield* goTo(jobs, origin + 1_000 * second)
          ran.push(...(yield* timesRun(jobs)).map((time) => time - origin))
        }
        assert.deepEqual(ran, [3_000, 4_000, 5_000])
        assert.deepEqual([yield* jobs.schedules(), (yield* jobs.counts).delayed], [[], 0])
      })
    )
  },
  {
    name: "an occurrence in the hour that daylight saving skips runs after it, also if `retry` has added a job just before",
    run: Effect.gen(function* () {
      const jobs = make("law-spring")
      yield* TestClock.setTime(Date.UTC(2026, 2, 28, 12))
      yield* jobs.repeat("night", Cron.parseUnsafe("30 2 * * *", "Europe/Berlin"), 1)
      const [early, due] = [Date.UTC(2026, 2, 29, 1, 10), Date.UTC(2026, 2, 29, 1, 30)]
      yield* TestClock.setTime(early)
      yield* jobs.retry("night")
      assert.deepEqual(yield* timesRun(jobs), [early])
      yield* TestClock.setTime(due)
      assert.equal(yield* jobs.process((_, { id }) => Effect.succeed(id)), `night@${new Date(due).toISOString()}`)
    })
  },
  {
    name: "schedules are listed page by page, and continue in another store after an export",
    run: Effect.gen(function* () {
      const jobs = make("law-schedules")
      const cron = Cron.parseUnsafe("0 7 * * *", "Europe/Berlin")
      yield* jobs.add(0, { delay: "1 hour" })
      yield* jobs.repeat("c", cron, 3)
      yield* jobs.repeat("b", "1 hour", 2)
      yield* jobs.repeat("a", 1_000, 1, { start: 250, end: 9_000, priority: 2 })
      yield* jobs.remove("b")
      yield* goTo(jobs, 250)
      const [first, ...others] = yield* jobs.schedules({ limit: 1 })
      const bounds = { times: 1_000, startMillis: 250, endMillis: 9_000, nextMillis: 1_250 }
      assert.deepEqual([first, others], [{ ...first, id: "a", value: Option.some(1), priority: 2, ...bounds }, []])
      const rest = yield* jobs.schedules({ after: "a" })
      assert.deepEqual(
        rest.map(({ id, times }) => [id, Cron.isCron(times) && Cron.equals(times, cron)]),
        [["c", true]]
      )
      const text = yield* exportText([jobs])
      const moved = Effect.andThen(importText([jobs], text), Effect.andThen(goTo(jobs, 1_250), only(jobs)))
      assert.deepEqual(yield* inNewStore(moved), { ...first, nextMillis: 2_250, skipped: 1 })
    })
  },
  {
    name: "a schedule with a wrong interval, start or end is refused",
    run: Effect.gen(function* () {
      const jobs = make("law-schedule-input")
      for (const interval of [0, 0.5, Number.POSITIVE_INFINITY])
        yield* expectRefusal(jobs.repeat("a", interval, 1), "InvalidInput", /interval/)
      // As a caller without types would.
      yield* expectRefusal(jobs.repeat("a", "0 7 * * *" as "1 second", 1), "InvalidInput", /DJobs\.cron/)
      yield* expectRefusal(jobs.repeat("a", "@daily" as "1 second", 1), "InvalidInput", /DJobs\.cron/)
      yield* expectRefusal(jobs.repeat("a", 1, 1, { start: "soon" }), "InvalidInput", /\bsoon\b/)
      yield* expectRefusal(jobs.repeat("a", 1, 1, { start: 2, end: 1 }), "InvalidInput", /before it starts/)
    })
  }
]
