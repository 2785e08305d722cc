/** Selects ranges of keys in maps and sets, and converts them to ranges of stored keys. */
import { invalidInput } from "../../../backend/errors.ts"
import { checkCallOptions } from "../../../backend/input/knownOptions.ts"
import { wholeNumber } from "../../../backend/input/numbers.ts"
import type * as Commit from "../../../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import type { KeyOf, Sortable } from "./Key.ts"
import type { SchemaContext } from "../synchronous.ts"

/** Each beginning of a tuple, from the empty one to the whole. */
type FirstParts<K extends ReadonlyArray<unknown>> = K extends readonly [infer First, ...infer Rest]
  ? readonly [] | readonly [First, ...FirstParts<Rest>]
  : Readonly<K>

/**
 * The beginning of a key: a string for strings, the first parts for tuples. A key of your own type has the first parts
 * of the tuple that it encodes to. Other keys have none.
 */
export type Prefix<K> = unknown extends K
  ? string | ReadonlyArray<unknown>
  : K extends string
    ? string
    : K extends ReadonlyArray<unknown>
      ? FirstParts<K>
      : K extends Sortable
        ? never
        : ReadonlyArray<unknown>

/** A key, or one or more first parts of a tuple. */
type Bound<K> = K | (K extends readonly [infer First, ...infer Rest] ? readonly [First, ...FirstParts<Rest>] : never)

/**
 * Selects keys by their value. Without bounds it selects all. The bounds mean the same in `reverse`.
 *
 * If the keys are tuples, `from`, `after`, `until` and `through` may have only their first parts. Then only these parts
 * are compared, as in SQL's `(a, b) <= (1, 2)`. So `through: [1]` includes all keys that begin with 1, and `after: [1]`
 * none of them. If the Schema allows tuples of different lengths, a bound that is itself a valid key stands only for
 * that key, and not for the longer keys that begin with it.
 *
 * Some keys don't sort by their value. One case is a type that encodes to text and whose order Weft doesn't know, such
 * as `SemVerFromString`. The other is a union of numbers, bigints or decimals, which sorts by type first. For such
 * keys, `reverse`, `from`, `after`, `until` and `through` fail with `InvalidInput`, unless `prefix` fixes all such
 * parts.
 */
export interface Bounds<K> {
  /** Selects only this key. In an index, that may be many entries. `undefined` fails with `InvalidInput`. */
  readonly equals?: K
  /** Selects this key and higher ones. */
  readonly from?: Bound<K>
  /** Selects keys above this one, such as the next page. */
  readonly after?: Bound<K>
  /** Selects keys below this one, such as the next page in `reverse`. */
  readonly until?: Bound<K>
  /** Selects this key and lower ones. */
  readonly through?: Bound<K>
  /**
   * Selects strings that begin with this string, or tuples that begin with these whole parts.
   * Fails with `InvalidInput` for other keys, for strings that their Schema transforms, for half a surrogate pair, and
   * for `undefined`.
   */
  readonly prefix?: Prefix<K>
}

/** The bounds of a call that only reads. These may be `undefined`, as for a first page or an empty search form. */
export interface ReadBounds<K> extends Pick<Bounds<K>, "equals" | "prefix"> {
  /** Selects this key and higher ones. */
  readonly from?: Bound<K> | undefined
  /** Selects keys above this one, such as the next page. */
  readonly after?: Bound<K> | undefined
  /** Selects keys below this one, such as the next page in `reverse`. */
  readonly until?: Bound<K> | undefined
  /** Selects this key and lower ones. */
  readonly through?: Bound<K> | undefined
}

/** Selects keys, in key order. `Bounds` explains the bounds. */
export interface Range<K> extends ReadBounds<K> {
  /** Returns at most this many. */
  readonly limit?: number | undefined
  /**
   * Skips this many first. They are read but not decoded, so the cost grows with the offset. A cursor of `page` has no
   * such cost.
   */
  readonly offset?: number | undefined
  /** Starts from the highest key. */
  readonly reverse?: boolean | undefined
}

/** The range of a call that removes what it finds, in which no bound may be `undefined`. */
export type DefinedRange<K> = Bounds<K> & Pick<Range<K>, "limit" | "offset" | "reverse">

/** The names in a range. */
export const rangeOptionNames = {
  equals: true,
  from: true,
  after: true,
  until: true,
  through: true,
  prefix: true,
  limit: true,
  offset: true,
  reverse: true
}

/** Only a page has cursors. Any other read would ignore them, and start from the beginning. */
export const pageOptionNames = { ...rangeOptionNames, cursor: true, untilCursor: true }

/** A range of stored keys. Its reader must drop the first `offset` rows, which `limit` includes. */
export interface SelectedRange extends Commit.Range {
  readonly offset?: number
  /** Sub-ranges that the reader must skip with `readAroundGaps`, in the order of their starts. */
  readonly gaps?: ReadonlyArray<Commit.Range>
}

/** Marks a range whose `after` only continues an earlier read, so that any order will do. */
export const inAnyOrder: unique symbol = Symbol.for("@weft/domain/inAnyOrder")

const checkOrder = <K>({ label, unorderedParts }: KeyOf<K>, range: Range<K>): void => {
  const { after, from, prefix, reverse, through, until } = range
  if (reverse !== true && [after, from, through, until].every((bound) => bound === undefined)) return
  if (inAnyOrder in range || "equals" in range || (Array.isArray(prefix) && prefix.length >= unorderedParts)) return
  throw invalidInput(
    `The keys of ${label} have a part that may not sort by value: it is stored as text, or mixes numbers, bigints and decimals. Nothing was read or written. ` +
      "Select with `equals` or `prefix`, or encode that part to numbers of one type, or to a tuple"
  )
}

/**
 * Returns the range of stored keys under `items`. Throws `StoreError` (`InvalidInput`) if a bound is not a valid key.
 */
export const rangeOf = <K>(
  items: Key,
  key: KeyOf<K>,
  range: Range<K> | undefined,
  context: SchemaContext,
  names = rangeOptionNames
): SelectedRange => {
  let start = items
  let end = prefixEnd(items)
  if (range === undefined) return { start, end }
  checkCallOptions("A range", range, names)
  for (const field of ["equals", "prefix"] as const)
    if (field in range && range[field] === undefined)
      throw invalidInput(
        `\`${field}\` is undefined, which is not a key of ${key.label}. Nothing was read or written. To select all keys, omit it`
      )
  if (key.unorderedParts > 0) checkOrder(key, range)
  const startAtLeast = (bound: Key) => void (bound > start && (start = bound))
  const endAtMost = (bound: Key) => void (bound < end && (end = bound))
  const within = (prefix: Key) => {
    startAtLeast(prefix)
    endAtMost(prefixEnd(prefix))
  }
  if (range.equals !== undefined) within(key.encode(items, range.equals, context))
  if (range.prefix !== undefined) within(key.encodePrefix(items, range.prefix, context))
  if (range.from !== undefined) startAtLeast(key.encodeBound(items, range.from, context))
  if (range.after !== undefined) startAtLeast(prefixEnd(key.encodeBound(items, range.after, context)))
  if (range.until !== undefined) endAtMost(key.encodeBound(items, range.until, context))
  if (range.through !== undefined) endAtMost(prefixEnd(key.encodeBound(items, range.through, context)))
  const limit = range.limit === undefined ? undefined : wholeNumber("The limit of a range", range.limit)
  const offset = range.offset === undefined ? 0 : wholeNumber("The offset of a range", range.offset)
  if (offset === 0 || limit === 0) return { start, end, limit, reverse: range.reverse }
  return {
    start,
    end,
    limit: limit && Math.min(offset + limit, Number.MAX_SAFE_INTEGER),
    reverse: range.reverse,
    offset
  }
}

/**
 * Reads the parts of a range that lie between `gaps`, up to the range's limit. `read` must return as many rows as the
 * limit of a part allows, unless that part has fewer.
 */
export const readAroundGaps = <A>(
  range: Commit.Range,
  gaps: SelectedRange["gaps"],
  read: (part: Commit.Range) => ReadonlyArray<A>
): ReadonlyArray<A> => {
  if (gaps === undefined) return read(range)
  const { end, limit, reverse } = range
  const parts: Array<Commit.Range> = []
  let { start } = range
  for (const gap of gaps) {
    parts.push({ start, end: gap.start < end ? gap.start : end })
    if (gap.end > start) start = gap.end
  }
  parts.push({ start, end })
  let rows: ReadonlyArray<A> = []
  for (const part of reverse === true ? parts.toReversed() : parts) {
    const rest = limit === undefined ? undefined : limit - rows.length
    if (part.start < part.end && rest !== 0) rows = rows.concat(read({ ...part, limit: rest, reverse }))
  }
  return rows
}
