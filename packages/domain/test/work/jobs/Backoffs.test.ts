/** Tests `Backoffs`, which computes how long a failed job waits from the retry Schedule of its queue. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import { expect, it } from "vitest"
import { Backoffs, defaultRetry } from "../../../src/work/jobs/worker/Backoffs.ts"
import { Decided } from "../../../src/data/leases/Decided.ts"

type Times = { readonly failures: number; readonly firstFailed: number; readonly now: number }

/** Returns the backoff in a process that has not seen the job before. */
const backoffAfter = (schedule: Schedule.Schedule<unknown>, error: unknown, times: Times) =>
  new Backoffs("q", schedule).after({ id: "job", value: Option.some(0), run: "run", series: 0, error, ...times })

const failures = (count: number) => ({ failures: count, firstFailed: 0, now: count * 1_000 })

/** The first backoff of the default schedule, with its jitter. */
const aboutOneSecond = expect.toSatisfy((millis: number) => Math.abs(millis - 1_000) <= 200)

it("an endless Schedule is stepped at most 10,000 times to compute a backoff", () => {
  let steps = 0
  const counting = Schedule.modifyDelay(Schedule.forever, () => Effect.sync(() => Duration.millis(++steps)))
  return Effect.gen(function* () {
    expect(yield* backoffAfter(counting, "no", failures(12_000))).toBe(10_000)
    expect(steps).toBe(10_000)
  }).pipe(Effect.runPromise)
})

it("the Schedule steps once per failure, and failures in other processes are replayed without logs", () => {
  const logged: Array<unknown> = []
  let steps = 0
  const backoffs = new Backoffs(
    "q",
    Schedule.tap(Schedule.exponential(1), ({ attempt }) =>
      Effect.suspend(() => {
        steps++
        return Effect.log(attempt)
      })
    )
  )
  const after = (count: number, run = `run ${count}`, series = 0) =>
    backoffs.after({ id: "job", value: Option.some(0), run, error: "no", ...failures(count), series })
  return Effect.gen(function* () {
    expect([yield* after(1), yield* after(2), yield* after(2), yield* after(5)]).toEqual([1, 2, 2, 16])
    expect([steps, logged.flat()]).toEqual([5, [1, 2, 5]])
    // After `retry`.
    expect([yield* after(1, "again"), yield* after(3, "once more", 7)]).toEqual([1, 4])
  }).pipe(Effect.provide(Logger.layer([Logger.make(({ message }) => void logged.push(message))])), Effect.runPromise)
})

it("the default schedule replaces one that depends on the job's value, if that value can't be read", () => {
  const after = (value: Option.Option<number>) =>
    new Backoffs<number>("q", Schedule.spaced).after({
      id: "job",
      value,
      run: "run",
      series: 0,
      error: "no",
      ...failures(1)
    })
  return Effect.gen(function* () {
    expect([yield* after(Option.some(7)), yield* after(Option.none())]).toEqual([7, aboutOneSecond])
  }).pipe(Effect.runPromise)
})

it("a schedule that throws is logged, and the job is retried by the default one", () => {
  const logged: Array<unknown> = []
  const broken = Schedule.modifyDelay(Schedule.forever, (): Effect.Effect<Duration.Duration> => {
    throw new Error("a bug in the schedule")
  })
  return Effect.gen(function* () {
    expect(yield* backoffAfter(broken, "no", failures(1))).toEqual(aboutOneSecond)
    expect(String(logged)).toContain("default")
  }).pipe(Effect.provide(Logger.layer([Logger.make(({ message }) => void logged.push(message))])), Effect.runPromise)
})

it("a client's decision beats the schedule, but not maxAttempts", () => {
  const cause = Cause.annotate(Cause.fail("no"), Context.make(Decided, { decision: 5, error: "no" }))
  const decide = (isLast?: true) =>
    new Backoffs("q", Schedule.spaced(7)).decide(
      { id: "job", value: Option.some(0) },
      { run: "run", series: 0, now: 0, isLast },
      cause
    )
  expect(Effect.runSync(Effect.all([decide(), decide(true)]))).toEqual([5, "dead"])
})

/** Backoffs of a job whose runs take `runMillis`. */
const backoffsUntilDead = (runMillis: number) =>
  Effect.gen(function* () {
    const backoffs: Array<number> = []
    for (let now = 0; ;) {
      const backoff = yield* backoffAfter(defaultRetry, "no", { failures: backoffs.length + 1, firstFailed: 0, now })
      if (backoff === undefined) return backoffs
      backoffs.push(backoff)
      now += backoff + runMillis
    }
  })

it("the default backoff doubles from a second to an hour, and totals a day, also if no worker runs for days", () =>
  Effect.gen(function* () {
    for (const runMillis of [0, Duration.toMillis("7 days")]) {
      const backoffs = yield* backoffsUntilDead(runMillis)
      const ratios = backoffs.map((millis, i) => millis / Math.min(3_600_000, 1_000 * 2 ** i))
      expect(ratios.filter((ratio) => ratio >= 0.8 && ratio <= 1.2)).toHaveLength(35)
      expect(Math.round(backoffs.reduce((sum, backoff) => sum + backoff, 0) / 3_600_000 / 24)).toBe(1)
    }
  }).pipe(Effect.runPromise))
