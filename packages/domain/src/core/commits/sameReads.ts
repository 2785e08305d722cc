/**
 * Compares what a transaction has read with a later state of the store. The engine and live queries ask this to find
 * out whether an attempt's reads still hold there, for example before it moves the snapshot. Pure.
 */
import type { Key } from "../keys/Key.ts"
import { toCounter } from "../values/Value.ts"
import type { Cell, Entry } from "./Commit.ts"
import type { Journal, RangeRead } from "./Journal.ts"

/**
 * Whether a cell is still as the attempt has read it. Equal versions are not enough for a counter. A speculative read
 * computes the sum of pending additions, and that cell later gets the version of their commit. If another process has
 * added in the meantime, the version is right and the sum is wrong. So the sums are compared, too.
 */
export const isSameCell = (now: Cell | undefined, read: Cell | undefined): boolean =>
  now === undefined || read === undefined
    ? now === read
    : now.version === read.version && toCounter(now.value) === toCounter(read.value)

/** Whether a range still has the entries that were read, in either order. */
export const isSame = (now: ReadonlyArray<Entry>, read: RangeRead): boolean => {
  const { entries, isUnchanged } = read
  if (isUnchanged !== undefined) return isUnchanged(now)
  if (now.length !== entries.length) return false
  const last = entries.length - 1
  const reverse = last > 0 && entries[0]!.key > entries[last]!.key
  for (let i = 0; i <= last; i++) {
    const before = entries[reverse ? last - i : i]!
    if (now[i]!.key !== before.key || !isSameCell(now[i]!.cell, before.cell)) return false
  }
  return true
}

/** Returns the keys and ranges of a read set that contain one of the `changed` keys, or `undefined` if there are none. */
export const readsAmong = (journal: Journal, changed: ReadonlyArray<Key>) => {
  const keys = changed
    .filter((key) => journal.find(key)?.read === true)
    .map((key) => ({ key, expected: journal.find(key)!.base?.version ?? 0, actual: undefined }))
  const ranges = (journal.ranges ?? []).filter(({ end, start }) => changed.some((key) => key >= start && key < end))
  return keys.length + ranges.length > 0 ? { keys, ranges } : undefined
}
