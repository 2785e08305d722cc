/**
 * `npm run check:api` compares the public names of the packages with the report in `api/`, so that each new name shows
 * in a review. `npm run api` renews the report. Both fail if neither the guide nor a README names a public module,
 * or if there are too many names. The entries `unstable` promise nothing, so the report leaves them out.
 */
import { readdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { differences, isNamed, modulesOf, reportOf } from "./api/report.ts"
import { root, sources } from "./files.ts"

/** The most public names of all packages together. Each is a promise, and one more thing to learn. */
const maxNames = 700

const files = sources()
const guide = files.flatMap(({ path, text }) =>
  /^(docs\/(guide|operations)\/.*|(packages\/\w+\/)?README)\.md$/.test(path) ? text : []
)
const problems: Array<string> = []
const totals = { entries: 0, names: 0 }

for (const name of readdirSync(join(root, "packages"))) {
  const path = `api/${name}.txt`
  const modules = modulesOf(join(root, "packages", name))
  const report = reportOf(modules)
  if (process.argv.includes("--write")) writeFileSync(join(root, path), report)
  else {
    const changed = differences(files.find((file) => file.path === path)?.text ?? "", report)
    if (changed.length > 0)
      problems.push(`${path} is out of date. If you mean this change, run npm run api.`, ...changed)
  }
  for (const module of modules) {
    totals.entries++
    totals.names += module.names.size
    if (!module.isMain && !guide.some((text) => isNamed(module, text))) {
      problems.push(`Neither the guide nor a README names ${module.path}. Say there what it is for, or hide it.`)
    }
  }
}

if (totals.names > maxNames) {
  problems.push(
    `There are more than ${maxNames} public names (maxNames). Use an option instead of a name, or remove one.`
  )
}

console.log(
  [...problems, `${totals.names} public names of at most ${maxNames}, in ${totals.entries} entries`].join("\n")
)
process.exitCode = problems.length === 0 ? 0 : 1
