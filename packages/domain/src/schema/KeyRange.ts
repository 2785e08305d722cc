/** Selects ranges of keys in maps and sets, and converts them to ranges of stored keys. */
import type * as DateTime from "effect/DateTime"
import { wholeNumber } from "../backend/input/numbers.ts"
import type * as Commit from "../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../core/keys/Key.ts"
import type { KeyOf, Part, Stamp } from "./Key.ts"

/** The beginning of a key: a string for strings, the first parts for tuples. Other keys have none. */
export type Prefix<K> = unknown extends K
  ? string | ReadonlyArray<Part>
  : K extends string
    ? string
    : K extends number | bigint | boolean | null | Uint8Array | Stamp | Date | DateTime.DateTime
      ? never
      : ReadonlyArray<Part>

/** Selects keys. Without bounds it selects all. The bounds mean the same in `reverse`. */
export interface Bounds<K> {
  /** Selects this key and higher ones. */
  readonly from?: K | undefined
  /** Selects keys above this one, such as the next page. */
  readonly after?: K | undefined
  /** Selects keys below this one, such as the next page in `reverse`. */
  readonly until?: K | undefined
  /** Selects this key and lower ones. */
  readonly through?: K | undefined
  /**
   * Selects strings that begin with this string, or tuples that begin with these whole parts, in their encoded form.
   * Fails with `InvalidInput` for other keys, for strings that their Schema transforms, and for half a surrogate pair.
   */
  readonly prefix?: Prefix<K> | undefined
}

/** Selects keys, in key order. */
export interface Range<K> extends Bounds<K> {
  /** Returns at most this many. */
  readonly limit?: number | undefined
  /** Starts from the highest key. */
  readonly reverse?: boolean | undefined
}

/**
 * Returns the range of stored keys under `items`. Throws `StoreError` (`InvalidInput`) if a bound is not a valid key.
 */
export const rangeOf = <K>(items: Key, key: KeyOf<K>, range: Range<K> | undefined): Commit.Range => {
  let start = items
  let end = prefixEnd(items)
  if (range === undefined) return { start, end }
  const startAtLeast = (bound: Key) => void (bound > start && (start = bound))
  const endAtMost = (bound: Key) => void (bound < end && (end = bound))
  if (range.prefix !== undefined) {
    const prefix = key.encodePrefix(items, range.prefix)
    startAtLeast(prefix)
    endAtMost(prefixEnd(prefix))
  }
  if (range.from !== undefined) startAtLeast(key.encode(items, range.from))
  if (range.after !== undefined) startAtLeast(prefixEnd(key.encode(items, range.after)))
  if (range.until !== undefined) endAtMost(key.encode(items, range.until))
  if (range.through !== undefined) endAtMost(prefixEnd(key.encode(items, range.through)))
  const limit = range.limit === undefined ? undefined : wholeNumber("The limit of a range", range.limit)
  return { start, end, limit, reverse: range.reverse }
}
