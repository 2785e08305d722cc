/**
 * Runs VitePress and TypeDoc. They need an older Vite and TypeScript than the packages. So they have a package of
 * their own in `tools`, which the first run installs.
 */
import { spawnSync } from "node:child_process"
import { join } from "node:path"

export const tools = join(import.meta.dirname, "tools")

/** Runs a script of an installed tool. Ends this process if it fails. */
export const runTool = (script: string, args: ReadonlyArray<string>): void => {
  const { status } = spawnSync(process.execPath, [join("node_modules", script), ...args], {
    cwd: tools,
    stdio: "inherit"
  })
  if (status !== 0) process.exit(status ?? 1)
}
