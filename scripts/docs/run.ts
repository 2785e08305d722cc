/**
 * Compiles and runs the code blocks of documents. Writes to the given folder. It must be inside the repository, so that
 * packages are found, and outside node_modules, where Node does not strip types.
 */
import { spawnSync } from "node:child_process"
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join, relative } from "node:path"
import { root } from "../files.ts"
import { lessGarbageCollection, runProgram } from "../programs.ts"
import type { Block } from "./blocks.ts"

const RUN_SECONDS_MAX = 150

const nameOf = (block: Block): string =>
  /^\n*\/\/ (\w+\.mts)\n/.exec(block.code)?.[1] ??
  `${block.document.replaceAll("/", "__").replace(/\.(md|ts)$/, "")}__${block.line}.ts`

/** Writes each block to its own file, and throws if two share a name. An empty export makes each one a module. */
export const write = (blocks: ReadonlyArray<Block>, folder: string): void => {
  rmSync(folder, { recursive: true, force: true })
  mkdirSync(folder, { recursive: true })
  for (const block of blocks) writeFileSync(join(folder, nameOf(block)), `${block.code}\nexport {}\n`, { flag: "wx" })
  const base = relative(folder, join(root, "tsconfig.base.json")).replaceAll("\\", "/")
  const options = { noEmit: true, typeRoots: [join(root, "node_modules", "@types")] }
  writeFileSync(
    join(folder, "tsconfig.json"),
    JSON.stringify({ extends: base, compilerOptions: options, include: ["*.ts", "*.mts"] }, null, 2)
  )
  writeFileSync(join(folder, "package.json"), `{ "type": "module", "private": true }\n`)
}

/** Returns tsc's errors for each block, with the lines of the document. The list is empty if there are none. */
export const compile = (blocks: ReadonlyArray<Block>, folder: string): ReadonlyMap<Block, ReadonlyArray<string>> => {
  if (blocks.length === 0) return new Map()
  const env = { ...lessGarbageCollection, ...process.env }
  const { stderr, stdout } = runProgram("tsc", ["-p", folder, "--checkers", "1", "--pretty", "false"], { env })
  const lines = `${stdout}${stderr}`.split("\n").filter((line) => line.trim() !== "")
  const claimed = new Set<string>()
  const result = new Map<Block, ReadonlyArray<string>>()
  for (const block of blocks) {
    const mine = lines.filter((line) => line.includes(`${nameOf(block)}(`))
    for (const line of mine) claimed.add(line)
    result.set(
      block,
      mine.map((line) => line.replace(/^.*\.ts\((\d+),(\d+)\)/, `${block.document}:$1:$2`))
    )
  }
  const rest = lines.filter((line) => !claimed.has(line) && line.includes("error"))
  if (rest.length > 0) throw new Error(`tsc failed outside of the documents:\n${rest.join("\n")}`)
  return result
}

export interface Ran {
  readonly exitCode: number | null
  readonly printed: ReadonlyArray<string>
  readonly errors: string
}

const runFile = (name: string, folder: string, env: Record<string, string> = {}) =>
  spawnSync(process.execPath, [join(folder, name)], {
    cwd: folder,
    env: { ...process.env, ...env },
    encoding: "utf8",
    timeout: RUN_SECONDS_MAX * 1000
  })

const linesOf = (output: string): ReadonlyArray<string> =>
  output.split("\n").slice(0, output.endsWith("\n") ? -1 : undefined)

/** Runs one written block as a separate program. */
export const run = (block: Block, folder: string, env?: Record<string, string>): Ran => {
  const { status, stderr, stdout } = runFile(nameOf(block), folder, env)
  return { exitCode: status, printed: linesOf(stdout), errors: stderr }
}

/**
 * Runs written blocks one after the other in one process, because a process takes longer to load Effect than to run a
 * short block. Throws if that process fails, or if it prints after its last block.
 */
export const runTogether = (
  blocks: ReadonlyArray<Block>,
  folder: string
): ReadonlyMap<Block, ReadonlyArray<string>> => {
  const end = "(end of a block)"
  const imports = blocks.map((block) => `await import("./${nameOf(block)}")\nconsole.log("${end}")\n`)
  writeFileSync(join(folder, "together.mjs"), imports.join(""))
  const { status, stderr, stdout } = runFile("together.mjs", folder)
  const outputs = stdout.split(`${end}\n`)
  if (status !== 0 || stderr !== "" || outputs[blocks.length] !== "") {
    const block = blocks[outputs.length - 1]
    const where = block === undefined ? "after their last block" : `at ${block.document}:${block.line}`
    throw new Error(`The blocks ended ${where}, with exit code ${status}:\n${outputs.at(-1)}${stderr}`)
  }
  return new Map(blocks.map((block, i) => [block, linesOf(outputs[i]!)]))
}
