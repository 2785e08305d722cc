/** The code of a release, and how a process runs under it. */
import { execFileSync, spawnSync } from "node:child_process"
import * as fs from "node:fs"
import { dirname, join, relative } from "node:path"
import { root } from "../../scripts/files.ts"
import { released } from "./released.ts"

export interface Release {
  /** The abbreviated commit. */
  readonly name: string
  /** Returns the folder from which `@weft/*` resolves to the sources of this release. */
  readonly folder: () => string
}

/** Says why the released code is not available. Returns `undefined` if it is. */
export const withoutHistory = (): string | undefined => {
  const lacking = released.find((commit) => spawnSync("git", ["cat-file", "-e", commit], { cwd: root }).status !== 0)
  return lacking && `the git history lacks the release ${lacking} (in a shallow clone, run git fetch --unshallow)`
}

/** Unpacks a commit, once. Its folder is inside the repository, so it finds all other packages in `node_modules`. */
const unpack = (commit: string): string => {
  const folder = join(root, ".cache", "releases", commit)
  if (fs.existsSync(folder)) return folder
  fs.mkdirSync(dirname(folder), { recursive: true })
  const draft = fs.mkdtempSync(`${folder}-`)
  const input = execFileSync("git", ["archive", commit, "packages", "apps"], { cwd: root, maxBuffer: Infinity })
  execFileSync("tar", ["-x"], { cwd: draft, input })
  for (const manifest of fs.globSync("packages/*/package.json", { cwd: draft })) {
    const link = join(draft, "node_modules", JSON.parse(fs.readFileSync(join(draft, manifest), "utf8")).name)
    fs.mkdirSync(dirname(link), { recursive: true })
    fs.symlinkSync(relative(dirname(link), join(draft, dirname(manifest))), link)
  }
  try {
    fs.renameSync(draft, folder)
  } catch (error) {
    // Another test file may have unpacked the same commit meanwhile.
    if (!fs.existsSync(folder)) throw error
    fs.rmSync(draft, { recursive: true })
  }
  return folder
}

export const releases: ReadonlyArray<Release> = released.map((commit) => ({
  name: commit.slice(0, 9),
  folder: () => unpack(commit)
}))

export const oldest: Release = releases[0]!
export const latest: Release = releases.at(-1)!

/** The working tree. */
export const current: Release = { name: "the new code", folder: () => root }

/** Returns the options of `fork` or `spawn` with which Node takes `@weft/*` from a release. */
export const under = (release: Release, variables: Readonly<Record<string, string>> = {}) => ({
  env: {
    ...process.env,
    ...variables,
    NODE_OPTIONS: `--no-warnings --import=${import.meta.resolve("./redirectWeft.ts")}`,
    WEFT_RELEASE_FOLDER: release.folder()
  }
})

/** Returns the script of a release's command `weft`. */
export const commandOf = (release: Release): string => {
  const server = join(release.folder(), "packages/server")
  return join(server, JSON.parse(fs.readFileSync(join(server, "package.json"), "utf8")).bin.weft)
}
