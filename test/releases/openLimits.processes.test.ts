/** A release without limits on open executions runs none that waits for its key, and leaves no key blocked. */
import { execFile, spawn } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { promisify } from "node:util"
import { expect, it, type TestContext } from "vitest"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { weft } from "./AppProcess.ts"
import { commandOf, current, type Release, releases, under, withoutHistory } from "./Release.ts"
import { siteOf } from "./scenarios.ts"

const program = join(import.meta.dirname, "openLimitsWorker.ts")

/** The last release without such limits. */
const earlier = releases[4]!

const storeOf = (test: TestContext) => {
  const site = siteOf(test)
  const store = `${site.prefix}main`
  /** The executions that have begun, in any process. */
  const begun: Array<string> = []
  const open = (release: Release) => {
    const child = spawn(process.execPath, [program, store], { ...under(release), stdio: ["pipe", "pipe", "inherit"] })
    const [lines, closed] = [createInterface({ input: child.stdout }), once(child, "close")]
    lines.on("line", (line) => (line === "done" ? lines.emit("done") : begun.push(line.replace("begins ", ""))))
    test.onTestFinished(async () => {
      child.kill("SIGKILL")
      await closed
    })
    return {
      does: async (...commands: Array<string>) => {
        for (const command of commands) {
          child.stdin.write(`${command}\n`)
          expect(await Promise.race([once(lines, "done"), closed.then(() => "exited")]), command).not.toBe("exited")
        }
      },
      stop: () => Promise.all([closed, child.stdin.end()])
    }
  }
  /** Returns what the new command line prints, whatever its exit code. */
  const printed = (...args: Array<string>): Promise<string> =>
    promisify(execFile)(process.execPath, [commandOf(current), ...args], under(current, { WEFT_STORE: store }))
      .catch((error) => error)
      .then(({ stdout }) => stdout)
  return { ...site, store, begun, open, printed }
}

describeUnless(withoutHistory(), "open limits beside an older release", () => {
  it("after a rollback, no waiting execution runs, and the next new worker frees the key", async (test) => {
    const { begun, folder, open, prefix, printed, store } = storeOf(test)
    const [fresh, old] = [open(current), open(earlier)]
    await fresh.does("start a", "start b", "start c", "start d")
    await old.does("work", "suspended a", "repeat d", "signal b", "stalled b", "interrupt c", "stalled c")
    await old.does("signal a", "success a")
    await old.stop()
    expect(begun).toEqual(["a"])
    expect(await printed("problems")).toMatch(/1 blocked key, such as "ada"[^]*has ended in an older release/)
    const file = join(folder, "export")
    await weft(current, ["export", "--output", file], { WEFT_STORE: store })
    await weft(earlier, ["import", file], { WEFT_STORE: `${prefix}copy` })
    await fresh.does("work", "success b", "interrupted c", "signal d", "success d")
    expect(begun).toEqual(["a", "b", "d"])
  })

  it("a new worker frees the key as soon as the older release ends an execution, and no place is left", async (test) => {
    const { begun, open, printed, store } = storeOf(test)
    const fresh = open(current)
    await fresh.does("work", "start a", "start b", "start c", "suspended a")
    for (const name of ["b", "a"])
      await weft(earlier, ["workflow", "interrupt", "Sync", name, "--force"], { WEFT_STORE: store })
    await fresh.does("signal c", "success c")
    const names = Array.from({ length: 12 }, (_, i) => `${i}`)
    await open(earlier).does("work")
    await fresh.does(...names.map((name) => `start ${name}`))
    for (const name of names.slice(1).toReversed()) await fresh.does(`signal ${name}`)
    await fresh.does("signal 0", "success 11")
    expect(begun).toEqual(["a", "c", ...names])
    await expect
      .poll(() => printed("export", "workflow/open"), { timeout: hangMillis })
      .toMatch(/^(?![^]*"ada")[^]*workflow\/open/)
  })
})
