/**
 * Reads a range of a map or an index in pages. A cursor contains a direction and a position between two keys of the
 * store. The key of an index cell ends with that of its entry, so a position is exact also among equal index keys.
 */
import * as Base64Url from "effect/encoding/Base64Url"
import * as Result from "effect/Result"
import { invalidInput } from "../../../../backend/errors.ts"
import type { Range as CellRange } from "../../../../core/commits/Commit.ts"
import { fromBytes, type Key, maxKeyBytes, successor, toBytes } from "../../../../core/keys/Key.ts"
import type { SelectedRange } from "../../../schema/keys/KeyRange.ts"
import type { Page, PageOptions } from "../MapTypes.ts"

/** A map or an index, as paging reads it. */
export interface PageSource {
  readonly label: string
  /**
   * All keys of the source begin with this prefix. So does the key in each cursor, so a cursor of another source is
   * recognized and refused.
   */
  readonly prefix: Key
}

interface Position {
  /** The lowest key above the position. */
  readonly key: Key
  readonly isDown: boolean
}

const encodeCursor = ({ isDown, key }: Position): string => Base64Url.encode(toBytes((isDown ? "<" : ">") + key))

const decodeCursor = (cursor: string, { label, prefix }: PageSource): Position => {
  const bytes = typeof cursor === "string" ? Result.getOrUndefined(Base64Url.decode(cursor)) : undefined
  const text = bytes === undefined ? "" : fromBytes(bytes)
  const key = text.slice(1)
  if (/^[<>]/.test(text) && key.startsWith(prefix) && key.length <= maxKeyBytes + 1) {
    return { key, isDown: text[0] === "<" }
  }
  throw invalidInput(
    `This is not a cursor of the ${label}, or the index has changed since. Nothing was read. Start again without a cursor`,
    { code: "InvalidPage" }
  )
}

/** One page, before it is read. */
export interface PageRead {
  /** The cells to read. They are one more than the page has, to learn whether a next page exists. */
  readonly cells: CellRange
  /** Makes the page from the rows of `cells`, without expired entries and stale index cells. */
  readonly pageOf: <A extends { readonly key: Key }>(found: ReadonlyArray<A>) => Page<A>
}

/** A page with a fixed end proposes a split when it has more than this many times its limit. */
const splitFactor = 2

/**
 * A page with a fixed end is cut at this many times its limit. Otherwise an end user could pass two cursors that are
 * far apart, and make one page read the whole range.
 */
const cutFactor = 4

/** Returns the part of a range that is still ahead of a reader at `position`, who goes down or up. */
const remainingRange = ({ end, start }: CellRange, position: Position | undefined, isDown: boolean): CellRange => {
  if (position === undefined) return { start, end }
  // A cursor may come from an end user, so its position may be outside the range.
  const key = position.key < start ? start : position.key > end ? end : position.key
  return isDown ? { start, end: key } : { start: key, end }
}

/** Plans the read of one page of a range, in the order of the range. Throws `StoreError` (`InvalidInput`). */
export const planPage = (
  source: PageSource,
  range: SelectedRange,
  { cursor, untilCursor }: Pick<PageOptions<unknown>, "cursor" | "untilCursor">
): PageRead => {
  const { limit = 0, reverse = false } = range
  if (limit < 1)
    throw invalidInput(`A page of the ${source.label} needs a \`limit\` of at least 1. Nothing was read`, {
      code: "InvalidPage"
    })
  if (range.offset !== undefined)
    throw invalidInput(
      `A page of the ${source.label} takes no \`offset\`. Nothing was read. Pass a cursor, or call \`entries\``,
      { code: "InvalidPage" }
    )
  const from = cursor === undefined ? undefined : decodeCursor(cursor, source)
  const until = untilCursor === undefined || untilCursor === "end" ? undefined : decodeCursor(untilCursor, source)
  const isDown = from?.isDown ?? reverse
  const maxEntries = Math.min(untilCursor === undefined ? limit : cutFactor * limit, Number.MAX_SAFE_INTEGER - 1)
  const cursorAfter = ({ key }: { readonly key: Key }) => encodeCursor({ key: isDown ? key : successor(key), isDown })
  return {
    cells: {
      ...remainingRange(remainingRange(range, from, isDown), until, !isDown),
      limit: maxEntries + 1,
      reverse: isDown
    },
    pageOf: (found) => {
      const entries = found.slice(0, maxEntries)
      const forwardCursor =
        found.length > maxEntries ? cursorAfter(entries.at(-1)!) : until && encodeCursor({ key: until.key, isDown })
      const backwardCursor = from && encodeCursor({ key: from.key, isDown: !isDown })
      const split = entries.length > splitFactor * limit && {
        splitAt: cursorAfter(entries[(entries.length >> 1) - 1]!)
      }
      return isDown === reverse
        ? { entries, next: forwardCursor, previous: backwardCursor, ...split }
        : { entries: entries.toReversed(), next: backwardCursor, previous: forwardCursor, ...split }
    }
  }
}
