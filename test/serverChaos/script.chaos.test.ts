/**
 * Briefly runs the scenarios `servers` and `raft` of `npm run chaos`, and tests that the checks of `servers`
 * (`ledger.ts`) detect wrong results.
 */
import { execFile } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { promisify } from "node:util"
import { afterAll, expect, it } from "vitest"
import { differences, disorder, lockOf, stepKey, steps } from "./ledger.ts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-chaos-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

const script = path.join(import.meta.dirname, "../../scripts/chaos.ts")

/** Returns the report. Rejects, with all that the script has printed, if its exit code is not 0. */
const chaos = async (...args: ReadonlyArray<string>) => {
  const { stdout } = await promisify(execFile)(process.execPath, [script, ...args, "--json"]).catch((error) => {
    throw new Error(`${error.message}${error.stdout}`)
  })
  return JSON.parse(stdout)
}

it(
  "servers: clients opened before or during a fault keep working, for each kind of fault",
  { timeout: 600_000 },
  async () => {
    // While other tests load the machine, a failover may outlast the default lease.
    const { operations, stalls, wrong } = await chaos("servers", "--faults=1", "--lease=120000")
    expect(wrong).toEqual([])
    expect(stalls).toMatchObject(
      ["kill", "pause", "powerCut", "partition", "silence"].flatMap((fault) =>
        ["store", "typed"].map((client) => ({ fault, client, times: 1 }))
      )
    )
    // For each fault, two processes place an order by an old and by a new client of each kind.
    expect(operations).toBeGreaterThanOrEqual(5 * 2 * 4)
  }
)

it("`differences` reports lost, duplicated and invented results", () => {
  const order = { id: "1", from: "a", to: "b", amount: 5 }
  const right = {
    terms: 1,
    [lockOf(order)]: 1,
    a: -5,
    b: 5,
    ...Object.fromEntries(steps.map((step) => [stepKey(step, "1"), 1]))
  }
  const wrongWith = (counts: Record<string, number>) => differences([order], Object.entries({ ...right, ...counts }))
  expect(wrongWith({})).toEqual([])
  for (const counts of [{ "job of order 1": 0 }, { "tuple of order 1": 2 }, { "transfer of order 2": 1 }, { terms: 2 }])
    expect(wrongWith(counts)).toHaveLength(1)
})

it("`disorder` reports a missing, duplicated or reordered entry", () => {
  expect(disorder({ written: [0, 1, 2], heard: [0, 1, 2] })).toEqual([])
  for (const heard of [
    [0, 1],
    [0, 2],
    [0, 1, 1, 2],
    [0, 2, 1]
  ])
    expect(disorder({ written: [0, 1, 2], heard })).toHaveLength(1)
})

it("raft: starts a cluster, lets it fail, and checks its data", { timeout: 300_000 }, async () => {
  const report = path.join(directory, "chaos.html")
  const { faults, operations, wrong } = await chaos("raft", "--minutes=0.0001", "--report", report)
  expect(wrong).toEqual([])
  expect(operations).toBeGreaterThan(0)
  expect(fs.readFileSync(report, "utf8")).toContain(`<td>${Object.keys(faults)[0]}</td>`)
})
