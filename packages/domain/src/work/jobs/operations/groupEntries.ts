/**
 * Reads the entries of one group in a list, for a filter with a `group` (`findJobs.ts`). The lists mix all groups, so a
 * scan for the few jobs of one customer would read those of all others.
 *
 * The cells of `GroupCells.ts` name each unfinished job of a group, but not in the order of the lists. So a stretch must
 * read all of these cells, and does so only if they are no more than its limit. Otherwise it scans the list, and the
 * next stretch has a higher limit. So a large group costs little more than a scan.
 */
import type { Range } from "../../../core/commits/Commit.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"
import { keysAfter } from "../stored/JobKeys.ts"
import { maxGroupCharacters } from "../stored/newJob.ts"
import type { State } from "../types/JobTypes.ts"

export type Stretch = Range & { readonly limit: number }

/**
 * Returns keys among which are those of a group's jobs in a state, except the jobs in its wait queue. Returns
 * `undefined` if there are more than `limit`.
 */
const keysOf = (
  tx: TxView,
  cells: JobCells,
  group: string,
  state: "blocked" | "delayed" | "waiting",
  limit: number
): ReadonlyArray<Key> | undefined => {
  const { groups } = cells
  // A job that waits for a worker always has a permit.
  const ranges = [groups.permitRange(group), ...(state === "waiting" ? [] : [groups.outside(group, state)])].map(
    (range) => ({ ...range, limit: limit + 1 })
  )
  tx.prefetch([], ranges)
  const [permits = [], outside = []] = ranges.map((range) => tx.range(range))
  if (permits.length + outside.length > limit) return undefined
  return [
    ...permits.map((item) => groups.permitAt(item)).map(({ id, place }) => cells.keyAt(id, place)),
    ...cells.locatedKeys(
      tx,
      outside.map(({ key }) => groups.outsideId(key))
    )
  ]
}

/** Returns the entries of a range that have one of `keys`, in its order. Without keys, it is `tx.range`. */
const readAmong = (tx: TxView, range: Stretch, keys: ReadonlyArray<Key> | undefined): ReadonlyArray<Item> => {
  if (keys === undefined) return tx.range(range)
  const within = [...new Set(keys)].filter((key) => key >= range.start && key < range.end).sort()
  tx.prefetch(within, [])
  const entries = within.flatMap((key) => {
    const value = tx.get(key)
    return value === undefined ? [] : [{ key, value }]
  })
  return range.reverse === true ? entries.reverse() : entries
}

/** Like `tx.range` in the list of a state, but may leave out the entries of other groups. */
export const groupEntries = (
  tx: TxView,
  cells: JobCells,
  group: string,
  state: State,
  range: Stretch
): ReadonlyArray<Item> => {
  // No job has such a group, and no key can name it.
  if (!group.isWellFormed() || group.length > maxGroupCharacters) return []
  if (state === "waiting" || state === "delayed")
    return readAmong(tx, range, keysOf(tx, cells, group, state, range.limit))
  if (state !== "blocked") return tx.range(range)
  // The blocked list begins with a section that all groups share. The wait queue of each group follows.
  const entries: Array<Item> = []
  for (const section of range.reverse === true ? [group, null] : [null, group]) {
    const { end, start } = keysAfter(cells.lists.blocked + encodePart(section))
    const rest = {
      start: start > range.start ? start : range.start,
      end: end < range.end ? end : range.end,
      limit: range.limit - entries.length,
      reverse: range.reverse
    }
    if (rest.start >= rest.end || rest.limit <= 0) continue
    entries.push(...readAmong(tx, rest, section === null ? keysOf(tx, cells, group, state, range.limit) : undefined))
  }
  return entries
}
