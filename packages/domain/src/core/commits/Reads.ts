/** Lists of keys and ranges to read, and functions that join and compare them. Fetches and caches use these. Pure. */
import type { Key } from "../keys/Key.ts"
import type { Entry, Range } from "./Commit.ts"

export interface Reads {
  readonly keys: ReadonlyArray<Key>
  readonly ranges: ReadonlyArray<Range>
}

export const noReads: Reads = { keys: [], ranges: [] }

export const sizeOf = ({ keys, ranges }: Reads): number => keys.length + ranges.length

export const concat = (first: Reads, second: Reads): Reads => {
  if (sizeOf(second) === 0) return first
  if (sizeOf(first) === 0) return second
  return { keys: [...first.keys, ...second.keys], ranges: [...first.ranges, ...second.ranges] }
}

/** Returns the range that holds only this key. */
export const rangeOf = (key: Key): Range => ({ start: key, end: `${key}\0` })

/**
 * Returns the part of a range that a read depends on: up to the last row if the limit was reached, else all. With the
 * limit 0, that part is empty.
 */
export const readPartOf = ({ end, limit, reverse, start }: Range, found: ReadonlyArray<Entry>): Range => {
  if (limit === undefined || found.length < limit) return { start, end }
  if (limit === 0) return { start, end: start }
  const last = found[found.length - 1]!.key
  return reverse === true ? { start: last, end } : { start, end: `${last}\0` }
}

/** Returns a string that is the same for two ranges exactly if they ask for the same entries in the same way. */
export const rangeName = ({ end, limit, reverse, start }: Range): string =>
  `${reverse === true ? "-" : "+"}${limit ?? ""}:${start.length}:${start}${end}`

/** Returns each key and range once, and none that is in `known`. */
export const distinct = ({ keys, ranges }: Reads, known: Reads = noReads): Reads => {
  const keySet = new Set(keys)
  for (const key of known.keys) keySet.delete(key)
  if (ranges.length === 0) return { keys: [...keySet], ranges }
  const byName = new Map(ranges.map((range) => [rangeName(range), range]))
  for (const range of known.ranges) byName.delete(rangeName(range))
  return { keys: [...keySet], ranges: [...byName.values()] }
}
