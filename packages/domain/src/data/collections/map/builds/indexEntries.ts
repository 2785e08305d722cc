/**
 * Indexes the *pending* entries of a map: those with a `todo` cell. A process without the index leaves such a cell for
 * each entry that it changes. A build leaves one for each entry that it can't index, or that seems to share a unique
 * key. Indexing the pending entries is called a *catch-up*. It runs before each read of the index, before each check of
 * a unique key, and in the background.
 *
 * Entries are named by their suffix, the key without the map's prefix. `of` is the function of the index that gives an
 * entry's index keys.
 *
 * A new entry that violates the index is refused, but a stored entry can't be. So its violation is reported:
 * - An entry that shares a unique key is indexed anyway, and gets a `dup` cell.
 * - An entry whose index keys this process can't compute stays pending. Reads that it may belong to then fail,
 *   instead of silently missing that entry.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import { undecodable } from "../../../../backend/errors.ts"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Range as CellRange } from "../../../../core/commits/Commit.ts"
import { flagAsStale, splitIndexCell } from "../../../../core/commits/Generations.ts"
import { type Key, successor } from "../../../../core/keys/Key.ts"
import { atKey } from "../../../../core/keys/KeyDecode.ts"
import { murmur3 } from "../../../../core/keys/murmur3.ts"
import { limitsOf } from "../../../../stm/kernel/refusals.ts"
import type { Item, TxView } from "../../../../stm/kernel/TxView.ts"
import { outdatedIndex, presenceMarker } from "../../base/Collection.ts"
import { formatEntry, holderRangeOf, type IndexCells } from "../stored/IndexCells.ts"
import type { IndexedEntry } from "../stored/IndexedEntry.ts"
import { rangeWithin, type Witness } from "../stored/IndexRegistry.ts"
import { entryOf, pendingRange } from "../stored/todoCells.ts"

type Index = IndexCells<any, any>

/** Entries that one step of a build or a catch-up reads. */
export const maxBuildItems = 500

/**
 * The maximum number of writes that one transaction makes to index stored entries, unless a single entry needs more.
 */
export const maxIndexWrites = 5_000

/**
 * How many pending entries an operation fetches at first. Their size is not known yet, and too many large entries would
 * not fit into one response. Later fetches double.
 */
const firstPendingItems = 16

/**
 * The maximum number of pending entries that one step of a background catch-up indexes. The number is small because the
 * store checks a range for each unique key, and other commits wait meanwhile.
 */
export const maxPendingPerStep = 100

/** An entry that this process can't index. */
export interface UnreadableEntry {
  readonly entrySuffix: Key
  readonly error: StoreError
  /**
   * The index cells that it should have. `undefined` if this process can't decode it, or `of` fails. The entry may then
   * belong to the result of any read.
   */
  readonly cells: ReadonlyArray<Key> | undefined
}

export type OnUnreadable = (entry: UnreadableEntry) => void

/** Whether an operation would need more than one fetch for the pending entries. */
export const hasBacklog = (index: Index, tx: TxView): boolean =>
  tx.peek(firstPending(index, tx)).length >= firstPendingItems

/** The error for an operation that needs the index keys of an entry that this process can't index. */
export const notIndexedError = (index: Index, { entrySuffix, error }: UnreadableEntry): StoreError => {
  const { reason } = error
  return undecodable(
    `The ${index.label} lacks entry ${formatEntry(entrySuffix)}, which this process cannot index. Nothing was read or written. ${messageWithAdvice(error)}`,
    {
      ...(reason._tag === "Undecodable" && reason.newerSchema !== undefined && { newerSchema: reason.newerSchema }),
      ...atKey(index.base.items + entrySuffix)
    }
  )
}

/**
 * Returns the message of an error. If a newer release has written the value, the message says how to read it. After a
 * rollback the operator may rather want to remove the value, so this adds how to do that.
 */
const messageWithAdvice = ({ reason }: StoreError): string =>
  reason._tag === "Undecodable" && reason.newerSchema !== undefined
    ? `${reason.message}. Migrations.removeUnreadable removes all such values`
    : reason.message

const warned = new WeakMap<object, Set<string>>()

/** Logs a warning if the transaction commits, once for each `owner` and `topic`. */
export const warnOnce = (tx: TxView, owner: object, topic: string, message: () => string): void => {
  const topics = warned.get(owner) ?? new Set<string>()
  if (topics.has(topic)) return
  warned.set(owner, topics)
  const effect = Effect.suspend(() => {
    if (topics.has(topic)) return Effect.void
    topics.add(topic)
    return Effect.logWarning(message())
  })
  tx.onCommit({ effect, allowsRequeue: true })
}

const readEntry = (index: Index, tx: TxView, entrySuffix: Key): IndexedEntry => {
  const cellKey = index.base.items + entrySuffix
  const value = tx.get(cellKey)
  return {
    entrySuffix,
    isLive: value !== undefined && !index.base.isExpired(tx, value, cellKey),
    found: index.ifStorable(tx, cellKey, value, index.cellsToRead(tx, cellKey, value))
  }
}

/**
 * Reads entries and computes their index cells. Stops before the cells would need more than `maxWrites`, but reads at
 * least one entry.
 *
 * A step of a background catch-up runs again with fewer entries if it is too large. An operation of the user can't do
 * that, so it must stop in time. Only such an operation passes `onUnreadable`. In that case the bytes of the entries
 * count towards `maxWrites` too, so that the read stops after a quarter of `requestBytes`.
 */
const readEntries = (
  index: Index,
  tx: TxView,
  suffixes: ReadonlyArray<Key>,
  maxWrites: number,
  onUnreadable?: OnUnreadable
) => {
  const entrySuffixes = suffixes.map(entryOf)
  const isBackgroundStep = onUnreadable === undefined
  const itemKeys = entrySuffixes.map((entrySuffix) => index.base.items + entrySuffix)
  const bytesPerWrite = isBackgroundStep ? Infinity : limitsOf(tx).requestBytes / 4 / maxIndexWrites
  const entries: Array<IndexedEntry> = []
  let writes = 0
  let fetched = 0
  let next = isBackgroundStep ? itemKeys.length : firstPendingItems
  for (const [i, entrySuffix] of entrySuffixes.entries()) {
    if (i === fetched) {
      // Fetches in growing chunks. An import may have left all entries of the map pending, far more than this call
      // will read.
      const chunk = itemKeys.slice(i, (fetched += next))
      tx.prefetch(chunk, [])
      next = Math.min(2 * next, maxBuildItems)
    }
    const entry = readEntry(index, tx, entrySuffix)
    if (entry.isLive && Result.isFailure(entry.found)) {
      const cells = index.wantedCellsOf(tx, itemKeys[i]!, tx.get(itemKeys[i]!)!)
      onUnreadable?.({ entrySuffix, error: entry.found.failure, cells })
    }
    // Each entry costs a write for each index cell, and one more to remove its `todo` cell. An entry that this
    // transaction has made pending itself does not count against the limit, because no other transaction could index
    // it.
    if (Result.isSuccess(entry.found) && !tx.determines(index.changedEntries + entrySuffix)) {
      writes += entry.found.success.size + 1 + (tx.get(itemKeys[i]!)?.size ?? 0) / bytesPerWrite
    }
    if (writes > maxWrites && entries.length > 0) break
    entries.push(entry)
  }
  return entries
}

/**
 * Returns a description of each violating entry, by the entry's suffix. Must be called before the index cells of these
 * entries are written.
 */
const violationsOf = (index: Index, tx: TxView, entries: ReadonlyArray<IndexedEntry>): ReadonlyMap<Key, string> => {
  const live = entries.flatMap(({ entrySuffix, found, isLive }) =>
    isLive && Result.isSuccess(found) ? [{ entrySuffix, cells: found.success }] : []
  )
  const violations = new Map<Key, string>()
  for (const { entrySuffix, found, isLive } of entries) {
    if (!isLive || Result.isSuccess(found)) continue
    const why = messageWithAdvice(found.failure)
    violations.set(
      entrySuffix,
      `The ${index.label} lacks entry ${formatEntry(entrySuffix)}, so the reads that may include it fail. ${why}`
    )
  }
  if (!index.isUnique) return violations
  const uniqueCells = live.flatMap(({ cells, entrySuffix }) =>
    index.uniqueAmong(cells).map((cell) => ({ cell, entrySuffix }))
  )
  const ranges = uniqueCells.map(({ cell }) => holderRangeOf(cell))
  tx.prefetch(
    uniqueCells.map(({ cell }) => cell),
    [index.firstViolation, ...ranges]
  )
  const entryKeyOf = (cell: Item) => index.base.items + splitIndexCell(cell, index.cells.length).entrySuffix
  tx.prefetch(
    ranges.flatMap((range) => tx.peek(range).map(entryKeyOf)),
    []
  )
  const holders = new Map<Key, Key>()
  for (const { cell, entrySuffix } of uniqueCells) {
    const other = holders.get(cell) ?? index.otherHolder(tx, cell, entrySuffix)
    holders.set(cell, entrySuffix)
    // An entry may have two `todo` cells, and then comes twice.
    if (other === undefined || other === entrySuffix) continue
    const both = `entries ${[other, entrySuffix].sort().map(formatEntry).join(" and ")}`
    violations.set(
      entrySuffix,
      `The unique ${index.label} has the same key for ${both}. A lookup of that key fails. Change or remove one`
    )
  }
  return violations
}

/**
 * Indexes pending entries, records their violations, and removes their `todo` cells. An entry that this process
 * can't index stays pending.
 */
const indexPendingEntries = (
  index: Index,
  tx: TxView,
  suffixes: ReadonlyArray<Key>,
  entries: ReadonlyArray<IndexedEntry>
): void => {
  const violations = violationsOf(index, tx, entries)
  index.store(tx, entries)
  for (const violation of violations.values())
    warnOnce(tx, index, "violation", () => `${violation}. There may be more such entries`)
  for (const [i, { entrySuffix, found }] of entries.entries()) {
    if (Result.isFailure(found)) continue
    tx.delete(index.changedEntries + suffixes[i]!)
    // An older release has indexed the entry, maybe under other keys.
    if (suffixes[i] !== entrySuffix && index.kind === "index") flagAsStale(tx, index.staleFlags, entrySuffix)
    index.leaveToNewerRelease(tx, entrySuffix, tx.get(index.base.items + entrySuffix))
    if (violations.has(entrySuffix)) tx.set(index.violatingEntries + entrySuffix, presenceMarker)
  }
  // The writers of these entries may have left the cells of earlier values, and no read might ever come across these
  // cells and remove them.
  if (index.kind === "index" && entries.some(({ found }) => Result.isSuccess(found))) index.onStaleFlags(tx)
}

/** Returns what follows the start of a range in the keys of its cells, beginning after the suffix `after`. */
const suffixesIn = (
  tx: TxView,
  { end, start: prefix }: CellRange,
  after: Key | undefined,
  limit?: number,
  read: "range" | "peek" = "range"
) =>
  tx[read]({ start: after === undefined ? prefix : successor(prefix + after), end, limit }).map(({ key }) =>
    key.slice(prefix.length)
  )

/**
 * Indexes up to `limit` pending entries after a suffix. Returns where to continue, if there may be more.
 *
 * A writer without the index keeps adding `todo` cells. If their range were in the read set, this step would conflict
 * again and again until it got priority, and would then block that writer. So it only peeks at these cells. It
 * conflicts only with the writers of the entries that it indexes.
 */
export const catchUpStep = (index: Index, tx: TxView, after: Key | undefined, limit: number): Key | undefined => {
  const suffixes = suffixesIn(tx, pendingRange(index, tx), after, limit, "peek")
  const entries = readEntries(index, tx, suffixes, maxIndexWrites)
  indexPendingEntries(index, tx, suffixes, entries)
  return suffixes.length === limit || entries.length < suffixes.length ? suffixes[entries.length - 1] : undefined
}

/**
 * The range of the `todo` cells that `catchUp` reads first. It has a limit, because an import may have left one for
 * each entry of the map.
 */
export const firstPending = (index: Index, tx: TxView): CellRange => ({
  ...pendingRange(index, tx),
  limit: maxIndexWrites + 1
})

/**
 * Indexes all pending entries. Calls `onUnreadable` for each entry that this process can't index.
 * Throws `outdatedIndex` if the work needs more than `maxWrites`.
 */
export const catchUp = (index: Index, tx: TxView, maxWrites: number, onUnreadable: OnUnreadable): void => {
  const indexUpTo = (limit: number | undefined): void => {
    const suffixes = suffixesIn(tx, pendingRange(index, tx), undefined, limit)
    if (suffixes.length === 0) return
    if (suffixes.length > firstPendingItems) index.onBacklog(tx)
    // Stay well below the store's limit of writes, because the operation also has writes of its own. Otherwise a store
    // with a low limit would refuse the commit at each try.
    const allowed = Math.min(maxWrites, limitsOf(tx).requestWrites / 8)
    const entries = readEntries(index, tx, suffixes, allowed, onUnreadable)
    if (entries.length < suffixes.length) throw outdatedIndex
    // If the range was cut off by its limit, read it again without one.
    if (entries.length === limit) indexUpTo(undefined)
    else tx.asMaintenance(() => indexPendingEntries(index, tx, suffixes, entries))
  }
  indexUpTo(firstPending(index, tx).limit)
}

/**
 * Checks up to `limit` entries with a `dup` cell again, beginning after the suffix `after`. Returns the violations that
 * still exist, and where to continue if there may be more. With `prune`, an entry that is no longer a duplicate becomes
 * the owner of its unique keys, and its `dup` cell is deleted.
 */
export const checkViolations = (index: Index, tx: TxView, after: Key | undefined, limit: number, prune: boolean) => {
  const entrySuffixes = suffixesIn(tx, rangeWithin(index.violatingEntries), after, limit)
  const entries = readEntries(index, tx, entrySuffixes, Infinity)
  const violations = violationsOf(index, tx, entries)
  // An expired entry keeps its `dup` cell. If the index had no `dup` cell at all, the entry's removal would not look
  // for the cells that it has as a duplicate.
  const isFixed = ({ entrySuffix, found, isLive }: IndexedEntry) =>
    Result.isSuccess(found) && !violations.has(entrySuffix) && (isLive || found.success.size === 0)
  const fixed = prune ? entries.filter(isFixed) : []
  // Delete the `dup` cells first, because `index.store` writes one again if the entry can't become the owner of a key.
  for (const { entrySuffix } of fixed) tx.delete(index.violatingEntries + entrySuffix)
  index.store(tx, fixed)
  return {
    violations: [...violations.values()],
    next: entrySuffixes.length === limit ? entrySuffixes.at(-1) : undefined
  }
}

/** Describes the violations of some entries, whether they are indexed or not. Only reads. */
export const violationsAmong = (index: Index, tx: TxView, entrySuffixes: ReadonlyArray<Key>): ReadonlyArray<string> => [
  ...violationsOf(index, tx, readEntries(index, tx, entrySuffixes, Infinity)).values()
]

/**
 * Describes the violations of the first `limit` pending entries. After a catch-up, only violating entries are still
 * pending.
 */
export const violationsOfPending = (index: Index, tx: TxView, limit: number): ReadonlyArray<string> =>
  violationsAmong(index, tx, suffixesIn(tx, pendingRange(index, tx), undefined, limit))

/**
 * Makes a *witness* of a stored entry: a hash of the index keys that this process's `of` gives it. A process with
 * another `of` gets another hash, and so learns that it must not use the generation.
 */
export const witnessOf = (index: Index, tx: TxView, entrySuffix: Key): Witness => {
  const { found } = readEntry(index, tx, entrySuffix)
  // The prefix of the cells is left out, because it differs between generations.
  const keys = Result.isSuccess(found) ? [...found.success].map((cell) => cell.slice(index.cells.length)).sort() : null
  return { entrySuffix, version: tx.versionOf(index.base.items + entrySuffix), hash: murmur3(JSON.stringify(keys)) }
}

/** Compares this process's `of` with the witnesses of a generation, as far as their entries are unchanged. */
export const compareWitnesses = (
  index: Index,
  tx: TxView,
  witnesses: ReadonlyArray<Witness>
): StoreError | undefined => {
  tx.prefetch(
    witnesses.map(({ entrySuffix }) => index.base.items + entrySuffix),
    []
  )
  const other = witnesses.find(({ entrySuffix, hash, version }) => {
    const cellKey = index.base.items + entrySuffix
    if (tx.versionOf(cellKey) !== version || !index.canDecode(tx, cellKey, tx.get(cellKey)!)) return false
    return witnessOf(index, tx, entrySuffix).hash !== hash
  })
  return other && index.differsAt(other.entrySuffix)
}

/** Compares the first and the last `limit` entries of a complete index with what this process's `of` returns. */
export const compareSample = (index: Index, tx: TxView, limit: number): StoreError | undefined => {
  if (limit === 0) return undefined
  const ends = [false, true].map((reverse) => ({ ...rangeWithin(index.base.items), limit, reverse }))
  tx.prefetch([], ends)
  return index.compare(
    tx,
    ends.flatMap((range) => tx.range(range).map(({ key }) => index.suffixOf(key)))
  )
}
