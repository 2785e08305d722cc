/**
 * Runs VitePress and TypeDoc. They need an older Vite and TypeScript than the packages. So they have a package of
 * their own in `tools`, which the first run installs.
 */
import { spawnSync } from "node:child_process"
import { existsSync, statSync } from "node:fs"
import { join } from "node:path"

export const tools = join(import.meta.dirname, "tools")

const run = (command: string, args: ReadonlyArray<string>): void => {
  const shell = command === "npm" && process.platform === "win32"
  const { status } = spawnSync(command, args, { cwd: tools, stdio: "inherit", shell })
  if (status !== 0) process.exit(status ?? 1)
}

export const installTools = (): void => {
  const installed = join(tools, "node_modules", ".package-lock.json")
  if (existsSync(installed) && statSync(installed).mtimeMs >= statSync(join(tools, "package-lock.json")).mtimeMs) return
  run("npm", ["ci", "--ignore-scripts", "--loglevel=error"])
}

/** Runs a script of an installed tool. Ends this process if it fails. */
export const runTool = (script: string, args: ReadonlyArray<string>): void =>
  run(process.execPath, [join("node_modules", script), ...args])
