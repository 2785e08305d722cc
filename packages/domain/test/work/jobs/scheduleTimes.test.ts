/** Each time of a schedule gets one job, or is counted and logged as missed. */
import { Clock, Cron, type Duration, Effect, Logger, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, Sessions, Store } from "../../../src/index.ts"
import { timeAfter, withZoneAt } from "../../../src/work/jobs/stored/times/StoredSchedule.ts"
import { storedCron } from "../../../src/work/jobs/stored/times/StoredCron.ts"
import * as Sim from "../../../testing/Sim.ts"

const bills = DJobs.make("bills", { value: Schema.Null })
const hour = 3_600_000
const day = 24 * hour

const play = async <A>(test: Effect.Effect<A, unknown, Store>) => {
  const logs: Array<string> = []
  const logger = Logger.layer([Logger.make(({ message }) => void logs.push(String(message)))])
  const program = test.pipe(Effect.provide([Store.layerMemory, logger]), Effect.provideService(Sessions.Lease, "1 day"))
  return { result: await Sim.make().run(program), logs }
}

/** Runs a worker for a while, and returns the times of its jobs. */
const work = (millis: number, jobMillis = 0) =>
  Effect.suspend(() => {
    const times: Array<number> = []
    const handler = (_: null, run: DJobs.Run) =>
      Effect.suspend(() => Effect.as(Effect.sleep(jobMillis), times.push(run.scheduledMillis!)))
    return Effect.as(Effect.timeoutOption(bills.worker(handler, { grace: 0 }), millis), times)
  })

/** Sets a schedule that begins at the next full hour, and starts a worker `downMillis` after that. */
const outage = (
  times: Cron.Cron | Duration.Input,
  downMillis: number,
  options: DJobs.RepeatOptions = {},
  hours = 1e6
) =>
  play(
    Effect.gen(function* () {
      const now = yield* Clock.currentTimeMillis
      const start = (Math.floor(now / hour) + 1) * hour
      yield* bills.repeat("hourly", times, null, { start, end: start + hours * hour, ...options })
      yield* Effect.sleep(start + downMillis - now)
      const jobs = (yield* work(500)).map((time) => (time - start) / hour)
      return { jobs, skipped: (yield* bills.schedules())[0]?.skipped }
    })
  )

describe("times without a job", () => {
  it.each([{ times: "1 hour" as const }, { times: Cron.parseUnsafe("0 * * * *", "UTC") }])(
    "are counted and logged once after an outage (%#)",
    async ({ times }) => {
      const { logs, result } = await outage(times, 9.5 * hour)
      expect(result).toEqual({ jobs: [0], skipped: 9 })
      expect(logs).toEqual([expect.stringMatching(/schedule "hourly" has missed 9 times from .* no worker/)])
    }
  )

  it("are logged although a later job resets the count", async () => {
    const { logs, result } = await outage("1 hour", 9 * hour + 1_000, { overlap: "allow" })
    expect(result).toEqual({ jobs: [0, 9], skipped: 0 })
    expect(logs).toEqual([expect.stringContaining("missed 8 times")])
  })

  it("include those whose `startWithin` is over", async () => {
    const { logs, result } = await outage("1 hour", 9.5 * hour, { startWithin: "1 minute" })
    expect(result).toEqual({ jobs: [], skipped: 10 })
    expect(logs).toEqual([expect.stringContaining("missed 10 times")])
  })

  it("are counted up to the schedule's end", async () => {
    expect((await outage("1 hour", 9.5 * hour, {}, 3)).logs).toEqual([expect.stringContaining("missed 3 times")])
    expect((await outage("1 hour", 9.5 * hour, {}, 0)).logs).toEqual([])
  })

  it("are counted without a limit for an interval", async () => {
    expect((await outage("1 hour", 2_000.5 * hour)).logs).toEqual([expect.stringContaining("missed 2000 times")])
  })

  it("are none if a schedule gets other times, whether it is due or not", async () => {
    const change = (after: number) =>
      play(Effect.all([bills.repeat("a", hour, null), Effect.sleep(after), bills.repeat("a", day, null), work(500)]))
    const [early, late] = [await change(0), await change(1.5 * hour)]
    expect([early.logs, late.logs, late.result[3].length]).toEqual([[], [], 1])
  })

  it("are counted up to a limit for a Cron", async () => {
    const { logs } = await outage(Cron.parseUnsafe("* * * * * *", "UTC"), 365 * day)
    expect(logs).toEqual([expect.stringContaining("missed at least 1000 times")])
  })

  it("are logged if the last job is not done, and only then", async () => {
    const run = (jobMillis: number) =>
      play(Effect.andThen(bills.repeat("a", "1 hour", null), work(3.2 * hour, jobMillis)))
    expect((await run(1.5 * hour)).logs[0]).toMatch(/missed 1 time from .* its last job is not done/)
    expect((await run(0)).logs).toEqual([])
  })
})

describe("catchUp", () => {
  const hourly = Cron.parseUnsafe("0 * * * *", "UTC")
  const upTo = (count: number, from = 0) => Array.from({ length: count }, (_, i) => from + i)

  it.each([
    { overlap: "skip", times: hourly },
    { overlap: "allow", times: "1 hour" }
  ] as const)("logs only the times before its window (%#)", async ({ overlap, times }) => {
    const { logs, result } = await outage(times, 399.5 * hour, { overlap, catchUp: 300 * hour })
    expect(result.jobs).toEqual(upTo(300, 100))
    expect(logs).toEqual([expect.stringMatching(/missed 100 times .* `catchUp`/)])
  })

  it("keeps to `startWithin`", async () => {
    const { logs, result } = await outage("1 hour", 9.5 * hour, { catchUp: "1 day", startWithin: "2 hours" })
    expect([result.jobs, logs]).toEqual([[8, 9], [expect.stringContaining("missed 8 times")]])
  })

  it("adds jobs whose value is larger than a page", async () => {
    const films = DJobs.make("films", { value: Schema.String })
    const set = films.repeat("a", hour, "x".repeat(100_000), { catchUp: "1 day", overlap: "allow" })
    const run = Effect.timeout(
      films.process((film) => Effect.succeed(film.length)),
      1_000
    )
    const { result } = await play(Effect.all([set, Effect.sleep(3 * hour), run, run]))
    expect(result.slice(2)).toEqual([100_000, 100_000])
  })

  it("takes an earlier start", async () => {
    const set = (start?: string) => bills.repeat("a", hourly, null, { catchUp: "1 day", start })
    const { result } = await play(Effect.all([set("2100-01-01"), set(), bills.schedules()]))
    expect(result[2][0]!.nextMillis).toBeLessThan(Date.parse("2100-01-01"))
  })

  /** Leaves a schedule with a job for hour 0 and a backlog up to hour 4, calls `change`, and starts a worker. */
  const withBacklog = (times: Cron.Cron | number, change: (start: number) => Effect.Effect<unknown, unknown, Store>) =>
    play(
      Effect.gen(function* () {
        const now = yield* Clock.currentTimeMillis
        const start = (Math.floor(now / hour) + 1) * hour
        yield* bills.repeat("a", times, null, { catchUp: "1 day", start })
        yield* Effect.sleep(start + 4.25 * hour - now)
        yield* Effect.all([bills.add(null, { priority: -1 }), bills.process(() => Effect.void)])
        yield* change(start)
        return (yield* work(500)).map((time) => (time - start) / hour)
      })
    )
  const set = (times: Cron.Cron | number, start: number) => bills.repeat("a", times, null, { catchUp: "1 day", start })

  it.each([
    ["other times", hour, (start: number) => set(hour / 2, start), [0], 4],
    ["an interval with another start", hour, (start: number) => set(hour, start + hour / 2), [0], 4],
    ["a Cron with a later start", hourly, (start: number) => set(hourly, start + 2.5 * hour), [0, 3, 4], 2]
  ])("drops and logs the times that a schedule no longer has: %s", async (_, times, change, jobs, missed) => {
    const { logs, result } = await withBacklog(times, change)
    expect(result).toEqual(jobs)
    expect(logs).toEqual([expect.stringMatching(new RegExp(`missed ${missed} times .* other times`))])
  })

  it("keeps its backlog when the schedule is run by hand", async () => {
    const byHand = Effect.all([bills.removeAll("waiting"), bills.retry("a")])
    const { logs, result } = await withBacklog(hour, () => byHand)
    expect([result.map(Math.floor), logs]).toEqual([[4, 1, 2, 3, 4], []])
  })

  it("ends with a bulk removal of its job and its schedule", async () => {
    const remove = Effect.andThen(bills.removeAll({ state: ["waiting", "delayed"] }), bills.remove("a"))
    const isEmpty = Effect.map(bills.counts, (counts) => expect(Object.values(counts).filter(Boolean)).toEqual([]))
    expect((await withBacklog(hour, () => Effect.andThen(remove, isEmpty))).result).toEqual([])
  })

  it("adds a long backlog in pages", async () => {
    const { result } = await play(
      Effect.gen(function* () {
        yield* bills.repeat("a", "1 second", null, { catchUp: "1 day", overlap: "allow" })
        yield* Effect.sleep("1 hour")
        yield* bills.process(() => Effect.void)
        return (yield* bills.list("waiting", { limit: 1_000 })).length
      })
    )
    expect(result).toBeGreaterThan(30)
    expect(result).toBeLessThan(300)
  })
})

it("a Cron that is stored without a zone continues in the zone that has computed its next time", () => {
  const schedule = { times: storedCron(Cron.parseUnsafe("0 9 * * *")), overlap: "skip" } as const
  const here = timeAfter(schedule, Date.parse("2031-01-06T00:00Z"))!
  expect(withZoneAt(schedule, here).stored).toMatchObject({ isZoneImplied: true, times: { zone: expect.any(String) } })
  const { stored, timed } = withZoneAt(schedule, here + 8 * hour)
  expect([stored, timeAfter(timed, here + 8 * hour)]).toEqual([schedule, here + 8 * hour + day])
})

it.each([
  { text: "30 * * * *", next: "2026-10-25T01:30Z" },
  { text: "30 2 * * *", next: "2026-10-26T01:30Z" }
])("the hour that autumn repeats has jobs only if each hour has: $text", ({ next, text }) => {
  const schedule = { times: storedCron(Cron.parseUnsafe(text, "Europe/Berlin")), overlap: "skip" } as const
  expect(timeAfter(schedule, Date.parse("2026-10-25T00:30Z"))).toBe(Date.parse(next))
})
