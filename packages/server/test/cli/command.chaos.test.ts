import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { afterAll, expect, it } from "vitest"
import { differences, disorder, lockOf, stepKey, steps } from "../../src/chaos/ledger.ts"
import { runWeft } from "../support/runWeft.ts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-cli-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

it("weft chaos: old and new clients go on during each kind of fault", { timeout: 600_000 }, async () => {
  // Beside other tests, a failover may outlast the default lease.
  const { errors, printed } = await runWeft({})("chaos", "--faults=1", "--seed=1", "--lease=2 minutes", "--json")
  const { operations, stalls, wrong } = JSON.parse(printed)
  expect({ errors, wrong }).toEqual({ errors: "", wrong: [] })
  expect(stalls).toMatchObject(
    ["kill", "pause", "powerCut", "partition", "silence"].flatMap((fault) =>
      ["store", "typed"].map((client) => ({ fault, client, times: 1 }))
    )
  )
  // For each fault, two processes place an order by an old and by a new client of each kind.
  expect(operations).toBeGreaterThanOrEqual(5 * 2 * 4)
})

it("lost, doubled or invented results count as wrong", () => {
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

it("a journal that lacks an entry, has one twice, or has another order is wrong", () => {
  expect(disorder({ written: [0, 1, 2], heard: [0, 1, 2] })).toEqual([])
  for (const heard of [
    [0, 1],
    [0, 2],
    [0, 1, 1, 2],
    [0, 2, 1]
  ])
    expect(disorder({ written: [0, 1, 2], heard })).toHaveLength(1)
})

it("weft chaos --disks starts a cluster, lets it fail, and checks its data", { timeout: 300_000 }, async () => {
  const report = path.join(directory, "chaos.html")
  const { errors, printed } = await runWeft({})(
    "chaos",
    "--disks",
    "--time",
    "1 millis",
    "--seed",
    "1",
    "--json",
    "--report",
    report
  )
  const { faults, operations, wrong } = JSON.parse(printed)
  expect({ errors, wrong }).toEqual({ errors: "", wrong: [] })
  expect(operations).toBeGreaterThan(0)
  expect(fs.readFileSync(report, "utf8")).toContain(`<td>${Object.keys(faults)[0]}</td>`)
})
