/** Makes the pages of the API reference from the docstrings, with TypeDoc. */
import { globSync, mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { join, relative } from "node:path"
import { publicModules } from "../api/modules.ts"
import { root, type Source } from "../files.ts"
import { runTool, tools } from "./runTool.ts"

const slashed = (path: string): string => path.replaceAll("\\", "/")

/** Writes a file that gives TypeDoc the import path of a module as its name, and its first comment as its text. */
const entryPoint = (work: string, name: string, source: string): string => {
  const header = /^\/\*\*([^]*?)\*\//.exec(readFileSync(source, "utf8"))?.[1] ?? ""
  const file = join(work, `${name.replaceAll(/\W/g, "_")}.ts`)
  writeFileSync(file, `/**${header}\n * @module ${name}\n */\nexport * from "${slashed(relative(work, source))}"\n`)
  return slashed(file)
}

/** A heading is an entry in the outline, and a result of the search. So only a name gets one, and not its parts. */
const withHeadingsForNames = (page: string): string =>
  page.replace(/^#{4,} (.*)$/gm, (_, text: string) => (parts.test(text) ? `**${text}**` : `#### ${text}`))

const parts =
  /^((Type )?Parameters|Returns|Examples?|\w+ Signature|Type Declaration|Inherited from|Overrides|Extends|Extended by|Implements|Properties|Methods|Accessors|Constructors?|Throws|See)$/

/** The modules that most applications import, by subject. The reference begins with them. */
const mainModules: Readonly<Record<string, ReadonlyArray<string>>> = {
  // A module that has a namespace gets a folder.
  Transactions: ["domain/Store/index", "domain/Tx"],
  Data: ["domain/DMap", "domain/DCounter", "domain/DRef", "domain/Migrations"],
  Stores: ["backends/Backends", "backends/FileBackend", "backends/PostgresBackend"],
  RPC: ["server/StoreServer", "server/Client", "server/Collections", "server/ServerFunction"],
  Locks: ["domain/Lock", "domain/Coordination"],
  "Tuple spaces": ["tuplespace/StoreTupleSpace", "tuplespace/TupleSpace"],
  Jobs: ["domain/DJobs"]
}

const linkTo = (module: string): string => `[\`${module.split("/")[1]}\`](@weft/${module}.md)`

/** Puts the list of these modules where `tools/reference.md` marks its place. */
const withMainModules = (page: string): string =>
  page.replace(
    "<!-- main modules -->",
    Object.entries(mainModules)
      .map(([subject, modules]) => `- **${subject}**: ${modules.map(linkTo).join(", ")}`)
      .join("\n")
  )

/** Returns a page for each public module, and their index. Writes to the folder `work`. */
export const referencePages = (work: string): ReadonlyArray<Source> => {
  mkdirSync(work, { recursive: true })
  const entryPoints = publicModules()
    // Main entries get no page, because they repeat the modules. Only that of `@weft/raft` has names of its own.
    .filter(({ isMain, path }) => !isMain || path === "@weft/raft")
    .map(({ home, path, source }) => entryPoint(work, path, join(root, "packages", home, source)))
  const [options, out] = [join(work, "typedoc.json"), join(work, "out")]
  const base = slashed(relative(work, join(root, "tsconfig.base.json")))
  writeFileSync(join(work, "tsconfig.json"), JSON.stringify({ extends: base, include: ["*.ts"] }))
  writeFileSync(
    options,
    JSON.stringify({ extends: join(tools, "typedoc.json"), entryPoints, tsconfig: "tsconfig.json", out })
  )
  runTool("typedoc/bin/typedoc", ["--options", options])
  return globSync("**/*.md", { cwd: out })
    .toSorted()
    .map((path) => ({
      path: `reference/${slashed(path)}`,
      text: withMainModules(withHeadingsForNames(readFileSync(join(out, path), "utf8")))
    }))
}
