import type { Reporter, TestCase, TestModule } from "vitest/node"
import { withReason } from "../ciCount.ts"
import { pathOf } from "../files.ts"
import { addDurations, measuredPath } from "./durations.ts"

/** Prints each failure at once, so that you can mend it while the run goes on. Also notes how long the files take. */
// oxlint-disable-next-line import/no-default-export -- vitest loads a reporter by its default export
export default class ProgressReporter implements Reporter {
  onTestCaseResult(test: TestCase): void {
    const { errors, state } = test.result()
    if (state === "failed")
      console.log(withReason(`${pathOf(test.module.moduleId)} > ${test.fullName}`, errors[0]?.stack))
  }

  onTestModuleEnd(module: TestModule): void {
    const file = pathOf(module.moduleId)
    for (const suite of [module, ...module.children.allSuites()])
      for (const { message } of suite.errors()) console.log(withReason(file, message))
    // A file that has failed may have ended early, or have waited for its time limit.
    if (process.env["WEFT_MEASURE"] !== "1" || module.state() === "failed") return
    const { collectDuration, duration } = module.diagnostic()
    addDurations(measuredPath, { [file]: Math.ceil((collectDuration + duration) / 1000) })
  }
}
