/** `endSessions` also ends the sessions of a release that has no index of them, and that runs beside the new code. */
import { execFile } from "node:child_process"
import { join } from "node:path"
import { promisify } from "node:util"
import { expect, it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { current, type Release, releases, under, withoutHistory } from "./Release.ts"
import { siteOf } from "./scenarios.ts"

const program = join(import.meta.dirname, "sessionsWorker.ts")

/** The last release without `endSessions`. */
const earlier = releases[2]!

describeUnless(withoutHistory(), "sessions of two releases", () => {
  it("are valid in both until they are ended, and then in neither", async (test) => {
    const store = `${siteOf(test).prefix}main`
    const run = async (release: Release, command: string, ...args: Array<string>): Promise<Array<string>> =>
      JSON.parse(
        (await promisify(execFile)(process.execPath, [program, command, store, ...args], under(release))).stdout
      )
    const cookies = await run(earlier, "logIn", "ada", "bob")
    cookies.push(...(await run(current, "logIn", "ada")), ...(await run(earlier, "logIn", "ada")))
    expect(await run(current, "userOf", ...cookies)).toEqual(["ada", "bob", "ada", "ada"])
    expect(await run(earlier, "userOf", ...cookies)).toEqual(["ada", "bob", "ada", "ada"])
    await run(current, "end", "ada")
    cookies.push(...(await run(earlier, "logIn", "ada")))
    expect(await run(earlier, "userOf", ...cookies)).toEqual([null, "bob", null, null, "ada"])
    expect(await run(current, "userOf", ...cookies)).toEqual([null, "bob", null, null, "ada"])
    await run(current, "end", "ada")
    expect(await run(earlier, "userOf", ...cookies)).toEqual([null, "bob", null, null, null])
  })
})
