/** Ends a run of whole projects with the suites that it skipped or left out, and the commands that run them. */
import { relative } from "node:path"
import type { Reporter, TestModule, Vitest } from "vitest/node"
import { slowProjects } from "./slowFiles.ts"

declare module "vitest" {
  interface TaskMeta {
    /** What this machine lacks to run the suite. `describeUnless` sets it. */
    lacking?: string
  }
}

export interface Skipped {
  readonly file: string
  readonly suite: string
  readonly lacking: string
}

/** The lines about what did not run. There are none if everything ran. */
export const notRun = (projectsRun: ReadonlyArray<string>, skipped: ReadonlyArray<Skipped>): ReadonlyArray<string> => {
  const lines: Array<string> = []
  for (const lacking of new Set(skipped.map((suite) => suite.lacking))) {
    const suites = skipped.filter((suite) => suite.lacking === lacking)
    lines.push(`Skipped, because ${lacking}:`)
    for (const { file, suite } of suites) lines.push(`  npx vitest run ${file}   # ${suite}`)
  }
  const leftOut = slowProjects.filter((name) => !projectsRun.includes(name))
  if (projectsRun.includes("quick") && leftOut.length > 0)
    lines.push(`\`npm run test:slow\` runs the other projects: ${leftOut.join(", ")}`)
  return lines
}

export class NotRunReporter implements Reporter {
  private vitest: Vitest | undefined

  onInit(vitest: Vitest): void {
    this.vitest = vitest
  }

  onTestRunEnd(modules: ReadonlyArray<TestModule>): void {
    const { config, logger, projects } = this.vitest!
    const skipped = modules.flatMap(({ children, moduleId }) =>
      Array.from(children.allSuites()).flatMap((suite) => {
        const { lacking } = suite.meta()
        // A suite inherits the meta data of its parent.
        const isOutermost = suite.parent.meta().lacking === undefined
        return lacking !== undefined && isOutermost
          ? [{ file: relative(config.root, moduleId), suite: suite.fullName, lacking }]
          : []
      })
    )
    const names = projects.map(({ name }) => name)
    for (const line of notRun(names, skipped)) logger.log(line)
  }
}
