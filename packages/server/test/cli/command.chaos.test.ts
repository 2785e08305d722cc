import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { afterAll, expect, it } from "vitest"
import { runWeft } from "../support/runWeft.ts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-cli-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

it("weft chaos starts a cluster, lets it fail, and checks its data", { timeout: 300_000 }, async () => {
  const report = path.join(directory, "chaos.html")
  const { errors, printed } = await runWeft({})(
    "chaos",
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
  expect(fs.readFileSync(report, "utf8")).toContain(`Faults: ${Object.keys(faults)[0]}`)
})
