/**
 * Tests that a job which can no longer start by its deadline counts as dead for other jobs, before a worker has seen it.
 * They use a simulated clock.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DList from "../../../src/data/collections/DList.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { JobStates } from "../../../src/work/jobs/stored/states/JobStates.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"
import { waitUntil } from "./jobLaws.ts"
import { drain, expectStates, failNext } from "./support.ts"

const options = { value: ofKind(Schema.Int), retry: Schedule.spaced(10) }
const make = (name: string) => DJobs.make(`law-expired-${name}`, options)
type Jobs = ReturnType<typeof make>

/** Completes the jobs that wait, and returns their values. */
const valuesRun = (jobs: Jobs) =>
  Effect.suspend(() => {
    const values: Array<number> = []
    return Effect.as(
      drain(jobs, (value) => void values.push(value)),
      values
    )
  })

/** Sets the clock, and lets the queue do what is due. The job that it runs is more urgent than all others. */
const goTo = (jobs: Jobs, millis: number) =>
  Effect.all([TestClock.setTime(millis), jobs.add(0, { priority: -9 }), jobs.process(() => Effect.void)])

const first = { id: "a", startWithin: 100 }

/** Each leaves the job `first` in another state. */
const obstacles: Record<string, (jobs: Jobs) => Effect.Effect<unknown, unknown, any>> = {
  waits: (jobs) => jobs.add(1, first),
  "waits for its next attempt": (jobs) => Effect.andThen(jobs.add(1, first), failNext(jobs)),
  "waits for its group": (jobs) => Effect.andThen(jobs.group("g").pause, jobs.add(1, { ...first, group: "g" })),
  "waits for a child": (jobs) =>
    Effect.flatMap(jobs.add(0, { delay: "1 day" }), (child) => jobs.add(1, { ...first, children: [jobs.ref(child)] }))
}

const timeOf = (id: string) => Date.parse(id.split("@")[1]!)

export const expiredJobLaws: ReadonlyArray<Law> = [
  ...Object.entries(obstacles).map(([obstacle, begin]) => ({
    name: `an expired job that ${obstacle} absorbs no duplicate, and its \`onDead\` runs`,
    run: Effect.gen(function* () {
      const [producer, log] = [make("id"), DList.make("law-expired-log", { value: Schema.Int })]
      const jobs = DJobs.make(producer.name, { ...options, onDead: (value) => log.append(value) })
      yield* goTo(jobs, 0)
      yield* begin(producer)
      yield* TestClock.setTime(100)
      assert.equal((yield* producer.submit(2, first)).outcome, "kept")
      yield* Effect.andThen(TestClock.setTime(101), producer.add(3, first))
      assert.deepEqual(yield* valuesRun(producer), [3])
      yield* Effect.forkScoped(jobs.worker(() => Effect.void))
      yield* waitUntil(
        "onDead has run",
        Effect.map(log.size, (size) => size > 0)
      )
      assert.deepEqual(yield* log.values(), [1])
    }).pipe(Effect.scoped) as Law["run"]
  })),
  {
    name: "an expired job is not replaced or debounced, refuses no children or schedule, and keeps only its `uniqueFor`",
    run: Effect.gen(function* () {
      const jobs = make("options")
      const late = (id: string, uniqueFor?: number) => jobs.add(0, { id, startWithin: 100, uniqueFor })
      yield* Effect.all([late("replace"), late("debounce"), late("parent"), late("schedule")])
      yield* Effect.all([late("once", 102), late("throttled", 101), TestClock.setTime(101)])
      const outcomes = yield* Effect.all([
        jobs.submit(1, { id: "replace", onDuplicate: "replace" }),
        jobs.submit(2, { id: "debounce", onDuplicate: "debounce", delay: 0 }),
        jobs.submit(3, { id: "once" }),
        jobs.submit(4, { id: "throttled" }),
        jobs.submit(5, { id: "parent", children: [jobs.ref("replace")] })
      ])
      assert.deepEqual(
        outcomes.map(({ outcome }) => outcome),
        ["added", "added", "kept", "added", "added"]
      )
      yield* jobs.repeat("schedule", "1 day", 6)
      yield* expectStates(jobs, { once: "dead" })
      assert.deepEqual(new Set(yield* valuesRun(jobs)), new Set([1, 2, 4, 5]))
    })
  },
  {
    name: "the parents of an expired job see it as dead when its id is added again",
    run: Effect.gen(function* () {
      const jobs = make("child")
      const children = [jobs.ref(yield* jobs.add(1, first))]
      yield* jobs.add(2, { id: "needs it", children })
      yield* jobs.add(3, { id: "continues", children, onChildFailure: "continue" })
      yield* Effect.andThen(TestClock.setTime(101), jobs.add(4, first))
      yield* expectStates(jobs, { a: "waiting", "needs it": "dead", continues: "waiting" })
      assert.deepEqual(
        (yield* jobs.childrenOf(jobs.ref("continues"))).map(({ state }) => state),
        ["dead"]
      )
    })
  },
  {
    name: "a job has not expired if it has started in time, or is only set aside",
    run: Effect.gen(function* () {
      const jobs = make("not")
      const cells = new JobStates(jobs.name)
      yield* jobs.add(1, first)
      const { outcome } = yield* jobs.process(() => Effect.andThen(TestClock.setTime(101), jobs.submit(2, first)))
      yield* Operation.make(Store, "set aside", (tx) => cells.delayUnreadable(tx, cells.getJob(tx, "a")!))
      assert.deepEqual([outcome, (yield* jobs.submit(3, first)).outcome], ["next", "kept"])
    })
  },
  {
    name: "an expired job of a schedule stays dead if it is due right after the schedule",
    run: Effect.gen(function* () {
      const jobs = make("schedule-batch")
      yield* jobs.repeat("tick", 1_000, 1, { startWithin: 1_100 })
      yield* Effect.all([goTo(jobs, 1_000), jobs.process((_, run) => run.postpone(1_050)), goTo(jobs, 2_500)])
      const { dead, delayed, waiting } = yield* jobs.counts
      assert.deepEqual([dead, delayed, waiting, (yield* jobs.list("waiting")).length], [1, 1, 1, 1])
    })
  },
  {
    name: "a new job is not dropped as a duplicate of an expired job or of its expired next job",
    run: Effect.gen(function* () {
      const jobs = make("both")
      yield* jobs.add(1, first)
      yield* Effect.flip(jobs.process(() => Effect.flip(jobs.add(2, first))))
      yield* Effect.andThen(TestClock.setTime(101), jobs.add(3, first))
      assert.deepEqual(yield* valuesRun(jobs), [3])
    })
  },
  {
    name: "a value that replaces an expired next job has a deadline of its own",
    run: Effect.gen(function* () {
      const jobs = make("next")
      const again = [
        jobs.add(2, { ...first, delay: 1 }),
        TestClock.setTime(200),
        jobs.add(3, { ...first, onDuplicate: "replace" })
      ]
      yield* jobs.add(1, first)
      yield* jobs.process(() => Effect.all(again))
      yield* goTo(jobs, 200)
      assert.deepEqual(yield* valuesRun(jobs), [3])
    })
  },
  {
    name: "a job that is postponed beyond its deadline is dead immediately, and unblocks its group and its next job",
    run: Effect.gen(function* () {
      const jobs = make("postponed")
      yield* Effect.all([jobs.add(1, { ...first, group: "g" }), jobs.add(2, { id: "b", group: "g", startWithin: 100 })])
      yield* jobs.process((_, run) => run.postpone(101))
      yield* expectStates(jobs, { a: "dead", b: "waiting" })
      yield* jobs.process((_, run) => Effect.andThen(jobs.add(3, { id: "b" }), run.postpone(101)))
      assert.deepEqual(yield* valuesRun(jobs), [3])
      yield* Effect.andThen(
        jobs.add(4, first),
        jobs.process((_, run) => run.postpone(100))
      )
      yield* expectStates(jobs, { a: "delayed" })
    })
  },
  {
    name: "a new job is not dropped as a duplicate of one whose group is held beyond its deadline",
    run: Effect.gen(function* () {
      const jobs = make("held")
      yield* Effect.andThen(jobs.group("g").hold(120), jobs.add(1, { ...first, group: "g" }))
      yield* Effect.andThen(jobs.counts, TestClock.setTime(50))
      yield* Effect.andThen(jobs.add(2, { ...first, group: "g" }), goTo(jobs, 121))
      assert.deepEqual(yield* valuesRun(jobs), [2])
    })
  },
  {
    name: "the expired jobs of a group don't each wait for their turn",
    run: Effect.gen(function* () {
      const jobs = make("group")
      yield* jobs.addMany([0, 0, 0].map((value) => ({ value, group: "g", startWithin: 100 })))
      yield* Effect.andThen(TestClock.setTime(101), jobs.add(1, { group: "g" }))
      yield* jobs.addMany([2, 3, 4].map((value) => ({ value, group: "other" })))
      assert.deepEqual(yield* valuesRun(jobs), [2, 1, 3, 4])
    })
  },
  {
    name: "an expired job makes its schedule skip no occurrence, also after the schedule has lost its `startWithin`",
    run: Effect.gen(function* () {
      const jobs = make("schedule")
      const times = (state: DJobs.State) =>
        Effect.map(jobs.list(state), (all) => all.map(({ id }) => timeOf(id)).toSorted((a, b) => a - b))
      yield* jobs.repeat("tick", 1_000, 1, { startWithin: 1_000 })
      yield* Effect.forEach([1_000, 2_000], (millis) => goTo(jobs, millis))
      assert.deepEqual([yield* times("dead"), yield* times("waiting")], [[], [1_000]])
      yield* Effect.andThen(goTo(jobs, 3_000), jobs.repeat("tick", 1_000, 1))
      yield* Effect.forEach([4_000, 5_000], (millis) => goTo(jobs, millis))
      assert.deepEqual([yield* times("dead"), yield* times("waiting")], [[1_000, 3_000], [5_000]])
    })
  },
  {
    name: "an expired job makes its schedule skip no occurrence if it becomes due in the same commit, or after `retry`",
    run: Effect.gen(function* () {
      const jobs = make("schedule-due")
      yield* jobs.repeat("tick", 1_000, 1, { startWithin: 100 })
      yield* Effect.all([goTo(jobs, 1_000), jobs.process((_, run) => run.postpone(50)), goTo(jobs, 2_000)])
      assert.deepEqual(
        (yield* jobs.list("waiting")).map(({ id }) => timeOf(id)),
        [2_000]
      )
      yield* Effect.andThen(TestClock.setTime(2_500), jobs.retry("tick"))
      assert.deepEqual([(yield* jobs.counts).dead, timeOf((yield* jobs.schedules())[0]!.lastJob!)], [2, 2_500])
    })
  },
  ...[true, false].map((isRunning) => ({
    name: `an expired job of a schedule that waits for a last attempt ${isRunning ? "skips a time while that runs" : "ends with that one"}`,
    run: Effect.gen(function* () {
      const jobs = make("last-attempt")
      yield* jobs.repeat("tick", 1_000, 1, { startWithin: 1_500 })
      yield* Effect.all([goTo(jobs, 1_000), failNext(jobs), goTo(jobs, 2_000)])
      const later = Effect.andThen(goTo(jobs, 4_000), jobs.counts)
      const { dead, waiting } = yield* isRunning ? jobs.process(() => later) : later
      assert.deepEqual([dead, waiting], isRunning ? [0, 0] : [2, 1])
    })
  })),
  {
    name: "an expired job drops no value that came after its `uniqueFor`, however late both are seen",
    run: Effect.gen(function* () {
      const jobs = make("unique")
      const add = (value: number) => jobs.add(value, { ...first, uniqueFor: 100 })
      yield* Effect.all([add(1), TestClock.setTime(150), add(2), TestClock.setTime(200)])
      assert.deepEqual(yield* valuesRun(jobs), [2])
    })
  }
]
