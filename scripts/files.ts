/** Lists the repository's text files as git would, but without git. Does not follow links. */
import { readdirSync, readFileSync } from "node:fs"
import { join, relative, sep } from "node:path"
import { fileURLToPath } from "node:url"

/** A file of the repository: its path from the root, with forward slashes, and its text. */
export interface Source {
  readonly path: string
  readonly text: string
}

export const root = fileURLToPath(new URL("..", import.meta.url))

/** Returns the path of a file from the root, with forward slashes. */
export const pathOf = (absolute: string): string => relative(root, absolute).replaceAll(sep, "/")

const skipped = new Set(["node_modules", "dist", ".git", "results", "coverage", ".cache", ".vitest", "tmp"])
const text =
  /(?:\.(?:ts|tsx|mts|mjs|js|json|md|yml|yaml|txt|lua|html|css|sh|npmrc|gitignore)|\/run|Dockerfile|LICENSE)$/

const walk = (directory: string): ReadonlyArray<string> =>
  readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const path = join(directory, entry.name)
    if (skipped.has(entry.name)) return []
    if (entry.isDirectory()) return walk(path)
    return entry.isFile() && text.test(path.replaceAll(sep, "/")) ? [path] : []
  })

/** All text files, ordered by path. */
export const sources = (): ReadonlyArray<Source> =>
  walk(root)
    .map((path) => ({ path: pathOf(path), text: readFileSync(path, "utf8") }))
    .toSorted((a, b) => (a.path < b.path ? -1 : 1))
