/**
 * Tests the CI script: the summary that it prints (counts, failures, slowest files, skipped suites), and that its steps
 * cover all test files.
 */
import { readFileSync } from "node:fs"
import { join, matchesGlob } from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { checkRun, count, describeFailures, type Report, slowestFiles, type TestRun } from "../../scripts/ciCount.ts"
import { root } from "../../scripts/files.ts"
import { notRun } from "../../scripts/tests/notRun.ts"
import { durations, scaledTo } from "../../scripts/tests/durations.ts"
import {
  cheap,
  leftToAll,
  longer,
  maxCheapSeconds,
  projects,
  projectsOfCi,
  shorter
} from "../../scripts/tests/projects.ts"
import { slowFiles, slowProjects } from "../../scripts/tests/slowFiles.ts"

const report = (more: Partial<Report> = {}): Report => ({
  numPassedTests: 5,
  numFailedTests: 0,
  testResults: [],
  ...more
})
const unloadable = { name: "a.test.ts", status: "failed", message: "no such module", assertionResults: [] }
const notReached = { name: "c.test.ts", status: "failed", message: "", assertionResults: [] }
const withFailure = {
  name: "b.test.ts",
  status: "failed",
  assertionResults: [
    { status: "passed", fullName: "subtracts" },
    { status: "failed", fullName: "adds", failureMessages: ["expected 3"] }
  ]
}

const passingRun = { exit: 0, report: report() }

describe("a CI run counts passes and failures correctly if", () => {
  const rows: ReadonlyArray<readonly [string, number, TestRun, string]> = [
    ["all is well", 0, passingRun, "11 passed, 0 failed"],
    ["a check failed", 1, passingRun, "10 passed, 1 failed"],
    [
      "tests failed",
      0,
      { exit: 1, report: report({ numFailedTests: 2, testResults: [withFailure, notReached] }) },
      "11 passed, 2 failed"
    ],
    [
      "a file could not be loaded",
      0,
      { exit: 1, report: report({ testResults: [unloadable] }) },
      "11 passed, 1 failed"
    ],
    ["something failed outside the tests", 0, { exit: 1, report: report() }, "11 passed, 1 failed"],
    ["vitest died", 1, { exit: 1, report: undefined }, "5 passed, 2 failed"],
    ["vitest exited with 0 but wrote no report", 0, { exit: 0, report: undefined }, "6 passed, 1 failed"]
  ]
  for (const [name, checkExit, run, want] of rows) {
    it(name, () => {
      const { failed, passed } = count([checkRun(checkExit), passingRun, run])
      assert.strictEqual(`${passed} passed, ${failed} failed`, want)
    })
  }
})

it("the summary of a CI run names what has failed, and why", () => {
  const run = { exit: 1, report: report({ testResults: [unloadable, withFailure, notReached] }) }
  const named = ["FAILED a.test.ts\n    no such module", "FAILED b.test.ts > adds\n    expected 3"]
  assert.deepStrictEqual([describeFailures("test", run), describeFailures("test", passingRun)], [named, []])
  assert.include(describeFailures("test", { exit: 1, report: report() })[0], "FAILED test, outside its tests")
})

it("the summary of a CI run names the 20 slowest files of all steps", () => {
  const runs = Array.from({ length: 30 }, (_, i) => ({
    exit: 0,
    report: report({ testResults: [{ ...withFailure, name: `${i}.test.ts`, startTime: 500, endTime: 1000 * i }] })
  }))
  const [, ...lines] = slowestFiles(runs)
  assert.deepStrictEqual([lines[0], lines.at(-1)], ["   28.5 s  29.test.ts", "    9.5 s  10.test.ts"])
})

it("GitHub has a job for each test project, both per change and nightly", () => {
  const workflow = readFileSync(join(root, ".github/workflows/ci.yaml"), "utf8")
  for (const names of [projectsOfCi, projects.map(({ name }) => name)])
    assert.include(workflow, JSON.stringify(["check", ...names]))
})

it("the early steps of CI run each cheap file once, whatever its project", () => {
  const cheapFiles = slowFiles().filter((file) => (durations[file] ?? 0) <= maxCheapSeconds)
  assert.sameMembers([...shorter.include, ...cheap.include], cheapFiles)
})

it("each file of CI's slow projects is in exactly one step, or runs only with --all", () => {
  const patterns = projects.filter(({ name }) => name !== "quick" && projectsOfCi.includes(name))
  const files = slowFiles().filter((file) => patterns.some(({ include }) => include.some((p) => matchesGlob(file, p))))
  assert.sameMembers([...shorter.include, ...longer.include, ...leftToAll], files)
})

it("durations are recorded as if the machine of the earlier ones had measured them", () => {
  const recorded = { a: 20, b: 40, slower: 10, faster: 100, tiny: 1, tinier: 1, tiniest: 1 }
  const measured = { slower: 30, faster: 5, a: 10, b: 20, added: 6, tiny: 1, tinier: 1, tiniest: 1 }
  assert.include(scaledTo(recorded, measured), { a: 20, b: 40, slower: 60, faster: 10, added: 12 })
  assert.deepStrictEqual(scaledTo({ a: 10 }, { a: 40, added: 1 }), { a: 10, added: 1 })
  assert.deepStrictEqual(scaledTo({}, { added: 6 }), { added: 6 })
})

describe("the summary of a test run", () => {
  const all = projects.map(({ name }) => name)

  it("says nothing if everything ran", () => assert.deepStrictEqual(notRun(all, []), []))

  it("names each project that `npm test` leaves out, and their command", () => {
    const text = notRun(["quick"], []).join("\n")
    for (const name of [...slowProjects, "npm run test:slow"]) assert.include(text, name)
  })

  it("names a skipped suite, what it lacks, and its command", () =>
    assert.deepStrictEqual(notRun(all, [{ file: "a.test.ts", suite: "on Redis", lacking: "there is no Redis" }]), [
      "Skipped, because there is no Redis:",
      "  npx vitest run a.test.ts   # on Redis"
    ]))
})
