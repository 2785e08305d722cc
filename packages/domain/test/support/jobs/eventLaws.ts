/** Tests for the events, metrics and spans of jobs. They use a simulated clock. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { TestClock } from "effect/testing"
import * as Tracer from "effect/Tracer"
import type { Position } from "../../../src/data/collections/base/Changes.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { Law } from "../collections/concurrentLaws.ts"
import { waitUntil } from "./jobLaws.ts"
import { drain, failNext } from "./support.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const make = (name: string) =>
  DJobs.make(name, { value: ofKind(Schema.Int), retry: Schedule.upTo(Schedule.spaced(100), { times: 1 }) })

type Jobs = ReturnType<typeof make>

/** Returns the events until the job `end` is added. */
const eventsFrom = (jobs: Jobs, from: number | Position) =>
  jobs.events({ from }).pipe(
    Stream.map((event) => (event._tag === "Gap" ? assert.fail("a gap") : event)),
    Stream.takeWhile(({ id }) => id !== "end"),
    Stream.runCollect
  )

const eventsDuring = <E>(jobs: Jobs, steps: Effect.Effect<unknown, E, Store>) =>
  Effect.gen(function* () {
    const { version } = yield* (yield* Store).engine.backend.read({ keys: [], ranges: [] })
    yield* steps
    yield* jobs.add(0, { id: "end", delay: "1 day" })
    return yield* eventsFrom(jobs, version)
  })

const tagsOf = (events: ReadonlyArray<DJobs.JobEvent>, job: string) =>
  events.flatMap(({ _tag, id }) => (id === job ? [_tag] : [])).join(" ")

export const eventLaws: ReadonlyArray<Law> = [
  {
    name: "events report each step of a job, and resume after any of them",
    run: Effect.gen(function* () {
      const jobs = make("law-events")
      const steps = Effect.gen(function* () {
        yield* jobs.add(0, { id: "a" })
        yield* failNext(jobs)
        yield* TestClock.adjust(101)
        yield* failNext(jobs)
        yield* jobs.retry("a")
        yield* jobs.process((_, run) => run.progress(0.5))
        yield* jobs.add(0, { id: "b", delay: "1 hour" })
        yield* jobs.cancel("b")
        yield* jobs.remove("b")
      })
      const events = yield* eventsDuring(jobs, steps)
      // `process` may make a job ready in the transaction that starts it.
      assert.match(
        tagsOf(events, "a"),
        /^Added Started Failed Delayed (Waiting )?Started Failed Dead Waiting Started Progress Completed$/
      )
      assert.equal(tagsOf(events, "b"), "Added Cancelled Removed")
      assert.deepEqual(
        events.flatMap((event) => (event._tag === "Failed" ? [`${event.attempt} ${event.message}`] : [])),
        ["1 no", "2 no"]
      )
      for (const [i, event] of events.entries()) assert.deepEqual(yield* eventsFrom(jobs, event), events.slice(i + 1))
    })
  },
  {
    name: "events tell the jobs that the store hands to a worker, and the ends of jobs that others replace",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-worker-events", { value: ofKind(Schema.Int), retry: Schedule.recurs(0) })
      const handler = (value: number, { id }: DJobs.Run) =>
        Effect.andThen(value > 0 ? jobs.add(0, { id }) : Effect.void, value === 2 ? Effect.fail("no") : Effect.void)
      const steps = Effect.gen(function* () {
        for (const id of ["first", "second"]) yield* jobs.add(0, { id, group: "g" })
        yield* jobs.add(1, { id: "again" })
        yield* jobs.add(2, { id: "dies" })
        yield* Effect.forkScoped(jobs.worker(handler, { concurrency: 2 }))
        yield* waitUntil(
          "all are done",
          Effect.map(jobs.counts, ({ active, blocked, waiting }) => active + blocked + waiting === 0)
        )
      })
      const events = yield* eventsDuring(jobs, Effect.scoped(steps))
      assert.equal(tagsOf(events, "first"), "Added Started Completed")
      assert.equal(tagsOf(events, "second"), "Added Waiting Started Completed")
      assert.equal(tagsOf(events, "again"), "Added Started Added Completed Waiting Started Completed")
      assert.equal(tagsOf(events, "dies"), "Added Started Added Failed Dead Waiting Started Completed")
    })
  },
  {
    name: "events report the death of an expired job whose id is added again, and of its next job, once each",
    run: Effect.gen(function* () {
      const jobs = make("law-expired-events")
      // A job that SQL has added has no event before it leaves the inbox, which `get` causes.
      const add = (id: string, options?: DJobs.AddOptions) =>
        Effect.tap(jobs.add(0, { id, startWithin: 150, ...options }), jobs.get(id))
      const steps = Effect.gen(function* () {
        yield* Effect.andThen(add("both"), Effect.flip(jobs.process(() => Effect.flip(add("both")))))
        yield* Effect.all([add("alone"), TestClock.adjust(151), add("both"), add("alone")])
        // The first of these leaves the job dead, because its `uniqueFor` drops the new value.
        yield* Effect.all([add("kept", { startWithin: 1, uniqueFor: 10 }), TestClock.adjust(2)])
        yield* Effect.all([add("kept"), TestClock.adjust(10), add("kept")])
      })
      const events = yield* eventsDuring(jobs, steps)
      assert.equal(tagsOf(events, "alone"), "Added Dead Added")
      assert.equal(tagsOf(events, "both"), "Added Started Added Failed Delayed Dead Dead Added")
      assert.equal(tagsOf(events, "kept"), "Added Dead Added")
    })
  },
  {
    name: "metrics show the depth and age of a job queue, its wait and run times, and its failures",
    run: Effect.gen(function* () {
      const jobs = make("law-metrics")
      assert.equal(yield* jobs.oldestAgeMillis, 0)
      yield* jobs.add(0, { delay: 5, priority: 9 })
      yield* TestClock.adjust(15)
      assert.equal(yield* jobs.oldestAgeMillis, 10)
      yield* jobs.add(0)
      yield* TestClock.adjust(20)
      yield* Effect.flip(jobs.process(() => Effect.andThen(TestClock.adjust(40), Effect.fail("no"))))
      yield* jobs.add(0)
      yield* DJobs.reportMetrics(jobs)
      const metrics = (yield* Metric.snapshot).filter(({ attributes }) => attributes?.["queue"] === jobs.name)
      const shown = metrics.flatMap(({ attributes, id, state }) => {
        const value = "sum" in state ? state.sum : "value" in state ? state.value : "count" in state ? state.count : 0
        return value === 0 ? [] : [[attributes?.["state"] ?? id, Math.round(Number(value))]]
      })
      assert.deepEqual(Object.fromEntries(shown), {
        waiting: 2,
        delayed: 1,
        weft_job_oldest_age_millis: 70,
        weft_job_wait_millis: 20,
        weft_job_run_millis: 40,
        weft_job_failures_total: 1
      })
    }).pipe(
      Effect.provideServiceEffect(
        Metric.MetricRegistry,
        Effect.sync(() => new Map())
      )
    )
  },
  {
    name: "each attempt of a job has a span, which is linked to the span that added the job",
    run: Effect.gen(function* () {
      const jobs = DJobs.make("law-spans", { value: ofKind(Schema.Int), retry: Schedule.forever })
      const spans: Array<Tracer.NativeSpan> = []
      const tracer = Tracer.make({ span: (options) => spans[spans.push(new Tracer.NativeSpan(options)) - 1]! })
      const added = Effect.withSpan(jobs.add(0, { id: "a" }), "request")
      yield* Effect.withTracer(Effect.all([added, Effect.withSpan(failNext(jobs), "worker"), drain(jobs)]), tracer)
      const attempts = spans.filter(({ name }) => name === "process law-spans")
      assert.deepEqual(
        attempts.map(({ attributes, links, parent, status }) => [
          attributes.get("weft.job.attempt"),
          links.map(({ span }) => span.traceId),
          Option.isSome(parent),
          status._tag === "Ended" && status.exit._tag
        ]),
        ["Failure", "Success"].map((exit, i) => [i + 1, [spans[0]!.traceId], false, exit])
      )
    })
  }
]
