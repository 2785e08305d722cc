/** Runs npm, and the programs that it has installed, on every operating system. */
import { spawnSync, type SpawnSyncOptions, type SpawnSyncReturns } from "node:child_process"
import { existsSync, statSync } from "node:fs"
import { join, relative } from "node:path"
import { root } from "./files.ts"

/** Variables for tsc, which is written in Go. It keeps most of its memory, so collections waste a quarter of its time. */
export const lessGarbageCollection = { GOGC: "off", GOMEMLIMIT: "6GiB" }

const quoted = (argument: string): string => `"${argument.replaceAll('"', '\\"')}"`

/**
 * Runs a program to its end, by default in the root of the repository. On Windows these programs are batch files, which
 * need a shell. Node passes it the arguments as they are, so a path with a space would become two arguments.
 */
export const runProgram = (
  name: string,
  args: ReadonlyArray<string>,
  options: SpawnSyncOptions = {}
): SpawnSyncReturns<string> => {
  const all = { cwd: root, ...options, encoding: "utf8" } as const
  if (process.platform !== "win32") return spawnSync(name, args, all)
  return spawnSync([name, ...args.map(quoted)].join(" "), { ...all, shell: true })
}

/** Installs the packages of a folder that has a lock file of its own, unless they are there. Throws if that fails. */
export const installPackagesOf = (folder: string): void => {
  const [lock, installed] = [join(folder, "package-lock.json"), join(folder, "node_modules", ".package-lock.json")]
  if (existsSync(installed) && statSync(installed).mtimeMs >= statSync(lock).mtimeMs) return
  console.error(`weft: installing the packages of ${relative(root, lock)} ...`)
  const { error, status, stderr } = runProgram("npm", ["ci", "--ignore-scripts", "--loglevel=error"], { cwd: folder })
  if (status !== 0) throw new Error(`npm ci failed in ${folder}:\n${error?.message ?? stderr}`)
}
