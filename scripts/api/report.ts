/** Lists the public modules of a package, and writes their names as the lines of a report. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { exportsOf, type Names } from "./exportsOf.ts"

export interface Module {
  /** What a user imports, such as `@weft/domain/DMap`. */
  readonly path: string
  readonly file: string
  /** Whether this is the main entry of its package. */
  readonly isMain: boolean
  readonly names: Names
}

/** Entries that may change in any version (docs/guide/stability.md), and the command, which exports nothing. */
const notPublic = /^\.\/(unstable|internal|core|test|testing|weft)(\/|$)/

export const modulesOf = (folder: string): ReadonlyArray<Module> => {
  const { exports, name }: { exports: Record<string, string>; name: string } = JSON.parse(
    readFileSync(join(folder, "package.json"), "utf8")
  )
  return Object.entries(exports)
    .filter(([entry]) => !notPublic.test(entry))
    .map(([entry, source]) => {
      const file = join(folder, source)
      return { path: name + entry.slice(1), file, isMain: entry === ".", names: exportsOf(file) }
    })
}

/** Returns a sorted line for each name: its module, the name and its kinds. */
export const reportOf = (modules: ReadonlyArray<Module>): string =>
  modules
    .flatMap(({ names, path }) =>
      [...names].map(([name, kinds]) => `${path} ${name} ${[...kinds].toSorted().join(",")}\n`)
    )
    .toSorted()
    .join("")

/** Returns the lines that only one of two reports has, marked as in a diff. */
export const differences = (before: string, after: string): ReadonlyArray<string> => {
  const [old, now] = [new Set(before.match(/[^\r\n]+/g)), new Set(after.match(/[^\r\n]+/g))]
  return [
    ...[...old].filter((line) => !now.has(line)).map((line) => `- ${line}`),
    ...[...now].filter((line) => !old.has(line)).map((line) => `+ ${line}`)
  ]
}

/** Whether a text has a module as code: by its path, as `Name`, or with one of its names, as in `Name.make`. */
export const isNamed = ({ names, path }: Module, text: string): boolean => {
  const name = path.split("/").at(-1)!
  return new RegExp(`${path}\\b|\`${name}\`|\\b${name}\\.(${[...names.keys()].join("|")})\\b`).test(text)
}
