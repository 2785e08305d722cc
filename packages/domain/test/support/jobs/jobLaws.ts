/** Tests for job queues: retries, schedules, limits, and what workers do when they stop. They use a simulated clock. */
import * as Clock from "effect/Clock"
import * as Cron from "effect/Cron"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { ensure, type Law } from "../collections/concurrentLaws.ts"
import { until } from "../until.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

/** Waits until a condition is true. Uses the real clock, because a store may need time for its responses. */
export const waitUntil = <E, R>(what: string, condition: Effect.Effect<boolean, E, R>, maxPauses = 4_000) =>
  until(condition, { what, maxPauses, pause: TestClock.withLive(Effect.sleep(5)) })

/** Moves the simulated clock in small steps, so that fibers whose sleep ends in between can continue. */
const letTimePass = (millis: number, step: number): Effect.Effect<void> =>
  Effect.forEach(
    Array.from({ length: millis / step }),
    () => Effect.andThen(TestClock.adjust(step), TestClock.withLive(Effect.sleep("5 millis"))),
    { discard: true }
  )

const stateOf = (jobs: DJobs.DJobs<any, any, Store>, id: string) =>
  Effect.map(jobs.get(id), (job) => Option.getOrUndefined(Option.map(job, ({ state }) => state)))

const retries: Law = {
  name: "a failing job is retried by its schedule, which sees the failures, the time since the first, and the last error",
  run: Effect.gen(function* () {
    const seen: Array<string> = []
    const retry = Schedule.fromStepWithMetadata(
      Effect.succeed(({ attempt, elapsed, input }: Schedule.InputMetadata<unknown>) => {
        seen.push(`${attempt} ${elapsed} ${String(input)}`)
        return Effect.succeed([attempt, Duration.millis(attempt * 100)] as [number, Duration.Duration])
      })
    )
    const limited = Schedule.upTo(retry, { times: 2 })
    // A handle of its own each time: what the schedule knows is in the store.
    const jobs = () => DJobs.make("law-retries", { value: ofKind(Schema.Int), retry: limited })
    yield* jobs().add(1, { id: "a" })
    for (const [i, pause] of [0, 100, 200].entries()) {
      yield* TestClock.adjust(pause)
      yield* Effect.ignore(jobs().process((_, { attempts }) => Effect.fail(`no ${attempts}`)))
      const job = Option.getOrThrow(yield* jobs().get("a"))
      const state = i === 2 ? "dead" : "delayed"
      ensure(job.state === state && job.attempts === i + 1 && job.failure === `no ${i + 1}`, JSON.stringify(job))
    }
    ensure(seen.join() === "1 0 no 1,1 0 no 2,2 100 no 2,1 0 no 3,2 100 no 3,3 300 no 3", seen.join())
    ensure(yield* jobs().retry("a"), "it can't be retried")
    const attempts = yield* jobs().process((_, run) => Effect.succeed(run.attempts))
    ensure(attempts === 1 && Option.isNone(yield* jobs().get("a")), `done at attempt ${attempts}`)
  })
}

const startOrder: Law = {
  name: "jobs start by priority, then in the order in which they became ready",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-order", { value: ofKind(Schema.String) })
    yield* jobs.add("late", { delay: 20 })
    yield* Tx.transact(Effect.forEach(["a", "b", "c"], jobs.add))
    yield* jobs.add("urgent", { priority: -1 })
    yield* jobs.add("d")
    yield* jobs.add("soon", { delay: 10 })
    yield* TestClock.adjust(30)
    yield* jobs.add("e")
    const started = yield* Effect.forEach(Array.from({ length: 8 }), () =>
      jobs.process((value) => Effect.as(Effect.void, value))
    )
    ensure(started.join() === "urgent,a,b,c,d,soon,late,e", started.join())
  })
}

const schedules: Law = {
  name: "each occurrence of a schedule adds one job, however many workers there are",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-cron", { value: ofKind(Schema.String) })
    const ran: Array<string> = []
    yield* TestClock.setTime(1_800_000_000_500)
    yield* jobs.repeat("tick", Cron.parseUnsafe("*/2 * * * * *", "UTC"), "old")
    yield* jobs.repeat("tick", Cron.parseUnsafe("* * * * * *", "UTC"), "new", { overlap: "allow" })
    const handler = (value: string, { id }: DJobs.Run) => Effect.sync(() => void ran.push(`${value} ${id}`))
    const workers = yield* Effect.forEach([1, 2, 3], () => Effect.forkChild(jobs.worker(handler, { concurrency: 2 })))
    for (let i = 1; i <= 5; i++) {
      yield* letTimePass(1_000, 500)
      yield* waitUntil(
        `job ${i}`,
        Effect.sync(() => ran.length >= i)
      )
    }
    ensure(yield* jobs.remove("tick"), "the schedule is gone")
    yield* letTimePass(3_000, 1_000)
    const expected = [1, 2, 3, 4, 5].map((i) => `new tick@${new Date(1_800_000_000_000 + 1_000 * i).toISOString()}`)
    ensure(ran.toSorted().join() === expected.join(), ran.join())
    yield* Fiber.interruptAll(workers)
  })
}

const missedTimes: Law = {
  name: "a missed occurrence of a schedule adds its job, also if the program replaces the schedule when it starts",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-missed", { value: ofKind(Schema.String) })
    const start = jobs.repeat("report", Cron.parseUnsafe("0 7 * * *", "UTC"), "report")
    yield* TestClock.setTime(Date.UTC(2030, 0, 1, 6))
    yield* start
    yield* TestClock.setTime(Date.UTC(2030, 0, 1, 7, 0, 5))
    yield* start
    yield* start
    yield* jobs.add("other", { priority: 1 })
    const ran = yield* Effect.forEach([1, 2], () => jobs.process((value, { id }) => Effect.succeed(`${value} ${id}`)))
    ensure(ran[0] === "report report@2030-01-01T07:00:00.000Z" && ran[1]!.startsWith("other"), ran.join())
    const [schedule] = yield* jobs.list("delayed")
    ensure(schedule?.readyMillis === Date.UTC(2030, 0, 2, 7), JSON.stringify(schedule))
  })
}

const replacedSchedules: Law = {
  name: "replacing a schedule by the same one neither repeats nor skips an occurrence",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-replaced", { value: ofKind(Schema.Int) })
    const nextAfterStart = (expression: string) =>
      Effect.gen(function* () {
        yield* jobs.repeat("daily", Cron.parseUnsafe(expression, "Europe/Berlin"), 1)
        return Option.getOrThrow(yield* jobs.get("daily")).readyMillis
      })
    yield* TestClock.setTime(Date.UTC(2026, 2, 28, 12))
    const first = yield* nextAfterStart("30 2 * * *")
    // This time does not exist on the day on which summer begins. The job runs at 3:30 instead, and it is 3:10.
    yield* TestClock.setTime(Date.UTC(2026, 2, 29, 1, 10))
    ensure((yield* nextAfterStart("30 2 * * *")) === first, "the day on which summer begins has no job")
    yield* TestClock.setTime(first)
    yield* jobs.process(() => Effect.void)
    // The clock of this process is behind that of the one that ran the job.
    yield* TestClock.setTime(first - 100)
    ensure((yield* nextAfterStart("30 2 * * *")) === Date.UTC(2026, 2, 30, 0, 30), "the job runs twice")
    // A clock that was wrong by a month does not stop the schedule for a month.
    yield* TestClock.setTime(Date.UTC(2026, 1, 20))
    ensure((yield* nextAfterStart("30 2 * * *")) === Date.UTC(2026, 1, 20, 1, 30), "the schedule stands still")
  })
}

const limitsOfAllWorkers: Law = {
  name: "the limits of a job queue hold over all its workers",
  run: Effect.gen(function* () {
    const rateLimit = { max: 3, per: "1 second" } as const
    const jobs = DJobs.make("law-limits", { value: ofKind(Schema.Int), maxActive: 2, rateLimit })
    yield* Tx.transact(
      Effect.forEach(
        Array.from({ length: 9 }, (_, i) => i),
        jobs.add
      )
    )
    // The limit counts a job between these times. `startedMillis` is that of the take's first attempt.
    const starts: Array<{ readonly earliest: number; readonly latest: number }> = []
    let active = 0
    let mostActive = 0
    const handler = (_: number, { id }: DJobs.Run) =>
      Effect.gen(function* () {
        const latest = yield* Clock.currentTimeMillis
        const earliest = Math.floor(Option.getOrThrow(yield* jobs.get(id)).startedMillis!)
        starts.push({ earliest, latest })
        mostActive = Math.max(mostActive, ++active)
        yield* Effect.sleep(100)
        active--
      })
    const workers = yield* Effect.forEach([1, 2], () => Effect.forkChild(jobs.worker(handler, { concurrency: 4 })))
    yield* waitUntil(
      "all jobs",
      Effect.andThen(
        TestClock.adjust(50),
        Effect.sync(() => starts.length === 9 && active === 0)
      )
    )
    ensure(mostActive <= 2, `${mostActive} jobs at once`)
    for (const { earliest: from } of starts) {
      const inPeriod = starts.filter(({ earliest, latest }) => earliest >= from && latest < from + 1_000)
      ensure(inPeriod.length <= 3, `starts: ${JSON.stringify(starts)}`)
    }
    yield* Fiber.interruptAll(workers)
  })
}

const stoppingWorker: Law = {
  name: "an interrupted worker lets its handlers end, then interrupts them, which counts as no attempt",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-drain", { value: ofKind(Schema.Int) })
    yield* Tx.transact(Effect.forEach([100, 10_000, 1], jobs.add))
    let started = 0
    const ended: Array<number> = []
    const handler = (millis: number) =>
      Effect.gen(function* () {
        started++
        yield* Effect.sleep(millis)
        ended.push(millis)
      })
    const worker = yield* Effect.forkChild(jobs.worker(handler, { concurrency: 2, grace: "2 seconds" }))
    yield* waitUntil(
      "two jobs",
      Effect.sync(() => started === 2)
    )
    const stopping = yield* Effect.forkChild(Fiber.interrupt(worker), { startImmediately: true })
    yield* waitUntil(
      "the end of a handler",
      Effect.andThen(
        TestClock.adjust(50),
        Effect.sync(() => ended.length === 1)
      )
    )
    // However slow the store is, it learns of that before the grace period is over.
    yield* waitUntil(
      "the end of a job",
      Effect.map(jobs.counts, ({ active }) => active === 1)
    )
    yield* waitUntil(
      "the end",
      Effect.andThen(
        TestClock.adjust(50),
        Effect.sync(() => stopping.pollUnsafe() !== undefined)
      )
    )
    ensure(ended.join() === "100", `ended: ${ended.join()}`)
    const left = yield* jobs.list("waiting")
    ensure(left.map(({ attempts }) => attempts).join() === "0,0", `left: ${JSON.stringify(left)}`)
  })
}

const completing: Law = {
  name: "a job that its handler completes in a transaction is done if, and only if, that commits",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-complete", {
      value: ofKind(Schema.Int),
      result: Schema.Date,
      retry: Schedule.spaced(0)
    })
    const sum = DCounter.make("law-complete-sum")
    yield* jobs.add(5, { id: "a" })
    const completeInTransaction = (value: number, run: DJobs.Run<Date>, isFailing: boolean) =>
      Tx.transact(
        Effect.gen(function* () {
          yield* sum.add(value)
          yield* run.complete(new Date(7))
          if (isFailing) return yield* Effect.fail("undone")
        })
      )
    const processOnce = (isFailing: boolean) =>
      Effect.ignore(jobs.process((value, run) => Effect.as(completeInTransaction(value, run, isFailing), new Date(8))))
    yield* processOnce(true)
    ensure((yield* sum.get) === 0 && (yield* stateOf(jobs, "a")) === "waiting", "something is left of what failed")
    yield* processOnce(false)
    const done = Option.getOrThrow(yield* jobs.get("a"))
    ensure((yield* sum.get) === 5 && Option.getOrThrow(done.result).getTime() === 7, JSON.stringify(done))
    // A result that can't be stored is a failure.
    yield* jobs.add(4, { id: "c" })
    yield* Effect.flip(jobs.process(() => Effect.succeed("no date" as unknown as Date)))
    const refused = Option.getOrThrow(yield* jobs.get("c"))
    ensure(refused.attempts === 1 && refused.failure?.includes("Schema") === true, JSON.stringify(refused))
    yield* jobs.remove("c")
    for (const priority of [Number.NaN, Number.POSITIVE_INFINITY]) {
      ensure((yield* Effect.flip(jobs.add(4, { priority }))).reason._tag === "InvalidInput", `priority ${priority}`)
    }
    // The job is removed while its handler runs.
    yield* jobs.add(6, { id: "b" })
    const lost = yield* Effect.flip(
      jobs.process((value, run) =>
        Effect.gen(function* () {
          yield* jobs.remove("b")
          yield* completeInTransaction(value, run, false)
          return new Date(9)
        })
      )
    )
    ensure((lost as DJobs.LeaseLost)._tag === "LeaseLost" && (yield* sum.get) === 5, "a removed job was completed")
  })
}

const unreadableJobs: Law = {
  name: "a job that a program cannot read waits for one that can, and is never dead",
  run: Effect.gen(function* () {
    const older = DJobs.make("law-versions", {
      value: Schema.Struct({ id: Schema.Int, note: Schema.optional(Schema.String.check(Schema.isMaxLength(0))) })
    })
    const newer = DJobs.make("law-versions", {
      value: Schema.Struct({ id: Schema.Int, note: Schema.optional(Schema.String) })
    })
    yield* older.add({ id: 0 })
    ensure((yield* older.process(Effect.succeed)).id === 0, "the first job")
    yield* newer.add({ id: 1, note: "new" }, { id: "new" })
    for (let i = 0; i < 12; i++) {
      yield* older.add({ id: 2 })
      ensure((yield* older.process(Effect.succeed)).id === 2, "the job behind was held up")
      yield* TestClock.adjust("1 minute")
    }
    const job = Option.getOrThrow(yield* older.get("new"))
    ensure(job.state !== "dead" && job.attempts === 0 && Option.isNone(job.value), JSON.stringify(job))
    ensure(job.unreadable?.startsWith("Undecodable") === true, "the job does not say why it has no value")
    ensure((yield* newer.process(Effect.succeed)).note === "new", "it did not come back whole")
  })
}

const longIds: Law = {
  name: "a job whose id is too long is refused, and one that is accepted can run",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-ids", { value: ofKind(Schema.Int) })
    const maxBytes = (yield* Store).engine.limits.keyBytes - 1_024
    const ids = [341, 660, 1_000, 1_001, 4_050].flatMap((length) => ["x".repeat(length), "\u20ac".repeat(length)])
    for (const id of ids) {
      const added = yield* Effect.result(jobs.add(id.length, { id }))
      const isRefused = added._tag === "Failure" && added.failure.reason._tag === "LimitExceeded"
      ensure(
        isRefused === (id.length > 1_000 || new TextEncoder().encode(id).length > maxBytes),
        `${id.length} characters`
      )
      if (!isRefused) ensure((yield* jobs.process(Effect.succeed)) === id.length, "another job")
    }
  })
}

const removingOldJobs: Law = {
  name: "workers remove jobs that were kept long enough, and free ids that were taken long enough",
  run: Effect.gen(function* () {
    // Far apart, because the clock moves on until the worker, which may be slow, has removed what is due.
    const jobs = DJobs.make("law-keep", {
      value: ofKind(Schema.Int),
      retry: Schedule.recurs(0),
      keepCompleted: "3 seconds",
      keepDead: "30 seconds"
    })
    yield* jobs.add(1, { id: "a", uniqueFor: "1 minute" })
    yield* jobs.add(0, { id: "b" })
    const handler = (value: number) => (value === 0 ? Effect.fail("no") : Effect.void)
    const worker = yield* Effect.forkChild(jobs.worker(handler, { concurrency: 2 }))
    const waitForStates = (what: string, millis: number) =>
      waitUntil(
        what,
        Effect.andThen(
          TestClock.adjust(millis),
          Effect.map(Effect.all([stateOf(jobs, "a"), stateOf(jobs, "b")]), (now) => now.join() === what)
        )
      )
    yield* waitForStates("completed,dead", 0)
    yield* waitForStates(",dead", 100)
    yield* TestClock.adjust("26 seconds")
    yield* waitForStates(",", 100)
    yield* jobs.add(2, { id: "a", delay: "1 hour" })
    ensure((yield* stateOf(jobs, "a")) === undefined, "the id was not taken any more")
    yield* TestClock.adjust("30 seconds")
    yield* jobs.add(2, { id: "a", delay: "1 hour" })
    ensure((yield* stateOf(jobs, "a")) === "delayed", "the id was not freed")
    yield* Fiber.interrupt(worker)
  })
}

const removingWithoutWorkers: Law = {
  name: "old jobs are removed, too, if a program only calls `process`",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-keep-process", { value: ofKind(Schema.Int), keepCompleted: "1 minute" })
    for (let i = 0; i < 3; i++) {
      yield* jobs.add(i)
      yield* jobs.process(Effect.succeed)
      // Each heartbeat of the session is a commit, so this must not be long.
      yield* TestClock.adjust("61 seconds")
    }
    const { completed } = yield* jobs.counts
    ensure(completed === 1, `${completed} jobs are left`)
  })
}

export const jobLaws: ReadonlyArray<Law> = [
  retries,
  startOrder,
  schedules,
  missedTimes,
  replacedSchedules,
  limitsOfAllWorkers,
  stoppingWorker,
  completing,
  unreadableJobs,
  longIds,
  removingOldJobs,
  removingWithoutWorkers
]
