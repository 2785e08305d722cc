/**
 * Called by `.ci/run [--all] [STEP...]` in an installed clone. A step is `check`, `slow`, or a vitest project. The default
 * is `check quick slow`. The last line is `N passed, N failed`. The exit code is 0 only if nothing failed.
 *
 * It makes a short run (`tests/shortRun.ts`), and stops at the first step that fails. `--all` runs every test with a new
 * seed, measures the coverage of the quick ones, and goes on after failures.
 */
import { randomInt } from "node:crypto"
import { mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { parseArgs } from "node:util"
import { checkRun, count, describeFailures, type Report, slowestFiles, type TestRun } from "./ciCount.ts"
import { root } from "./files.ts"
import { runProgram } from "./programs.ts"

/** One fault can make hundreds of tests wait for their time limit. So a short run ends after so many failed tests. */
const maxFailures = 3

const { positionals, values } = parseArgs({ allowPositionals: true, options: { all: { type: "boolean" } } })
const isAll = values.all === true
const steps = positionals.length > 0 ? positionals : ["check", "quick", "slow"]
const seed = process.env["WEFT_SEED"] ?? String(randomInt(2 ** 30))
const env = { ...process.env, ...(isAll ? { WEFT_SEED: seed } : { WEFT_SHORT_RUN: "1" }) }

const npm = (step: string, args: ReadonlyArray<string>): number => {
  const started = performance.now()
  const { status } = runProgram("npm", args, { env, stdio: "inherit" })
  console.log(`── ${step}: exit ${status}, ${((performance.now() - started) / 1000).toFixed(0)} s`)
  return status ?? 1
}

const read = (path: string): Report | undefined => {
  try {
    return JSON.parse(readFileSync(path, "utf8")) as Report
  } catch {
    return undefined
  }
}

/** Slow tests print each file that has ended, so that a log shows how far a run has come. */
const commandOf = (step: string): ReadonlyArray<string> => {
  if (step === "quick") return ["run", isAll ? "coverage" : "test", "--", "--reporter=minimal"]
  if (step === "slow") return ["run", "test:slow", "--", "--reporter=default"]
  return ["exec", "--", "vitest", "run", `--project=${step}`, "--reporter=default"]
}

const test = (step: string): TestRun => {
  const folder = mkdtempSync(join(tmpdir(), "weft-ci-"))
  const output = join(folder, "vitest.json")
  const bail = isAll ? [] : [`--bail=${maxFailures}`]
  const exit = npm(step, [...commandOf(step), ...bail, "--reporter=json", `--outputFile.json=${output}`])
  const report = read(output)
  rmSync(folder, { recursive: true, force: true })
  return { exit, report }
}

const seedLines = isAll ? [`The seed of this run: WEFT_SEED=${seed}`] : []
for (const line of seedLines) console.log(line)
const runs: Array<TestRun> = []
const failures: Array<string> = []
for (const step of steps) {
  const run = step === "check" ? checkRun(npm(step, ["run", "check"])) : test(step)
  runs.push(run)
  failures.push(...describeFailures(step, run))
  if (failures.length > 0 && !isAll) break
}
for (const text of [...slowestFiles(runs), ...failures, ...seedLines]) console.log(text.replaceAll(join(root, "/"), ""))
const { failed, passed } = count(runs)
console.log(`${passed} passed, ${failed} failed`)
process.exitCode = failed === 0 ? 0 : 1
