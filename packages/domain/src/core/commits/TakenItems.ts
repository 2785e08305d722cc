/**
 * Finds and requeues the items that an interrupted caller has taken.
 *
 * A caller may be interrupted while the commit of its `take` is in flight. The item is then gone from the store, but
 * the caller never gets it. To prevent that loss, the engine finds such items in the journal (`itemsTakenBy`), and
 * writes them back (`requeueTaken`).
 *
 * Operations that remove a cell and return its value must pass that value to `TxView.delete`.
 */
import {
  cellPrefix,
  generationsKey,
  generationsOf,
  indexCellsPrefix,
  isOfTotal,
  flagAsStale,
  splitIndexCell
} from "./Generations.ts"
import type { Journal } from "./Journal.ts"
import { WriteKind } from "./JournalEntry.ts"
import type { Range } from "./Commit.ts"
import { buildingValue, masksPrefix, readyValue } from "./TupleMasks.ts"
import type { Version } from "./Version.ts"
import { type Key, prefixEnd } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import { decodePart } from "../keys/KeyDecode.ts"
import { shared } from "../SystemKeys.ts"
import { hasSameBytes, Value } from "../values/Value.ts"
import { encodeString } from "../values/ValueCodec.ts"

export interface TakenItems {
  /** Removed cells and their values. */
  readonly cells: ReadonlyArray<{ readonly key: Key; readonly value: Value }>
  /** What the transaction added to counters. */
  readonly counts: ReadonlyArray<{ readonly key: Key; readonly delta: number }>
  /** The version at which the transaction has read the cells. */
  readonly version: Version
}

/** The part of an attempt that `itemsTakenBy` uses. */
interface ReadState {
  readonly journal: Journal
  readonly version: Version
}

/**
 * Returns the items that a transaction has taken, or `undefined` if there are none. Also returns `undefined` if the
 * transaction wrote anything else. It may have stored the items elsewhere then, and requeuing would duplicate them.
 */
export const itemsTakenBy = ({ journal, version }: ReadState): TakenItems | undefined => {
  if (journal.deletedRanges !== undefined) return undefined
  const cells: Array<{ readonly key: Key; readonly value: Value }> = []
  const counts: Array<{ readonly key: Key; readonly delta: number }> = []
  for (const { delta, key, kind, value } of journal.writesOfBody ?? journal.entries) {
    // A total of a map has counters, and for each entry a *share*: a cell with what the entry has added to them. Both
    // must change in one commit, but a large take is requeued in several. So the requeue leaves totals alone. Instead
    // it marks the entry as pending, and the next reader of the total counts it again.
    if (kind === WriteKind.none || isOfTotal(key)) continue
    // A reminder only asks the cleanup to look, so it may stay.
    if (key.startsWith(shared.reminders)) continue
    if (kind === WriteKind.add) counts.push({ key, delta })
    else if (kind === WriteKind.delete && value !== undefined) cells.push({ key, value })
    else return undefined
  }
  return cells.length === 0 ? undefined : { cells, counts, version }
}

/**
 * Freezes the list of writes that `itemsTakenBy` looks at. Later writes are Weft's own. A requeue does not undo them,
 * and they don't prevent a requeue as another write of the body would.
 */
export const fixTakenItems = ({ journal }: ReadState): void => {
  journal.writesOfBody ??= journal.entries
    .filter(({ kind }) => kind !== WriteKind.none)
    .map(({ delta, key, kind, value }) => ({ delta, key, kind, value }))
}

/**
 * Splits taken items into parts that each fit into a commit of `maxBytes`. The parts must be requeued in their order.
 * Items come last, so none comes back before its index cells. The counters are corrected in the last part.
 */
export const splitTaken = (taken: TakenItems, maxBytes: number): ReadonlyArray<TakenItems> => {
  // This is an estimate. Each key counts 8 times, because the commit has it in its reads and its writes, and also has
  // the keys of counters.
  const sizeOf = ({ key, value }: TakenItems["cells"][number]): number => value.size + 8 * key.length
  if (taken.cells.reduce((sum, cell) => sum + sizeOf(cell), 0) <= maxBytes) return [taken]
  const parts: Array<Array<TakenItems["cells"][number]>> = []
  let bytes = Infinity
  for (const cell of taken.cells.toSorted((a, b) => itemAt(a.key).length - itemAt(b.key).length)) {
    bytes += sizeOf(cell)
    if (bytes > maxBytes) {
      parts.push([])
      bytes = sizeOf(cell)
    }
    parts.at(-1)!.push(cell)
  }
  return parts.map((cells, i) => ({ ...taken, cells, counts: i === parts.length - 1 ? taken.counts : [] }))
}

/** The part of `TxView` that `requeueTaken` uses. */
interface View {
  readonly get: (key: Key) => Value | undefined
  readonly versionOf: (key: Key) => Version
  readonly range: (range: Range) => ReadonlyArray<{ readonly key: Key; readonly value: Value }>
  readonly set: (key: Key, value: Value) => void
  readonly add: (key: Key, delta: number) => void
  readonly prefetch: (keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>) => void
}

const itemsPart = encodePart(true)
/** The value of a `todo` cell. Only its key matters. */
const note = new Value(encodeString("", 0))

/** Splits the key of an item, `(name, true, ...suffix)`. Returns nothing for other cells. */
const itemAt = (key: Key): ReadonlyArray<{ readonly meta: Key; readonly suffix: Key }> => {
  const { next } = decodePart(key, 0)
  if (!key.startsWith(itemsPart, next)) return []
  return [{ meta: key.slice(0, next) + encodePart(null), suffix: key.slice(next + itemsPart.length) }]
}

/**
 * An index that was built after the take at `version` has not seen the item, and would miss it after the requeue. So
 * this writes a `todo` cell into each such generation, and into each total. The next reader of that index then adds the
 * item.
 */
const noteInNewIndexes = (tx: View, meta: Key, suffix: Key, version: Version): void => {
  const listKey = generationsKey(meta)
  const list = tx.get(listKey)
  if (list === undefined) return
  const hasChanged = tx.versionOf(listKey) > version
  for (const generation of generationsOf(list)) {
    const mayLack =
      generation.state === "building" || (generation.state === "ready" && (hasChanged || generation.isTotal))
    if (mayLack) tx.set(cellPrefix(meta, "todo", generation) + suffix, note)
  }
}

/**
 * When a large take is requeued in parts, index cells come back before their entries. Until its entry is back, which
 * may never happen, such a cell is stale. So this sets the stale flag of each entry that is not in the same part.
 */
const markCellsWithoutItems = (tx: View, cells: TakenItems["cells"]): void => {
  const keys = new Set(cells.map(({ key }) => key))
  for (const cell of cells) {
    const name = cell.key.slice(0, decodePart(cell.key, 0).next)
    const meta = name + encodePart(null)
    const list = cell.key.startsWith(indexCellsPrefix(meta)) ? tx.get(generationsKey(meta)) : undefined
    for (const generation of list === undefined ? [] : generationsOf(list)) {
      const prefix = cellPrefix(meta, "by", generation)
      if (!cell.key.startsWith(prefix)) continue
      const { entrySuffix } = splitIndexCell(cell, prefix.length)
      if (!keys.has(name + itemsPart + entrySuffix)) flagAsStale(tx, cellPrefix(meta, "stale", generation), entrySuffix)
    }
  }
}

const masksOf = (meta: Key): Range => ({ start: masksPrefix(meta), end: prefixEnd(masksPrefix(meta)) })

/**
 * The indexes of a tuple space, called masks, have no `todo` cells. So an index that may have missed a tuple must be
 * built again.
 */
const rebuildNewMasks = (tx: View, meta: Key, version: Version): void => {
  for (const { key, value } of tx.range(masksOf(meta))) {
    // A custom collection may keep something else under these keys.
    const isMask = hasSameBytes(value, readyValue) || hasSameBytes(value, buildingValue)
    if (isMask && tx.versionOf(key) > version) tx.set(key, buildingValue)
  }
}

/**
 * Requeues the taken cells under their old keys. Does nothing and returns `false` if one of these keys was set again in
 * the meantime. That includes a key in a unique index which another item now has.
 */
export const requeueTaken = (tx: View, { cells, counts, version }: TakenItems): boolean => {
  const items = cells.flatMap(({ key }) => itemAt(key))
  const metas = [...new Set(items.map(({ meta }) => meta))]
  tx.prefetch([...cells.map(({ key }) => key), ...metas.map(generationsKey)], metas.map(masksOf))
  for (const { key } of cells) if (tx.get(key) !== undefined) return false
  for (const { key, value } of cells) tx.set(key, value)
  for (const { meta, suffix } of items) noteInNewIndexes(tx, meta, suffix, version)
  markCellsWithoutItems(tx, cells)
  for (const meta of metas) rebuildNewMasks(tx, meta, version)
  for (const { delta, key } of counts) tx.add(key, -delta)
  return true
}
