/**
 * `npm run check -- publish`: builds the packages as published to npm, and publint checks each. Then the consumer
 * program (`test/consumer`) is compiled against copies installed in `dist/consumer/node_modules`, where Node does not
 * strip types, and run. The declarations of those copies must compile. Last, programs are bundled and run
 * (`test/bundle`). Writes only to `dist/` and a temporary folder.
 *
 * `--all` adds three slow checks. The build checks the types of the sources, as the check `types` does. publint asks
 * npm which files it would pack. attw resolves the declarations of every entry.
 */
import { cpSync, existsSync, globSync, mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { checkApi } from "./api.ts"
import { build, packageNames, staged } from "./build.ts"
import { pathOf, root } from "./files.ts"
import { runProgram } from "./programs.ts"
import { brokenLinks } from "./release/docs.ts"
import { checkBundles } from "../test/bundle/checks.ts"

const consumer = join(root, "dist", "consumer")

const isAll = process.argv.includes("--all")

const run = (cwd: string, command: string, args: ReadonlyArray<string>): boolean => {
  const { status, stderr, stdout } = runProgram(command, args, { cwd })
  if (status !== 0) console.log(`$ ${command} ${args.join(" ")}\n${stdout}${stderr}`)
  return status === 0
}

const validate = (name: string): boolean => {
  const folder = join(staged, name)
  const results = [
    run(root, "publint", [folder, "--strict", "--pack", isAll ? "auto" : "false"]),
    !isAll || run(root, "attw", ["--pack", folder, "--profile", "esm-only", "--no-emoji", "--format", "ascii"])
  ]
  const broken = brokenLinks(folder)
  for (const line of broken) console.log(line)
  return results.every(Boolean) && broken.length === 0
}

const consume = (names: ReadonlyArray<string>): boolean => {
  for (const name of names) {
    cpSync(join(staged, name), join(consumer, "node_modules", "@weft", name), { recursive: true })
  }
  mkdirSync(join(consumer, "src"), { recursive: true })
  cpSync(join(root, "test", "consumer"), join(consumer, "src"), { recursive: true })
  writeFileSync(join(consumer, "package.json"), `{ "name": "weft-consumer", "private": true, "type": "module" }\n`)
  const compiled = run(consumer, "tsc", ["-p", "src/tsconfig.published.json"])
  return compiled && run(consumer, "node", [join("out", "main.js")])
}

/** Returns the declaration file of each entry of the installed packages. */
const entryDeclarations = (names: ReadonlyArray<string>): ReadonlyArray<string> =>
  names.flatMap((name) => {
    const folder = join(consumer, "node_modules", "@weft", name)
    const exports: Record<string, { readonly types: string }> = JSON.parse(
      readFileSync(join(folder, "package.json"), "utf8")
    ).exports
    return Object.values(exports).flatMap(({ types }) => globSync(join(folder, types)))
  })

/** With `skipLibCheck`, a broken declaration silently becomes `any`. And the guide refers to docstrings of modules. */
const checkDeclarations = (files: ReadonlyArray<string>): boolean => {
  const undocumented = files.filter((file) => !/^(\/\*\*|#!)/.test(readFileSync(file, "utf8")))
  for (const file of undocumented) console.log(`${pathOf(file)} does not begin with the docstring of its module`)
  // Effect's RPC uses the DOM's `Transferable`.
  const compilerOptions = { skipLibCheck: false, noEmit: true, lib: ["ES2025", "DOM"] }
  const project = { extends: "../../tsconfig.base.json", compilerOptions, files }
  writeFileSync(join(consumer, "tsconfig.json"), JSON.stringify(project))
  return run(consumer, "tsc", ["--checkers", "1"]) && undocumented.length === 0
}

/** Whether the command, each manifest, and the key by which copies recognize each other have the commit. */
const checkCommit = (names: ReadonlyArray<string>): boolean => {
  const installed = join(consumer, "node_modules", "@weft")
  const manifests = names.map((name) => JSON.parse(readFileSync(join(installed, name, "package.json"), "utf8")))
  const commit = runProgram("git", ["rev-parse", "HEAD"], { cwd: root }).stdout.trim()
  const version = `${manifests[0].version}+${commit.slice(0, 9)}`
  const printed = [
    [join(installed, "server", "dist", "node", "src", "weft.js"), "--version"],
    ["--print", `require("@weft/domain/internal/copies").weftVersion`]
  ].map((args) => runProgram("node", args, { cwd: consumer }).stdout)
  return printed.every((text) => text.includes(version)) && manifests.every(({ gitHead }) => gitHead === commit)
}

const names = packageNames()
const report = (ok: boolean, what: string): boolean => {
  console.log(`${ok ? "ok    " : "FAILED"} ${what}`)
  return ok
}

const built = report(await build({ checksTypes: isAll }), "build")
const reported = built && report(checkApi(), "the reports in api/")
const validated =
  built && names.map((name) => report(validate(name), `@weft/${name}: exports and links`)).every(Boolean)
const consumed =
  built && existsSync(join(root, "test", "consumer")) && report(consume(names), "consumer of the built packages")
const declared = consumed && report(checkDeclarations(entryDeclarations(names)), "declarations of each entry")
const named = consumed && report(checkCommit(names), "the packages name their commit")
const bundled = built && (await checkBundles())
process.exitCode = reported && validated && declared && named && bundled ? 0 : 1
