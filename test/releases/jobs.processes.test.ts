/** The jobs that a release has stored keep their idempotency keys, and its schedules keep their times. */
import { execFile } from "node:child_process"
import { join } from "node:path"
import { promisify } from "node:util"
import { expect, it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { current, latest, type Release, releases, under, withoutHistory } from "./Release.ts"
import { siteOf } from "./scenarios.ts"

const program = join(import.meta.dirname, "jobsWorker.ts")

/** The last release with one key for all values of a job, and with no stored zone for a Cron. */
const earlier = releases[1]!

const run = async (release: Release, args: ReadonlyArray<string>, zone = "UTC"): Promise<string> =>
  JSON.parse((await promisify(execFile)(process.execPath, [program, ...args], under(release, { TZ: zone }))).stdout)

describeUnless(withoutHistory(), "jobs of two releases", () => {
  it("a value keeps its key, and the next value gets another", async (test) => {
    const store = `${siteOf(test).prefix}main`
    await run(earlier, ["replace", store, "100"])
    expect([await run(earlier, ["fail", store]), await run(current, ["fail", store])]).toEqual([
      "prices:tea",
      "prices:tea"
    ])
    await run(current, ["replace", store, "200"])
    const key = await run(current, ["fail", store])
    expect(key).not.toBe("prices:tea")
    expect(await run(latest, ["fail", store])).toBe(key)
  })

  it("a plain id that the latest release has completed keeps its key, until its value changes", async (test) => {
    const store = `${siteOf(test).prefix}main`
    const send = async (adder: Release, price: number, ...attempts: ReadonlyArray<Release>) => {
      await run(adder, ["add", store, `${price}`])
      const keys = new Set<string>()
      for (const [i, each] of attempts.entries())
        keys.add(await run(each, [i < attempts.length - 1 ? "fail" : "succeed", store]))
      return [...keys]
    }
    expect(await send(latest, 100, latest)).toEqual(["prices:tea"])
    expect(await send(current, 100, current, latest)).toEqual(["prices:tea"])
    const changed = await send(current, 200, latest, current, latest)
    expect(changed).toEqual([expect.stringMatching(/^v\..*:prices:tea$/)])
    expect(await send(current, 200, current)).toEqual(changed)
  })

  it("a worker leaves a job with a new field of the latest release, unless that has its default", async (test) => {
    const store = `${siteOf(test).prefix}main`
    await run(latest, ["refund", store])
    expect(await run(current, ["refunded", store])).toEqual(["whole", "0"])
  })

  it("a stored Cron without a zone keeps its time, in whichever zone the new code starts", async (test) => {
    const repeat = ["repeat", `${siteOf(test).prefix}main`]
    const first = await run(earlier, repeat, "Asia/Tokyo")
    expect(first).toBe("2131-01-07T00:00:00.000Z")
    for (const zone of ["UTC", "Asia/Tokyo", "America/Los_Angeles"])
      expect(await run(current, repeat, zone)).toBe(first)
  })

  it("the latest release and the new code work off each other's backlog of a schedule", async (test) => {
    const store = `${siteOf(test).prefix}main`
    const bill = (release: Release) => run(release, ["bill", store, "4.5"])
    await run(latest, ["catchUp", store, "0.5"])
    await run(current, ["postpone", store, "4.4"])
    expect([await bill(latest), await bill(latest), await bill(current), await bill(latest)]).toEqual([1, 2, 3, 4])
  })

  it("a backlog that 8045a955e has passed after a rollback gives no time a second job", async (test) => {
    const store = `${siteOf(test).prefix}main`
    const bill = (release: Release, hour: number) => run(release, ["bill", store, `${hour}`])
    await run(latest, ["catchUp", store, "0.5"])
    await run(latest, ["postpone", store, "2.5"])
    expect([await bill(earlier, 2.6), await bill(earlier, 3.5), await bill(current, 4.5)]).toEqual([1, 3, 4])
  })
})
