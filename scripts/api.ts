/**
 * `npm run check -- api` builds the packages, and compares their declarations with API Extractor's reports in `api/`,
 * so that each change of a signature shows in a review. `npm run api` updates the reports. Both fail if neither the
 * guide nor a README names a public module, if there are too many names, or if a report shows private code. The check
 * `publish` includes this one.
 */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { extractReports } from "./api/extract.ts"
import { publicModules } from "./api/modules.ts"
import { isNamed, namesOf, privateModulesOf, readReport, reportPath } from "./api/report.ts"
import { build } from "./build.ts"
import { root, sources } from "./files.ts"

/** The most public names of all packages together. Each is a promise, and one more thing to learn. */
const maxNames = 701

const guidePages = (): ReadonlyArray<string> =>
  sources().flatMap(({ path, text }) =>
    /^(docs\/(guide|operations)\/.*|(packages\/\w+\/)?README)\.md$/.test(path) ? text : []
  )

/** tsc orders the members of an inferred union differently from run to run, so reports are compared as sorted lines. */
const sortLines = (report: string): string => report.split("\n").sort().join("\n")

/** Each of these private types names most of the engine, or of the workflows. */
const privateTypes = ["TxView", "WorkflowRun"]

const leaksOf = (home: string, report: string): ReadonlyArray<string> => {
  const paths = publicModules().flatMap((module) => (module.home === home ? module.path : []))
  const has = `dist/${reportPath(home)} has the private`
  return [
    ...privateModulesOf(report, paths).map(
      (module) => `${has} module ${module}. Where a public signature uses its types, import them by name.`
    ),
    ...privateTypes
      .filter((type) => new RegExp(`\\b${type}\\b`).test(report))
      .map((type) => `${has} type ${type}. Find the public signature that leads to it, and hide that member.`)
  ]
}

/** Checks the built packages, prints their problems, and returns whether there are none. */
export const checkApi = ({ write = false } = {}): boolean => {
  const reports = extractReports()
  const problems: Array<string> = []
  for (const [home, report] of reports) {
    const path = reportPath(home)
    if (write) writeFileSync(join(root, path), report)
    else if (sortLines(report) !== sortLines(readReport(home)))
      problems.push(`${path} differs from dist/${path}. If you mean this change, run npm run api.`)
    problems.push(...leaksOf(home, report))
  }

  const guide = guidePages()
  let count = 0
  for (const { home, isMain, path } of publicModules()) {
    const names = namesOf(path, reports.get(home)!)
    count += names.length
    if (!isMain && !guide.some((text) => isNamed(path, names, text)))
      problems.push(`Neither the guide nor a README names ${path}. Say there what it is for, or hide it.`)
  }
  if (count > maxNames)
    problems.push(`There are more than ${maxNames} public names (maxNames). Use an option instead, or remove a name.`)

  console.log([...problems, `${count} public names of at most ${maxNames}`].join("\n"))
  return problems.length === 0
}

if (import.meta.main) {
  const ok = (await build({ checksTypes: false })) && checkApi({ write: process.argv.includes("--write") })
  process.exitCode = ok ? 0 : 1
}
