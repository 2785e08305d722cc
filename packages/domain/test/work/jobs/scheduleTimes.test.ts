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
