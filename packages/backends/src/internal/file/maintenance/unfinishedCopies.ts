/**
 * Names the unfinished copies of file stores, and removes those of processes that were killed. Each has a name
 * of its own, `<target>.<process>-<number>.part`, because several processes may copy to the same file.
 */
import { randomInt } from "node:crypto"
import * as fs from "node:fs"
import * as path from "node:path"
import { hasEnded, processName } from "../Presence.ts"

/**
 * A copy of a process of another container or machine counts as left behind if nothing was written to it for this long,
 * in milliseconds.
 */
const abandonedAfterMillis = 24 * 60 * 60 * 1000

/** The file name suffix of a new copy. */
export const newTempSuffix = (): string => `.${processName}-${randomInt(2 ** 32)}.part`

/** A further suffix, for the scratch copy of a corrupted store from which `salvage.ts` reads. */
export const corruptedSuffix = "-corrupted"

/** Matches the suffix of a copy, and those of the files that SQLite and this package create beside a copy. */
const tempSuffix = /^\.(\w+-\w+-\d+-\w+)-\d+\.part(-\w+)?$/

/** Removes the copies to `file` that killed processes have left. */
export const removeAbandoned = (file: string): void => {
  const [directory, target] = [path.dirname(file), path.basename(file)]
  try {
    for (const name of fs.readdirSync(directory)) {
      const owner = name.startsWith(target) ? tempSuffix.exec(name.slice(target.length))?.[1] : undefined
      if (owner === undefined) continue
      const copy = path.join(directory, name)
      if (hasEnded(owner) ?? Date.now() - fs.statSync(copy).mtimeMs > abandonedAfterMillis)
        fs.rmSync(copy, { recursive: true, force: true })
    }
  } catch {
    // Leftover copies only take space, so they are no reason to fail.
  }
}
