/**
 * Reads a range as a transaction sees it: the entries of the store, merged with the transaction's own writes.
 * `Attempt.range` uses this if the transaction may have written in the range.
 */
import type { Entry, Range } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import { WriteKind, type JournalEntry } from "../../core/commits/JournalEntry.ts"
import { makeRecord } from "../../core/commits/shortLived.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import type { Item } from "./TxView.ts"

interface Merged {
  readonly items: ReadonlyArray<Item>
  /** The stored entries that were read. */
  readonly entries: ReadonlyArray<Entry>
  /** The last key that was read, if the limit was reached. */
  readonly last: Key | undefined
}

/**
 * Reads a range in chunks until the limit is reached. `read` returns the stored entries, and `valueOf` returns the
 * value of a key that the transaction has written.
 */
export const readMerged = (
  journal: Journal,
  range: Range,
  limit: number,
  read: (chunk: Range) => ReadonlyArray<Entry>,
  valueOf: (entry: JournalEntry) => Value
): Merged => {
  const reverse = range.reverse === true
  const items: Array<Item> = []
  const entries: Array<Entry> = []
  let { end, start } = range
  let last: Key | undefined
  // Each chunk is larger than the last one, so a long series of deleted entries needs few chunks.
  for (let chunkLimit = limit, more = true; more && items.length < limit; chunkLimit *= 2) {
    const rest = { start, end, reverse }
    const own = journal.writesWithin(rest, chunkLimit)
    // A stored entry that the transaction has deleted gives no item, so read one more entry for each deletion. Without
    // deletions, the limit stays the caller's. The attempt may have fetched exactly that range already.
    const wanted = own.reduce((sum, { kind }) => (kind === WriteKind.delete ? sum + 1 : sum), chunkLimit)
    const chunk = read({ start, end, reverse, limit: Number.isFinite(wanted) ? wanted : undefined })
    // Either list may have been cut at its limit. Beyond the nearer cut, one of them is incomplete, so the merge stops
    // there and the next chunk continues.
    const isOwnCut = own.length === chunkLimit && journal.writesWithin(rest, chunkLimit + 1).length > chunkLimit
    const bound = nearerKey(
      reverse,
      isOwnCut ? own[own.length - 1]!.key : undefined,
      chunk.length >= wanted ? chunk[chunk.length - 1]!.key : undefined
    )
    let ownIndex = 0
    let storedIndex = 0
    while (items.length < limit) {
      const stored = ifBefore(reverse, chunk[storedIndex], bound)
      const ownEntry = ifBefore(reverse, own[ownIndex], bound)
      if (stored === undefined && ownEntry === undefined) break
      const isOwnFirst =
        stored === undefined ||
        (ownEntry !== undefined && (reverse ? ownEntry.key >= stored.key : ownEntry.key <= stored.key))
      // The transaction has overwritten this stored entry. The entry gives no item, but it still counts as read.
      if (isOwnFirst && stored?.key === ownEntry!.key) entries.push(chunk[storedIndex++]!)
      if (isOwnFirst) {
        ownIndex++
        last = ownEntry!.key
        if (ownEntry!.kind !== WriteKind.delete) items.push({ key: ownEntry!.key, value: valueOf(ownEntry!) })
      } else {
        storedIndex++
        last = stored.key
        entries.push(stored)
        if (!journal.isInDeletedRange(stored.key)) items.push(itemOf(stored))
      }
    }
    more = bound !== undefined
    if (bound !== undefined && reverse) end = bound
    else if (bound !== undefined) start = `${bound}\0`
  }
  return { items, entries, last: items.length >= limit ? last : undefined }
}

/** Returns the key that comes first in the order of the read. `undefined` comes after all keys. */
const nearerKey = (reverse: boolean, a: Key | undefined, b: Key | undefined): Key | undefined => {
  if (a === undefined || b === undefined) return a ?? b
  return a < b === reverse ? b : a
}

/** Returns `found`, unless its key comes after `bound` in the direction of the read. */
const ifBefore = <A extends { readonly key: Key }>(
  reverse: boolean,
  found: A | undefined,
  bound: Key | undefined
): A | undefined => {
  if (found === undefined || bound === undefined) return found
  return (reverse ? found.key < bound : found.key > bound) ? undefined : found
}

export const noItems: ReadonlyArray<Item> = []

const itemOf = (entry: Entry): Item => makeRecord(entry.key, entry.cell.value)

export const itemsOf = (entries: ReadonlyArray<Entry>): ReadonlyArray<Item> => {
  switch (entries.length) {
    case 0:
      return noItems
    case 1:
      return [itemOf(entries[0]!)]
    default:
      return entries.map(itemOf)
  }
}
