/** Finds a range that overlaps another one, among many. Pure. */
import type { Key, KeySpan } from "./Key.ts"
import { RangeMap } from "./RangeMap.ts"

/** Up to this many ranges or searches, a linear scan costs less than building a tree. */
const maxScanned = 16

/** Returns a function that finds one of the ranges with a key of [start, end). */
export const overlapFinder = <R extends KeySpan>(ranges: ReadonlyArray<R>) => {
  let searches = 0
  let tree: RangeMap<R> | undefined
  return (start: Key, end: Key): R | undefined => {
    if (ranges.length <= maxScanned || ++searches <= maxScanned)
      return ranges.find((range) => start < range.end && range.start < end)
    if (tree === undefined) {
      tree = new RangeMap()
      for (const range of ranges) tree.add(range.start, range.end, range)
    }
    return tree.overlapping(start, end)[0]?.values().next().value
  }
}
