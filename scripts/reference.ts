/**
 * `npm run reference`: makes the API reference from the docstrings, in `dist/reference`.
 *
 * TypeDoc needs an older TypeScript than the packages. So it has a package of its own in `scripts/reference`, which the
 * first run installs.
 */
import { spawnSync } from "node:child_process"
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs"
import { join, relative } from "node:path"
import { modulesOf } from "./api/report.ts"
import { root } from "./files.ts"

const tools = join(root, "scripts", "reference")
const work = join(root, ".cache", "reference")
const out = join(root, "dist", "reference")

const slashed = (path: string): string => path.replaceAll("\\", "/")

const run = (command: string, args: ReadonlyArray<string>): void => {
  const shell = command === "npm" && process.platform === "win32"
  const { status } = spawnSync(command, args, { cwd: tools, stdio: "inherit", shell })
  if (status !== 0) process.exit(status ?? 1)
}

/** Writes a file that gives TypeDoc the import path of a module as its name, and its first comment as its text. */
const entryPoint = (name: string, source: string): string => {
  const header = /^\/\*\*([^]*?)\*\//.exec(readFileSync(source, "utf8"))?.[1] ?? ""
  const file = join(work, `${name.replaceAll(/\W/g, "_")}.ts`)
  writeFileSync(file, `/**${header}\n * @module ${name}\n */\nexport * from "${slashed(relative(work, source))}"\n`)
  return slashed(file)
}

/** Main entries get no page, because they repeat the modules. Only that of `@weft/raft` has names of its own. */
const entryPointsOf = (folder: string): ReadonlyArray<string> =>
  modulesOf(folder)
    .filter(({ isMain, path }) => !isMain || path === "@weft/raft")
    .map(({ file, path }) => entryPoint(path, file))

const installed = join(tools, "node_modules", ".package-lock.json")
if (!existsSync(installed) || statSync(installed).mtimeMs < statSync(join(tools, "package-lock.json")).mtimeMs) {
  run("npm", ["ci"])
}

rmSync(work, { recursive: true, force: true })
mkdirSync(work, { recursive: true })
const entryPoints = readdirSync(join(root, "packages")).flatMap((name) => entryPointsOf(join(root, "packages", name)))
writeFileSync(join(work, "tsconfig.json"), JSON.stringify({ extends: "../../tsconfig.base.json", include: ["*.ts"] }))
writeFileSync(
  join(work, "typedoc.json"),
  JSON.stringify({ extends: join(tools, "typedoc.json"), entryPoints, tsconfig: "tsconfig.json", out })
)
run(process.execPath, [join("node_modules", "typedoc", "bin", "typedoc"), "--options", join(work, "typedoc.json")])
console.log(`Open ${relative(process.cwd(), join(out, "index.html"))} in a browser.`)
