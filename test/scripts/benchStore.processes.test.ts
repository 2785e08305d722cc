/** Runs `npm run bench:store` for a moment. */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { afterAll, expect, it } from "vitest"
import { runWeft, withoutWait } from "../../packages/server/test/support/runWeft.ts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-bench-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

const store = `file:${path.join(directory, "desk.weft")}`
const script = path.join(import.meta.dirname, "../../scripts/benchStore.ts")

const bench = (...args: ReadonlyArray<string>) =>
  spawnSync(process.execPath, ["--no-warnings", script, "--store", store, ...args], { encoding: "utf8" })

it("measures a store, and leaves nothing in it", async () => {
  const { stderr, stdout } = bench("--time", "50 millis", "--clients", "2", "--json")
  expect(withoutWait(stderr)).toBe("")
  const rows = stdout
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line))
  expect(rows.map(({ operation }) => operation)).toEqual(["write", "read", "read and write"])
  for (const row of rows) {
    expect(row.perSecond).toBeGreaterThan(0)
    expect(row.longestMillis).toBeGreaterThanOrEqual(row.medianMillis)
  }
  expect(await runWeft({ WEFT_STORE: store })("range", "weft-bench")).toMatchObject({ printed: "", exitCode: 0 })
  expect(bench("--clients", "0").status).toBe(1)
})

it("rejects a URL that would make it a node of a Raft cluster", () => {
  const joining = "raft://?id=d&listen=127.0.0.1:0&join=127.0.0.1:1&openTimeout=0&leaderWaitTimeout=0"
  const { stderr } = spawnSync(process.execPath, [script, "--store", joining], { encoding: "utf8" })
  expect(stderr).toContain("A command can't be a node of a Raft cluster")
})
