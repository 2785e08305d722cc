/** Counts the results of a CI run, from vitest's JSON report and the exit codes. Pure. */

export interface Report {
  readonly numPassedTests: number
  readonly numFailedTests: number
  readonly testResults: ReadonlyArray<{
    readonly name: string
    readonly status: string
    /** When its first test began and its last one ended, in milliseconds since 1970. */
    readonly startTime?: number
    readonly endTime?: number
    /** Why the file could not be loaded. */
    readonly message?: string
    readonly assertionResults: ReadonlyArray<{
      readonly status: string
      readonly fullName: string
      readonly failureMessages?: ReadonlyArray<string> | null
    }>
  }>
}

/** The files that have run. If vitest stops early, it reports each other one as failed, without tests or a message. */
const filesOf = (report: Report | undefined): Report["testResults"] =>
  (report?.testResults ?? []).filter(({ assertionResults, message }) => assertionResults.length > 0 || message !== "")

/** Files that could not be loaded. They have no failed test, but count as failures. */
const brokenFiles = (report: Report): number =>
  filesOf(report).filter(
    (file) => file.status === "failed" && !file.assertionResults.some((test) => test.status === "failed")
  ).length

/** One run of vitest. It has no `report` if it crashed. */
export interface TestRun {
  readonly exit: number
  readonly report: Report | undefined
}

/** A command without a report counts as one test. */
export const checkRun = (exit: number, name = "npm run check"): TestRun => {
  const testResults = [{ name, status: exit === 0 ? "passed" : "failed", assertionResults: [] }]
  return { exit, report: { numPassedTests: exit === 0 ? 1 : 0, numFailedTests: 0, testResults } }
}

/** A crash is a failure. So is an exit code that no failed test explains, for example after an unhandled rejection. */
const failuresOf = ({ exit, report }: TestRun): number =>
  report === undefined ? 1 : Math.max(report.numFailedTests + brokenFiles(report), exit === 0 ? 0 : 1)

/** Number of passed and failed tests. */
export const count = (runs: ReadonlyArray<TestRun>): { readonly passed: number; readonly failed: number } => ({
  passed: runs.reduce((sum, { report }) => sum + (report?.numPassedTests ?? 0), 0),
  failed: runs.reduce((sum, run) => sum + failuresOf(run), 0)
})

const maxSlowestFiles = 20

/** The lines about the files whose tests have taken longest. */
export const slowestFiles = (runs: ReadonlyArray<TestRun>): ReadonlyArray<string> => {
  const lines = runs
    .flatMap(({ report }) => filesOf(report))
    .map(({ endTime = 0, name, startTime = 0 }) => ({ name, seconds: (endTime - startTime) / 1000 }))
    .filter(({ seconds }) => seconds > 0)
    .toSorted((a, b) => b.seconds - a.seconds)
    .slice(0, maxSlowestFiles)
    .map(({ name, seconds }) => `${seconds.toFixed(1).padStart(7)} s  ${name}`)
  return lines.length === 0 ? [] : ["The slowest files:", ...lines]
}

const maxReasonLines = 4

export const withReason = (what: string, reason = ""): string =>
  [`FAILED ${what}`, ...reason.split("\n", maxReasonLines).map((line) => `    ${line.slice(0, 300)}`)].join("\n")

/** Names what has failed in a step. A log is often cut to its end, so CI repeats this there. */
export const describeFailures = (step: string, { exit, report }: TestRun): ReadonlyArray<string> => {
  const named = filesOf(report).flatMap(({ assertionResults, message, name, status }) => {
    const failed = assertionResults.filter((test) => test.status === "failed")
    if (failed.length === 0) return status === "failed" ? [withReason(name, message)] : []
    return failed.map(({ failureMessages, fullName }) => withReason(`${name} > ${fullName}`, failureMessages?.[0]))
  })
  return named.length === 0 && (exit !== 0 || report === undefined)
    ? [`FAILED ${step}, outside its tests: look for "Unhandled" in its output`]
    : named
}
