/**
 * `npm run check:install`: installs the packages, as published to npm, into an empty project, with the oldest and the
 * newest `effect` that they support. Runs the README's programs there on each supported Node. Node 20 must report which
 * version the file store needs. Takes about a minute. It needs the npm registry, and micromamba to install the
 * versions of Node, so `npm run check` does not include it.
 */
import { spawnSync } from "node:child_process"
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { build, pack } from "./build.ts"
import { blocksOf } from "./docs/blocks.ts"
import { root } from "./files.ts"

/** Versions of `effect` that must work with the packages. */
const EFFECT_VERSIONS = ["4.2.1", "latest"]
/** The oldest supported Node, and the newest of later majors. */
const NODE_VERSIONS = ["22.19", "24", "26"]
/** The last Node without the SQLite module that the file store needs. */
const NODE_TOO_OLD = "20"

const run = (cwd: string, command: string, args: ReadonlyArray<string>) => {
  const { status, stderr, stdout } = spawnSync(command, args, { cwd, encoding: "utf8" })
  return { ok: status === 0, stdout, text: `$ ${command} ${args.join(" ")}\n${stdout}${stderr}` }
}

const must = (cwd: string, command: string, args: ReadonlyArray<string>): string => {
  const { ok, stdout, text } = run(cwd, command, args)
  if (!ok) throw new Error(text)
  return stdout
}

let failures = 0
const report = (ok: boolean, what: string, detail = ""): void => {
  console.log(`${ok ? "ok    " : "FAILED"} ${what}${ok ? "" : `\n${detail}`}`)
  if (!ok) failures++
}

/** Creates a project with the packed packages, one version of `effect`, and the compiled programs of the README. */
const project = (folder: string, tarballs: ReadonlyArray<string>, effect: string): ReadonlyArray<string> => {
  mkdirSync(join(folder, "src"), { recursive: true })
  writeFileSync(join(folder, "package.json"), `{ "name": "app", "private": true, "type": "module" }\n`)
  must(folder, "npm", ["install", "--no-audit", "--no-fund", `effect@${effect}`, ...tarballs])
  const blocks = blocksOf("README.md", readFileSync(join(root, "README.md"), "utf8"))
  for (const block of blocks) {
    if (!block.code.includes("testing")) writeFileSync(join(folder, "src", `line${block.line}.ts`), `${block.code}\n`)
  }
  const options = { ...JSON.parse(readFileSync(join(root, "tsconfig.base.json"), "utf8")).compilerOptions }
  const typeRoots = [join(root, "node_modules", "@types")]
  const compilerOptions = { ...options, noEmit: false, rootDir: "src", outDir: "out", typeRoots }
  writeFileSync(join(folder, "tsconfig.json"), JSON.stringify({ compilerOptions, include: ["src"] }))
  must(folder, "tsc", ["-p", "."])
  return blocks.filter(({ isRun }) => isRun).map(({ line }) => join("out", `line${line}.js`))
}

const nodeOf = (folder: string, version: string): string => {
  const home = join(folder, `node${version}`)
  const channel = ["--override-channels", "--channel", "conda-forge"]
  must(folder, "micromamba", ["create", "--yes", "--quiet", "--prefix", home, ...channel, `nodejs=${version}`])
  return join(home, "bin", "node")
}

const openFile = `import { Effect } from "effect"
import { DCounter, Store } from "@weft/domain"
import * as FileBackend from "@weft/backends/FileBackend"
const program = DCounter.make("n").addAndGet(1)
program.pipe(Effect.provide(Store.layer(FileBackend.layer({ path: "s.weft" }))), Effect.runPromise).then(console.log)
`

const readPage = `import { Effect } from "effect"
const { pageFiles } = await import(new URL("admin/pageFiles.js", import.meta.resolve("@weft/server")))
await Effect.runPromise(pageFiles)
`

const home = mkdtempSync(join(tmpdir(), "weft-install-"))
try {
  if (!(await build())) throw new Error("the packages do not build")
  const tarballs = pack()
  const nodes = NODE_VERSIONS.map((each) => [each, nodeOf(home, each)] as const)
  for (const version of EFFECT_VERSIONS) {
    const folder = join(home, `effect-${version}`)
    const programs = project(folder, tarballs, version)
    const copies = globSync("**/node_modules/effect/package.json", { cwd: folder })
    const installed = JSON.parse(readFileSync(join(folder, copies[0]!), "utf8")).version as string
    report(copies.length === 1, `effect ${installed}: one copy`, copies.join("\n"))
    for (const [nodeVersion, node] of nodes) {
      const failed = programs.map((program) => run(folder, node, [program])).filter(({ ok }) => !ok)
      report(
        failed.length === 0,
        `effect ${installed}, Node ${nodeVersion}: ${programs.length} programs of the README`,
        failed[0]?.text
      )
    }
    writeFileSync(join(folder, "page.mjs"), readPage)
    const page = run(folder, nodes[0]![1], ["page.mjs"])
    report(page.ok, `effect ${installed}: the server finds its web page`, page.text)
    const weft = join("node_modules", "@weft", "server", "dist", "node", "src", "weft.js")
    const chaos = run(folder, nodes[0]![1], [weft, "chaos", "--time", "1 millis"])
    report(chaos.ok, `effect ${installed}: weft chaos starts a cluster`, chaos.text)
    writeFileSync(join(folder, "file.mjs"), openFile)
    const old = run(folder, nodeOf(home, NODE_TOO_OLD), ["file.mjs"])
    report(
      !old.ok && /Node(\.js)? 22/.test(old.text),
      `Node ${NODE_TOO_OLD}: the file store names the Node it needs`,
      old.text
    )
  }
} finally {
  rmSync(home, { recursive: true, force: true })
}
process.exitCode = failures === 0 ? 0 : 1
