/**
 * Called by `.ci/run` in an installed clone. Runs `npm run check`, `npm test` and `npm run test:slow`. The last line is
 * `N passed, N failed`. The exit code is 0 only if nothing failed.
 */
import { spawnSync } from "node:child_process"
import { mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { count, describeFailures, type Report, type TestRun } from "./ciCount.ts"
import { root } from "./files.ts"

const npm = (args: ReadonlyArray<string>): number => {
  const started = performance.now()
  const { status } = spawnSync("npm", args, { cwd: root, stdio: "inherit", shell: process.platform === "win32" })
  console.log(
    `── npm ${args.slice(0, 2).join(" ")}: exit ${status}, ${((performance.now() - started) / 1000).toFixed(0)} s`
  )
  return status ?? 1
}

const read = (path: string): Report | undefined => {
  try {
    return JSON.parse(readFileSync(path, "utf8")) as Report
  } catch {
    return undefined
  }
}

const test = (script: string): TestRun => {
  const folder = mkdtempSync(join(tmpdir(), "weft-ci-"))
  const output = join(folder, "vitest.json")
  const exit = npm(["run", script, "--", "--reporter=default", "--reporter=json", `--outputFile.json=${output}`])
  const report = read(output)
  rmSync(folder, { recursive: true, force: true })
  return { exit, report }
}

const checkExit = npm(["run", "check"])
const [quick, slow] = [test("test"), test("test:slow")]
if (checkExit !== 0) console.log("FAILED npm run check")
for (const text of [...describeFailures("test", quick), ...describeFailures("test:slow", slow)]) console.log(text)
const { failed, passed } = count(checkExit, [quick, slow])
console.log(`${passed} passed, ${failed} failed`)
process.exitCode = failed === 0 ? 0 : 1
