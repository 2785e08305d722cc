/** Which test files are slow, and which of them belong to a change. */
import { globSync } from "node:fs"
import { join } from "node:path"
import { pathOf, root } from "../files.ts"
import { longFiles } from "./longFiles.ts"

/** The projects that `npm test` leaves out. CONTRIBUTING.md says what they contain. */
export const slowProjects = ["browser", "ceph", "chaos", "integration", "laws", "long", "processes", "simulation"]

export const filesEndingIn = (suffix: string): Array<string> =>
  ["packages/*/test", "apps/*/test", "test"].map((folder) => `${folder}/**/*${suffix}`)

export const isSlow = (file: string): boolean =>
  longFiles.includes(file) || slowProjects.some((name) => file.endsWith(`.${name}.test.ts`))

export const slowFiles = (): ReadonlyArray<string> =>
  globSync(filesEndingIn(".test.ts"), { cwd: root })
    .map((file) => pathOf(join(root, file)))
    .filter(isSlow)
    .toSorted()

/** Folders whose names tell no subject. */
const general = new Set(
  "packages apps src test testing internal domain backends server core data work support".split(" ")
)

/** Subjects that have a second name among the tests. */
const otherNames: Readonly<Record<string, string>> = { tuplespace: "tuples", stm: "engine", dashboard: "browser" }

const testsOfPath = (path: string, files: ReadonlyArray<string>): ReadonlyArray<string> => {
  if (path.endsWith(".test.ts")) return [path]
  const folders = path.endsWith(".md") ? ["docs"] : path.split("/").slice(0, -1)
  const subjects = folders.filter((name) => !general.has(name)).flatMap((name) => [name, otherNames[name]])
  const named = files.filter((file) => file.split(/[/.]/).some((word) => subjects.includes(word)))
  const home = /^((packages|apps)\/[^/]+|test)\//.exec(path)?.[0]
  if (home === undefined || named.some((file) => file.startsWith(home))) return named
  return [...named, ...files.filter((file) => file.startsWith(home))]
}

/**
 * Returns the `files` whose path has the name of a changed folder, such as `postgres` or `jobs`. If a package has no
 * such file for its folder, returns all files of that package, too. Imports can't tell: each test loads the engine.
 */
export const testsOfChange = (changed: ReadonlyArray<string>, files: ReadonlyArray<string>): ReadonlyArray<string> => {
  const found = new Set(changed.flatMap((path) => testsOfPath(path, files)))
  return files.filter((file) => found.has(file))
}
