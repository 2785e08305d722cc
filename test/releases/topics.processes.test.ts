/** A worker of 5880a7823, which knows no counts and no dead letters, takes turns with one of the new code. */
import { execFile, spawn } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"
import { promisify } from "node:util"
import { expect, it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { weft } from "./AppProcess.ts"
import { current, type Release, releases, under, withoutHistory } from "./Release.ts"
import { siteOf } from "./scenarios.ts"

const program = join(import.meta.dirname, "topicsWorker.ts")
const earlier = releases.find(({ name }) => name === "5880a7823")!

const run = async (release: Release, ...args: ReadonlyArray<string>): Promise<unknown> =>
  JSON.parse((await promisify(execFile)(process.execPath, [program, ...args], under(release))).stdout)

/** Leaves the dead letter x2, the retried letter x1, and a count for the next message, x3. */
const incident = async (store: string) => {
  await run(current, "publish", store, "x1", "x2", "x3", "a", "b", "c")
  expect(await run(current, "giveUp", store, "x3#1", "x")).toEqual(["x1#1", "x1#2", "x2#1", "x2#2", "x3#1"])
  await run(current, "retryOne", store)
}

describeUnless(withoutHistory(), "subscriptions of two releases", () => {
  it("on the store, the release handles the messages, and leaves the letters to the new code", async (test) => {
    const store = `${siteOf(test).prefix}main`
    await incident(store)
    expect(await run(earlier, "work", store, "a")).toEqual(["x3", "a"])
    expect(await run(current, "work", store, "c#1")).toEqual(["x1#1", "b#1", "c#1"])
    await run(earlier, "remove", store)
    await weft(current, ["topic", "list", "news", "mail", "--dead"], { WEFT_STORE: store })
    expect(await run(current, "dead", store)).toEqual(["x2"])
  })

  it("as a client of a new server, it handles retried letters, too", async (test) => {
    const store = `${siteOf(test).prefix}main`
    await incident(store)
    const server = spawn(process.execPath, [program, "serve", store], under(current))
    try {
      const url: string = JSON.parse(String(await once(server.stdout, "data")))
      expect(await run(earlier, "work", url, "b")).toEqual(["x1", "x3", "a", "b"])
      expect(await run(current, "work", url, "c#1")).toEqual(["c#1"])
    } finally {
      server.kill("SIGKILL")
      await once(server, "close")
    }
  })

  it("it refuses an export with letters, and its backup keeps them", async (test) => {
    const { folder, prefix } = siteOf(test)
    const [main, copy, file, backup] = [
      `${prefix}main`,
      `${prefix}copy`,
      join(folder, "export"),
      join(folder, "backup")
    ]
    await incident(main)
    await weft(current, ["export", "news", "--output", file], { WEFT_STORE: main })
    await expect(weft(earlier, ["import", file], { WEFT_STORE: `${prefix}other` })).rejects.toThrow(
      "not an export that this version can read"
    )
    await weft(earlier, ["backup", backup], { WEFT_STORE: main })
    await weft(current, ["restore", backup], { WEFT_STORE: copy })
    expect(await run(current, "dead", copy)).toEqual(["x2"])
    expect(await run(current, "work", copy, "a#1")).toEqual(["x1#1", "x3#2", "a#1"])
  })
})
