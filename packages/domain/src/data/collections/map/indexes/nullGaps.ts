/**
 * Keeps nulls out of the ranges of an index by fields. A null sorts first, so "due before Monday" would otherwise select, or
 * remove, all tasks without a date.
 *
 * The rule is that of SQL's comparison of rows. The first field in which a key differs from a bound decides. If the key has a
 * null there, the key is not selected. Such keys are below a lower bound anyway. Below an upper bound they must be
 * skipped, so the range has a *gap* for each nullable field.
 */
import type { Range as CellRange } from "../../../../core/commits/Commit.ts"
import type { Key, Part } from "../../../../core/keys/Key.ts"
import { encodeTuplePrefix } from "../../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../../core/keys/KeyDecode.ts"
import { type Range, rangeOf, rangeOptionNames, type SelectedRange } from "../../../schema/keys/KeyRange.ts"
import type { IndexCells } from "../stored/IndexCells.ts"
import { rangeWithin } from "../stored/IndexRegistry.ts"
import type { SchemaContext } from "../../../schema/synchronous.ts"

/** Returns the cells that a range of an index or a total selects. Throws like `rangeOf`. */
export const selectCells = (
  index: IndexCells<any, any>,
  range: Range<unknown> | undefined,
  context: SchemaContext,
  names = rangeOptionNames
): SelectedRange => {
  const { cells, key, nullableFields } = index
  const selected = rangeOf(cells, key, range, context, names)
  if (range === undefined || nullableFields.length === 0) return selected
  const encodeAll = (bounds: ReadonlyArray<unknown>) =>
    bounds.flatMap((bound) => (bound === undefined ? [] : [key.encodeBound(cells, bound, context)]))
  const nullsBelow = (bound: Key): ReadonlyArray<Key> => {
    // A bound with only the first fields lacks the byte that ends a tuple. The cast is right, because only an index of several
    // fields has nullable ones.
    const parts = decodePart(`${bound}\0`, cells.length).part as ReadonlyArray<Part>
    return nullableFields.flatMap((i) =>
      i >= parts.length || parts[i] === null ? [] : [cells + encodeTuplePrefix([...parts.slice(0, i), null])]
    )
  }
  const lowerBounds = encodeAll([range.from, range.after])
  const gaps: Array<CellRange> = []
  let { start } = selected
  for (const nulls of encodeAll([range.until, range.through]).flatMap(nullsBelow).sort()) {
    // A lower bound that names this null asks for it.
    if (lowerBounds.some((bound) => bound.startsWith(nulls))) continue
    const gap = rangeWithin(nulls)
    // With a prefix, the gap is usually at the start. The range then begins after the gap, and stays one read.
    // A null is the lowest part and has one byte, so no key is between the fields before the null and the gap.
    if (nulls.slice(0, -1) > start) gaps.push(gap)
    else if (gap.end > start) start = gap.end
  }
  return gaps.length === 0 ? { ...selected, start } : { ...selected, start, gaps }
}
