/** Tests for job queues: what others, or the handler itself, do to a job while it runs. They use a simulated clock. */
import * as Cron from "effect/Cron"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { ensure, type Law } from "../collections/concurrentLaws.ts"
import { exactText, isExactly } from "../schemas/exactText.ts"
import { waitUntil } from "./jobLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const addingAgain: Law = {
  name: "a handler that completes its job and adds it again does not complete the new one, even within a millisecond",
  run: Effect.forEach([0, 1_000], (delay) =>
    Effect.gen(function* () {
      const jobs = DJobs.make("law-again", { value: ofKind(Schema.Int) })
      const isAdded = yield* Deferred.make<void>()
      const isSecondRunning = yield* Deferred.make<void>()
      const isFirstDone = yield* Deferred.make<void>()
      yield* TestClock.adjust(1)
      yield* jobs.add(1, { id: "pages", delay })
      yield* TestClock.adjust(delay)
      const first = yield* Effect.forkChild(
        jobs.process((_, run) =>
          Effect.gen(function* () {
            yield* Tx.transact(Effect.andThen(run.complete(), jobs.add(2, { id: "pages" })))
            yield* Deferred.succeed(isAdded, undefined)
            yield* Deferred.await(isSecondRunning)
          })
        )
      )
      yield* Deferred.await(isAdded)
      const second = yield* Effect.forkChild(
        jobs.process((value, run) =>
          Effect.gen(function* () {
            yield* Deferred.succeed(isSecondRunning, undefined)
            yield* Deferred.await(isFirstDone)
            yield* run.complete()
            return value
          })
        )
      )
      yield* Fiber.join(first)
      yield* Deferred.succeed(isFirstDone, undefined)
      ensure((yield* Fiber.join(second)) === 2, "another job")
    })
  )
}

const addingWhileActive: Law = {
  name: "a job that is added while it runs runs once more afterwards, unless `uniqueFor` says that once is enough",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-active", {
      value: ofKind(Schema.Int),
      retry: Schedule.spaced(0).pipe(Schedule.upTo({ times: 1 }))
    })
    const ran: Array<number> = []
    /** Runs the next job, which is added again meanwhile. */
    const runAndAdd = (values: ReadonlyArray<number>, options: DJobs.AddOptions, isFailing = false) =>
      Effect.gen(function* () {
        const { delayed, waiting } = yield* jobs.counts
        ensure(delayed + waiting === 1, `after ${ran.join()}: ${delayed + waiting} jobs are left`)
        const handler = (value: number, { id }: DJobs.Run) =>
          Effect.gen(function* () {
            ran.push(value)
            yield* Effect.forEach(values, (next) => jobs.add(next, { id, ...options }))
            if (isFailing) return yield* Effect.fail("no")
            return yield* jobs.counts
          })
        const during = yield* Effect.option(jobs.process(handler))
        ensure(
          Option.isNone(during) || during.value.waiting === 0,
          "the next one did not wait for the end of the first"
        )
      })
    yield* jobs.add(1, { id: "a" })
    yield* runAndAdd([2, 3], {})
    // After a failure, the older one is retried first.
    yield* runAndAdd([4], {}, true)
    yield* runAndAdd([], {}, true)
    yield* runAndAdd([5], { delay: "1 minute" })
    ensure((yield* jobs.counts).delayed === 1, "the delay was forgotten")
    yield* TestClock.adjust("1 minute")
    yield* runAndAdd([6], {})
    yield* jobs.process((value) =>
      Effect.as(jobs.add(7, { id: "a" }), ran.push(value)).pipe(Effect.andThen(jobs.remove("a")))
    )
    yield* jobs.add(8, { id: "a", uniqueFor: "1 minute" })
    yield* runAndAdd([9], {})
    ensure(ran.join() === "1,3,3,4,5,6,8", ran.join())
    const counts = Object.values(yield* jobs.counts)
    ensure(
      counts.every((count) => count === 0),
      `left: ${counts.join()}`
    )
  })
}

const idsOfSchedules: Law = {
  name: "a schedule doesn't replace a job that is not done, and a job with the id of a schedule is refused",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-schedule-ids", { value: ofKind(Schema.Int) })
    const repeat = jobs.repeat("a", Cron.parseUnsafe("0 7 * * *", "UTC"), 2)
    const ensureRefused = (self: Effect.Effect<unknown, StoreError, Store>) =>
      Effect.map(Effect.flip(self), ({ reason }) => ensure(reason._tag === "InvalidInput", reason._tag))
    yield* jobs.add(1, { id: "a" })
    yield* ensureRefused(repeat)
    const value = yield* jobs.process((value) => Effect.as(ensureRefused(repeat), value))
    ensure(value === 1, "the job is gone")
    yield* repeat
    yield* ensureRefused(jobs.add(3, { id: "a" }))
  })
}

const retriedSchedule: Law = {
  name: "`retry` of a schedule at one of its occurrences keeps that occurrence's job, and runs another after it",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-retried-schedule", { value: ofKind(Schema.Int) })
    yield* jobs.repeat("tick", Cron.parseUnsafe("* * * * *", "UTC"), 1)
    yield* TestClock.adjust("1 minute")
    yield* jobs.process((_, run) => Effect.andThen(jobs.retry("tick"), run.complete()))
    const { waiting } = yield* jobs.counts
    ensure(waiting === 1, `${waiting} jobs wait`)
  })
}

const removingItself: Law = {
  name: "`process` returns what its handler returns, also if the job was removed meanwhile",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-removed", { value: ofKind(Schema.Int) })
    yield* jobs.add(1)
    yield* jobs.add(2)
    const value = yield* jobs.process((value, run) => Effect.as(jobs.remove(run.id), value))
    ensure(value === 1, `${value} is of another job`)
    const { waiting } = yield* jobs.counts
    ensure(waiting === 1, "it has taken the next job, too")
  })
}

const copies: Law = {
  name: "the progress and the result of a job are copies: changing them in place changes no later read",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-progress", { value: ofKind(Schema.Int), result: Schema.Json })
    yield* jobs.add(1, { id: "a" })
    const report = { pages: [1] }
    const change = (found: Schema.Json | undefined) => (found as typeof report).pages.push(2)
    const readTwice = (part: "progress" | "result") =>
      Effect.gen(function* () {
        change(report)
        for (let i = 0; i < 2; i++) {
          const job = Option.getOrThrow(yield* jobs.get("a"))
          const found = part === "progress" ? job.progress : Option.getOrThrow(job.result)
          ensure(JSON.stringify(found) === '{"pages":[1]}', `${part}: ${JSON.stringify(found)}`)
          change(found)
        }
        report.pages = [1]
      })
    yield* jobs.process((_, run) =>
      Effect.gen(function* () {
        yield* run.progress(report)
        yield* readTwice("progress")
        // Callers without types may pass anything.
        const error = yield* Effect.flip(run.progress(1n as unknown as Schema.Json))
        ensure(error._tag === "StoreError" && error.reason._tag === "InvalidInput", String(error))
        return report
      })
    )
    yield* readTwice("result")
  })
}

const progressInEffectTx: Law = {
  name: "a handler reports progress inside Effect.tx, but can't complete its job there",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-progress-in-tx", { value: Schema.Int })
    yield* jobs.add(1, { id: "a" })
    yield* jobs.process((_, run) =>
      Effect.gen(function* () {
        yield* Effect.tx(run.progress(50))
        ensure(Option.getOrThrow(yield* jobs.get("a")).progress === 50, "the progress is stored")
        const { message } = yield* Effect.flip(Effect.tx(run.complete()))
        ensure(message.includes("inside Effect.tx"), message)
      })
    )
  })
}

const exactResults: Law = {
  name: "the result of a job reads as it was returned, also if JSON has one form for several of its types",
  run: Effect.gen(function* () {
    const result = Schema.Union([
      Schema.Date,
      Schema.String,
      Schema.BigInt,
      Schema.Number,
      Schema.Null,
      Schema.Undefined
    ])
    const jobs = DJobs.make("law-results", { value: ofKind(Schema.Int), result })
    for (const returned of ["007", 7n, "Room 12", new Date(5), "NaN", Number.NaN, -0, null, undefined]) {
      const id = yield* jobs.add(1)
      yield* jobs.process(() => Effect.succeed(returned))
      const read = Option.getOrThrow(Option.getOrThrow(yield* jobs.get(id)).result)
      ensure(isExactly(read, returned), `${exactText(returned)} became ${exactText(read)}`)
    }
  })
}

const changedResults: Law = {
  name: "under another Schema, the result of a job reads as it was returned, or fails with Undecodable",
  run: Effect.gen(function* () {
    const { Int, optionalKey, String: Text, Struct } = Schema
    const phone = Struct({ phone: optionalKey(Text) })
    const changes: ReadonlyArray<readonly [Schema.Codec<any, any>, Schema.Codec<any, any>, unknown, boolean]> = [
      [phone, Struct({ ...phone.fields, zip: optionalKey(Int) }), { phone: "1" }, true],
      [Schema.NullOr(Text), Schema.Union([Schema.BigInt, Text, Schema.Null]), "007", true],
      [Text, Schema.NullOr(Text), "007", false],
      [Text, Int, "a", false],
      [Text, Schema.FiniteFromString, "7", false],
      [phone, Struct({ mobile: optionalKey(Text) }), { phone: "1" }, false],
      [Schema.Uint8ArrayFromHex, Schema.Uint8ArrayFromBase64, Uint8Array.of(1, 2), false]
    ]
    for (const [i, [before, after, returned, isKept]] of changes.entries()) {
      const jobsOf = (result: Schema.Codec<any, any>) => DJobs.make(`law-result-schemas-${i}`, { value: Int, result })
      const id = yield* jobsOf(before).add(1)
      yield* jobsOf(before).process(() => Effect.succeed(returned))
      const read = yield* Effect.match(jobsOf(after).get(id), {
        onSuccess: (job) => exactText(Option.getOrThrow(job).result),
        onFailure: ({ reason }) => reason._tag
      })
      ensure(read === (isKept ? exactText(Option.some(returned)) : "Undecodable"), `${exactText(returned)}: ${read}`)
      ensure(yield* jobsOf(after).remove(id), "the job can't be removed")
    }
  })
}

const lossyResults: Law = {
  name: "a result that would read back as another value does not complete its job",
  run: Effect.gen(function* () {
    const result = Schema.OptionFromNullOr(Schema.NullOr(Schema.Int))
    const jobs = DJobs.make("law-lossy-results", { value: ofKind(Schema.Int), result })
    const id = yield* jobs.add(1)
    yield* Effect.flip(jobs.process(() => Effect.succeedSome(null)))
    const { failure, state } = Option.getOrThrow(yield* jobs.get(id))
    ensure(state !== "completed" && failure?.includes("would read back") === true, `${state}: ${failure}`)
  })
}

const unreadableStarts: Law = {
  name: "a job that a program cannot read does not count as a start in the rate limit",
  run: Effect.gen(function* () {
    const rateLimit = { max: 1, per: "1 minute" } as const
    const older = DJobs.make("law-unreadable-start", {
      value: Schema.Struct({ id: Schema.Int, note: Schema.optional(Schema.String.check(Schema.isMaxLength(0))) }),
      rateLimit
    })
    const newer = DJobs.make("law-unreadable-start", {
      value: Schema.Struct({ id: Schema.Int, note: Schema.optional(Schema.String) }),
      rateLimit
    })
    yield* newer.add({ id: 1, note: "new" })
    yield* newer.add({ id: 2 })
    ensure((yield* older.process(Effect.succeed)).id === 2, "the job behind was held up")
  })
}

const brokenErrors: Law = {
  name: "a job is retried, too, if the error of its handler throws when it is asked for its message",
  run: Effect.gen(function* () {
    class Broken extends Error {
      override get message(): string {
        return JSON.stringify({ cents: 1n })
      }
    }
    const jobs = DJobs.make("law-broken-error", { value: ofKind(Schema.Int) })
    yield* jobs.add(1, { id: "a" })
    yield* Effect.exit(jobs.process(() => Effect.die(new Broken())))
    const { failure, state } = Option.getOrThrow(yield* jobs.get("a"))
    ensure(state === "delayed" && failure?.startsWith("Error") === true, `${state}: ${failure}`)
  })
}

const interruptingItself: Law = {
  name: "a handler that interrupts itself has failed, so its job is not started again and again",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-own-interruption", { value: ofKind(Schema.Int), retry: Schedule.recurs(0) })
    // As if it joined a fiber that somebody else has interrupted.
    const handler = () => Effect.interrupt
    yield* jobs.add(1, { id: "a" })
    yield* Effect.exit(jobs.process(handler))
    yield* jobs.add(2, { id: "b" })
    const worker = yield* Effect.forkChild(jobs.worker(handler))
    // A store may need some time after a conflict.
    const areDead = Effect.map(jobs.counts, ({ dead }) => dead === 2)
    yield* waitUntil("the end of both jobs", Effect.andThen(TestClock.adjust(1), areDead))
    yield* Fiber.interrupt(worker)
    for (const { attempts, failure, id } of yield* jobs.list("dead")) {
      ensure(attempts === 1 && failure?.includes("interrupted") === true, `${id}: ${attempts} attempts, ${failure}`)
    }
  })
}

const busyHandlers: Law = {
  name: "each occurrence of a schedule adds its job while all handlers are busy, also if it was set meanwhile",
  run: Effect.gen(function* () {
    const jobs = DJobs.make("law-busy", { value: ofKind(Schema.Int) })
    const isRunning = yield* Deferred.make<void>()
    yield* jobs.add(0)
    const handler = () => Effect.andThen(Deferred.succeed(isRunning, undefined), Effect.never)
    const worker = yield* Effect.forkChild(jobs.worker(handler, { grace: 0 }))
    yield* Deferred.await(isRunning)
    yield* TestClock.setTime(10_000)
    yield* jobs.repeat("tick", Cron.parseUnsafe("* * * * *", "UTC"), 1, { overlap: "allow" })
    for (const minute of [1, 2, 3]) {
      yield* TestClock.setTime(60_000 * minute)
      const isAdded = Effect.map(jobs.counts, ({ waiting }) => waiting === minute)
      // Ends before the next minute.
      yield* waitUntil(`job ${minute}`, Effect.andThen(TestClock.adjust(100), isAdded), 500)
    }
    yield* Fiber.interrupt(worker)
  }).pipe(Effect.provideService(Sessions.Lease, "1 day"))
}

export const jobRunLaws: ReadonlyArray<Law> = [
  idsOfSchedules,
  addingWhileActive,
  busyHandlers,
  addingAgain,
  retriedSchedule,
  removingItself,
  copies,
  progressInEffectTx,
  exactResults,
  changedResults,
  lossyResults,
  unreadableStarts,
  brokenErrors,
  interruptingItself
]
