/** Lists the public modules of the packages. */
import { readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { root } from "../files.ts"

export interface Module {
  /** What a user imports, such as `@weft/domain/DMap`. */
  readonly path: string
  /** The folder of its package, such as `domain`. */
  readonly home: string
  /** Its file, relative to that folder. */
  readonly source: string
  /** Whether this is the main entry of its package. */
  readonly isMain: boolean
}

/** Entries that may change in any version (docs/guide/stability.md), and the CLI, which exports nothing. */
const notPublic = /^\.\/(unstable|internal|core|test|testing|weft)(\/|$)/

export const publicModules = (): ReadonlyArray<Module> =>
  readdirSync(join(root, "packages")).flatMap((home) => {
    const { exports, name }: { exports: Record<string, string>; name: string } = JSON.parse(
      readFileSync(join(root, "packages", home, "package.json"), "utf8")
    )
    return Object.entries(exports)
      .filter(([entry]) => !notPublic.test(entry))
      .map(([entry, source]) => ({ path: name + entry.slice(1), home, source, isMain: entry === "." }))
  })
