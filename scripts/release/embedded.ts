/**
 * Puts into the built modules what they would otherwise load from files: the code of worker threads, and the dashboard.
 * A bundler follows only imports, so it would leave such files behind. They also get their commit.
 */
import { readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { build } from "esbuild"
import { bundle } from "../../packages/server/dashboard/bundle.ts"
import { builtVersion } from "../../packages/server/src/cli/builtVersion.ts"
import { root } from "../files.ts"

/** Each has a module `NAMECode.ts` beside it, which exports `workerCode`. */
const workers = [
  { name: "backends", path: "src/internal/file/maintenance/maintenanceWorker" },
  { name: "raft", path: "src/storage/sqliteWorker" }
]

/** The licenses of the code that the modules of a package contain. */
const licenses = { backends: ["effect"], raft: ["effect"], server: ["effect", "preact", "uplot"] }

/** Returns a script that needs only Node's own modules. It runs as CommonJS and as an ES module. */
const scriptOf = async (entry: string): Promise<string> => {
  const { outputFiles } = await build({
    entryPoints: [entry],
    bundle: true,
    platform: "node",
    format: "cjs",
    minify: true,
    // The thread never starts another one.
    define: { "import.meta.url": "undefined" },
    write: false
  })
  return `((require) => {${outputFiles[0]!.text}})((name) => process.getBuiltinModule(name))`
}

/** Replaces these modules in the packages below `staged`. */
export const embed = async (staged: string): Promise<void> => {
  const replace = (name: string, path: string, code: string): void => {
    const file = join(staged, name, "dist", `${path}.js`)
    // Throws if the module has moved.
    rmSync(`${file}.map`)
    writeFileSync(file, `${code}\n`)
  }
  for (const { name, path } of workers) {
    const script = await scriptOf(join(root, "packages", name, `${path}.ts`))
    replace(name, `${path}Code`, `export const workerCode = ${JSON.stringify(script)}`)
  }
  replace(
    "server",
    "src/admin/builtDashboard",
    `export const builtDashboard = async () => (${JSON.stringify(await bundle())})`
  )
  const version = JSON.stringify(builtVersion())
  replace("server", "src/cli/builtVersion", `export const builtVersion = () => ${version}`)
  // Two commits between releases have one number, but their copies must not share their state.
  const copies = join(staged, "domain", "dist", "src", "backend", "copies.js")
  writeFileSync(copies, readFileSync(copies, "utf8").replace(/(?<=weftVersion = )".*"/, version))
  for (const [name, contained] of Object.entries(licenses)) {
    const texts = contained.map((each) => `${each}\n\n${readFileSync(join(root, "node_modules", each, "LICENSE"))}`)
    writeFileSync(join(staged, name, "dist", "LICENSES"), texts.join("\n\n"))
  }
}
