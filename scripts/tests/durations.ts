/** How long the test files take. `.ci/run` measures that, and `npm run test:durations` records it. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { root } from "../files.ts"

/** Seconds, by the path of a file. */
export type Durations = Readonly<Record<string, number>>

export const recordedPath = join(root, "scripts", "tests", "durations.json")
export const measuredPath = join(root, ".cache", "durations.json")

export const readDurations = (path: string): Durations =>
  existsSync(path) ? JSON.parse(readFileSync(path, "utf8")) : {}

/** Adds to the durations at a path, and drops those of test files that are gone. */
export const addDurations = (path: string, more: Durations): void => {
  const entries = Object.entries({ ...readDurations(path), ...more })
    .filter(([file]) => existsSync(join(root, file)))
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`)
}

export const durations: Durations = readDurations(recordedPath)
