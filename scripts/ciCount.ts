/** Counts the results of a CI run, from vitest's JSON report and the exit codes. Pure. */

export interface Report {
  readonly numPassedTests: number
  readonly numFailedTests: number
  readonly testResults: ReadonlyArray<{
    readonly name: string
    readonly status: string
    /** Why the file could not be loaded. */
    readonly message?: string
    readonly assertionResults: ReadonlyArray<{
      readonly status: string
      readonly fullName: string
      readonly failureMessages?: ReadonlyArray<string> | null
    }>
  }>
}

/** Files that could not be loaded. They have no failed test, but count as failures. */
const brokenFiles = (report: Report): number =>
  report.testResults.filter(
    (file) => file.status === "failed" && !file.assertionResults.some((test) => test.status === "failed")
  ).length

/** One run of vitest. It has no `report` if it crashed. */
export interface TestRun {
  readonly exit: number
  readonly report: Report | undefined
}

/** A crash is a failure. So is an exit code that no failed test explains, for example after an unhandled rejection. */
const failuresOf = ({ exit, report }: TestRun): number =>
  report === undefined ? 1 : Math.max(report.numFailedTests + brokenFiles(report), exit === 0 ? 0 : 1)

/** Number of passed and failed tests. `npm run check` counts as one test. */
export const count = (
  checkExit: number,
  runs: ReadonlyArray<TestRun>
): { readonly passed: number; readonly failed: number } => ({
  passed: runs.reduce((sum, { report }) => sum + (report?.numPassedTests ?? 0), checkExit === 0 ? 1 : 0),
  failed: runs.reduce((sum, run) => sum + failuresOf(run), checkExit === 0 ? 0 : 1)
})

const maxReasonLines = 4

const withReason = (what: string, reason = ""): string =>
  [`FAILED ${what}`, ...reason.split("\n", maxReasonLines).map((line) => `    ${line.slice(0, 300)}`)].join("\n")

/** Names what has failed in a run of `script`. A log is often cut to its end, so CI repeats this there. */
export const describeFailures = (script: string, { exit, report }: TestRun): ReadonlyArray<string> => {
  const named = (report?.testResults ?? []).flatMap(({ assertionResults, message, name, status }) => {
    const failed = assertionResults.filter((test) => test.status === "failed")
    if (failed.length === 0) return status === "failed" ? [withReason(name, message)] : []
    return failed.map(({ failureMessages, fullName }) => withReason(`${name} > ${fullName}`, failureMessages?.[0]))
  })
  return named.length === 0 && (exit !== 0 || report === undefined)
    ? [`FAILED npm run ${script}, outside its tests: look for "Unhandled" in its output`]
    : named
}
