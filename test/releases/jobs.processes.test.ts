/** Workers of 8045a955e and of the new code agree on the idempotency keys of jobs, and the times of schedules. */
import { execFile, spawn } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"
import { promisify } from "node:util"
import { expect, it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { weft } from "./AppProcess.ts"
import { current, type Release, releases, under, withoutHistory } from "./Release.ts"
import { siteOf } from "./scenarios.ts"

const program = join(import.meta.dirname, "jobsWorker.ts")

/** The last release with one key for all values of a job, and with no stored zone for a Cron. */
const earlier = releases[1]!

const run = async (release: Release, args: ReadonlyArray<string>, zone = "UTC"): Promise<string> =>
  JSON.parse((await promisify(execFile)(process.execPath, [program, ...args], under(release, { TZ: zone }))).stdout)

describeUnless(withoutHistory(), "jobs of two releases", () => {
  it("a value keeps its key, whichever release runs an attempt, on the store or as a client", async (test) => {
    const store = `${siteOf(test).prefix}main`
    const server = spawn(process.execPath, [program, "serve", store], under(current))
    const url: string = JSON.parse(String(await once(server.stdout, "data")))
    try {
      await run(earlier, ["replace", store, "100"])
      expect([await run(current, ["fail", store]), await run(earlier, ["fail", url])]).toEqual([
        "prices:tea",
        "prices:tea"
      ])
      await run(earlier, ["replace", url, "200"])
      const key = await run(earlier, ["fail", store])
      expect(key).not.toBe("prices:tea")
      expect(await run(current, ["fail", store])).toBe(key)
      await run(earlier, ["revive", store])
      expect([await run(earlier, ["fail", url]), await run(current, ["fail", url])]).toEqual([key, key])
    } finally {
      server.kill("SIGKILL")
      await once(server, "close")
    }
  })

  it("a stored Cron without a zone keeps its time, in whichever zone the new code starts", async (test) => {
    const repeat = ["repeat", `${siteOf(test).prefix}main`]
    const first = await run(earlier, repeat, "Asia/Tokyo")
    expect(first).toBe("2131-01-07T00:00:00.000Z")
    for (const zone of ["UTC", "Asia/Tokyo", "America/Los_Angeles"])
      expect(await run(current, repeat, zone)).toBe(first)
    expect(await run(earlier, repeat, "Asia/Tokyo")).toBe(first)
  })

  it("a worker that can't catch up neither stops a schedule that does, nor gives a time two jobs", async (test) => {
    const store = `${siteOf(test).prefix}main`
    const bill = (release: Release, hour: number) => run(release, ["bill", store, `${hour}`])
    await run(current, ["catchUp", store, "0.5"])
    // The earlier worker ends each postponed job, without waking the schedule.
    await run(current, ["postpone", store, "2.5"])
    expect([await bill(earlier, 2.6), await bill(current, 3.5)]).toEqual([1, 2])
    await run(current, ["postpone", store, "5.5"])
    // It also adds the job of hour 6, which passes over the hours 4 and 5.
    expect([await bill(earlier, 5.6), await bill(earlier, 6.5), await bill(current, 7.5)]).toEqual([3, 6, 7])
  })

  it("8045a955e imports a Cron without a zone, which keeps its time", async (test) => {
    const { folder, prefix } = siteOf(test)
    const [main, copy, file] = [`${prefix}main`, `${prefix}copy`, join(folder, "export")]
    const first = await run(current, ["repeat", main], "Asia/Tokyo")
    await weft(current, ["export", "bills", "--output", file], { WEFT_STORE: main })
    await weft(earlier, ["import", file], { WEFT_STORE: copy })
    expect(await run(current, ["repeat", copy], "UTC")).toBe(first)
  })
})
