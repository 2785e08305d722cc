/**
 * Builds what the root package bundles, so that one git URL or one tarball gives a project all of Weft's packages.
 *
 * npm unpacks a bundled package below its owner, where the project can't import it. But it hoists links. So the root's
 * package.json names each package twice:
 *
 * - `weft-NAME` is bundled. In a clone, it links to `dist/bundled`, which exists only while npm packs. If that folder
 *   stayed, the next install would enter its packages into the lock file.
 * - `@weft/NAME` links to that bundled package. In a clone, the workspace of that name takes precedence.
 *
 * A link to a plain folder of the root package would be simpler, but npm loses its target when it replaces that package,
 * and so crashes on each upgrade. `acceptDependencies` keeps `npm ls` from calling the dependencies invalid: it looks for
 * the paths of a tarball's dependencies beside the tarball, and expects links.
 */
import { mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { build, packageNames, staged } from "../build.ts"
import { root } from "../files.ts"

const bundled = join(root, "dist", "bundled")

/** The root package declares these for all. Otherwise, npm would also bundle the workspaces that a package depends on. */
const declaredByRoot = /dependencies|^bin$/i

const bundle = (name: string): void => {
  const folder = join(bundled, `weft-${name}`)
  renameSync(join(staged, name), folder)
  const file = join(folder, "package.json")
  const fields = Object.entries(JSON.parse(readFileSync(file, "utf8"))).filter(([key]) => !declaredByRoot.test(key))
  writeFileSync(file, `${JSON.stringify(Object.fromEntries(fields), null, 2)}\n`)
}

if (await build({ checksTypes: false })) {
  mkdirSync(bundled)
  for (const name of packageNames()) bundle(name)
} else process.exitCode = 1
