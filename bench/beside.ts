/**
 * Checks out an earlier commit of this repository, to measure it in the same run: `npm run bench -- --beside REV`. The
 * copy has the packages of that commit and the rows of the working tree, so both run the same benchmark. It uses the
 * installed dependencies and is in a temporary folder.
 */
import { spawnSync } from "node:child_process"
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { root } from "../scripts/files.ts"

const run = (command: string): void => {
  const { status, stderr } = spawnSync("sh", ["-c", command], { cwd: root, encoding: "utf8" })
  if (status !== 0) throw new Error(`${command}\n${stderr}`)
}

/** Creates the copy and returns its folder. The folder is deleted when this process ends. */
export const checkOut = (revision: string): string => {
  if (!/^[\w./~^-]+$/.test(revision)) throw new Error(`"${revision}" is not the name of a commit`)
  const copy = mkdtempSync(join(tmpdir(), "weft-bench-beside-"))
  process.on("exit", () => rmSync(copy, { recursive: true, force: true }))
  run(`git archive "${revision}" packages package.json | tar -x -C "${copy}"`)
  for (const folder of ["bench", "scripts"]) cpSync(join(root, folder), join(copy, folder), { recursive: true })
  const modules = join(root, "node_modules")
  mkdirSync(join(copy, "node_modules", "@weft"), { recursive: true })
  for (const name of readdirSync(modules))
    if (name !== "@weft") symlinkSync(join(modules, name), join(copy, "node_modules", name))
  for (const name of readdirSync(join(copy, "packages")))
    symlinkSync(join(copy, "packages", name), join(copy, "node_modules", "@weft", name))
  return copy
}
