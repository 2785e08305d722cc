/**
 * Values by range of keys. Finds the ranges that contain a key, among many.
 *
 * Ranges are found by the text with which all their keys begin. A look-up costs one access of a map per length of such
 * strings, however many ranges there are. Those with the same text are compared with the key, once for all their
 * values.
 */
import type { Key } from "./Key.ts"

interface ValuesOfRange<A> {
  readonly start: Key
  readonly end: Key
  /** What all keys of the range begin with. */
  readonly prefix: Key
  readonly values: Set<A>
}

const none: ReadonlyArray<never> = []

/** The longest text with which all keys of [start, end) begin. */
const commonPrefix = (start: Key, end: Key): Key => {
  let length = 0
  while (length < start.length && start.charCodeAt(length) === end.charCodeAt(length)) length++
  // All keys from "ab" to "ac" begin with "ab".
  const isNext = end.length === length + 1 && end.charCodeAt(length) === start.charCodeAt(length) + 1
  return start.slice(0, isNext ? length + 1 : length)
}

const nameOf = (start: Key, end: Key): string => `${start.length}:${start}${end}`

export class RangeMap<A> {
  private readonly byRange = new Map<string, ValuesOfRange<A>>()
  private readonly byPrefix = new Map<Key, Set<ValuesOfRange<A>>>()
  /** The lengths of these prefixes, and how many have each. */
  private readonly prefixLengths = new Map<number, number>()
  /** Number of comparisons of a key with a range so far, for tests that measure the cost of a look-up. */
  comparisons = 0

  add(start: Key, end: Key, value: A): void {
    const name = nameOf(start, end)
    const known = this.byRange.get(name)
    if (known !== undefined) {
      known.values.add(value)
      return
    }
    const prefix = commonPrefix(start, end)
    const range = { start, end, prefix, values: new Set([value]) }
    this.byRange.set(name, range)
    const ranges = this.byPrefix.get(prefix)
    if (ranges !== undefined) ranges.add(range)
    else {
      this.byPrefix.set(prefix, new Set([range]))
      this.prefixLengths.set(prefix.length, (this.prefixLengths.get(prefix.length) ?? 0) + 1)
    }
  }

  /** Removes a value of a range, if it is there. */
  remove(start: Key, end: Key, value: A): void {
    const name = nameOf(start, end)
    const range = this.byRange.get(name)
    if (range === undefined) return
    range.values.delete(value)
    if (range.values.size > 0) return
    this.byRange.delete(name)
    const ranges = this.byPrefix.get(range.prefix)!
    ranges.delete(range)
    if (ranges.size > 0) return
    const { length } = range.prefix
    this.byPrefix.delete(range.prefix)
    const left = this.prefixLengths.get(length)! - 1
    if (left > 0) this.prefixLengths.set(length, left)
    else this.prefixLengths.delete(length)
  }

  /** Calls `visit` for each value of the ranges that contain `key`. It may remove values. */
  forEachAt(key: Key, visit: (value: A) => void): void {
    for (const length of this.prefixLengths.keys()) {
      if (length > key.length) continue
      for (const { end, start, values } of this.byPrefix.get(key.slice(0, length)) ?? none) {
        this.comparisons++
        if (key >= start && key < end) for (const value of values) visit(value)
      }
    }
  }
}
