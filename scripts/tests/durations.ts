/** How long the test files take. `.ci/run` measures that, and `npm run test:durations` records it. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import * as Record from "effect/Record"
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

/** Durations are rounded up to whole seconds, so shorter ones say little about a machine's speed. */
const minComparedSeconds = 5

/**
 * Converts measured durations to the machine of the recorded ones, by the median ratio of the files that both have.
 * Otherwise a fast machine would make more files cheap, and `.ci/run` would exceed its time limit on a slow one.
 */
export const scaledTo = (recorded: Durations, measured: Durations): Durations => {
  const ratios = Object.entries(measured)
    .filter(([file]) => (recorded[file] ?? 0) >= minComparedSeconds)
    .map(([file, seconds]) => recorded[file]! / seconds)
    .toSorted((a, b) => a - b)
  const ratio = ratios[ratios.length >> 1] ?? 1
  return Record.map(measured, (seconds) => Math.max(1, Math.round(seconds * ratio)))
}

export const durations: Durations = readDurations(recordedPath)
