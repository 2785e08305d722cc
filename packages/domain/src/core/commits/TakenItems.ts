/**
 * Requeues the items that an interrupted caller has taken.
 *
 * A caller may be interrupted while the commit of its `take`, such as that of a queue, is in flight. The item is then
 * gone from the store, but the caller never gets it. To prevent that loss, the journal lists each removal that an
 * operation has made in `TxView.asTake`, and the engine writes these items back (`requeueTaken`).
 *
 * If the user's transaction makes any other write, that list is discarded, and nothing is requeued. That write may have
 * stored an item elsewhere, and other transactions may rely on it immediately.
 */
import { cellPrefix, generationsKey, generationsOf, isOfTotal } from "./Generations.ts"
import type { Range } from "./Commit.ts"
import { buildingValue, masksPrefix, readyValue } from "./TupleMasks.ts"
import type { Version } from "./Version.ts"
import { type Key, prefixEnd } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import { decodePart } from "../keys/KeyDecode.ts"
import { hasSameBytes, Value } from "../values/Value.ts"
import { encodeString } from "../values/ValueCodec.ts"

/** What the take of one item has written. It is requeued in one commit, so that sizes and indexes are always right. */
export interface TakenItem {
  /** The removed cells and their values: the item, and its cells in indexes. */
  readonly cells: ReadonlyArray<{ readonly key: Key; readonly value: Value }>
  /** What a requeue subtracts from counters, such as the size. */
  readonly counts: ReadonlyArray<{ readonly key: Key; readonly delta: number }>
}

export interface TakenItems {
  readonly items: ReadonlyArray<TakenItem>
  /** The version at which the transaction has read the items. */
  readonly version: Version
}

/** An immutable linked list of taken items, the latest first. A journal undoes a take by keeping the earlier list. */
export type TakenList = { readonly item: TakenItem; readonly earlier: TakenList } | "empty"

/** Returns the items of a list in the order of their takes. */
export const itemsIn = (list: TakenList): ReadonlyArray<TakenItem> => {
  const items: Array<TakenItem> = []
  for (let rest = list; rest !== "empty"; rest = rest.earlier) items.push(rest.item)
  return items.reverse()
}

/** The part of an attempt that `itemsTakenBy` uses. */
interface ReadState {
  readonly journal: { readonly taken: TakenList | undefined }
  readonly version: Version
}

/** Returns the items that a transaction has taken, or `undefined` if there are none that may be requeued. */
export const itemsTakenBy = ({ journal: { taken }, version }: ReadState): TakenItems | undefined =>
  taken === undefined || taken === "empty" ? undefined : { items: itemsIn(taken), version }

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
/**
 * The value of a cell of which only the key matters, such as a `todo` cell, which marks an entry as not indexed yet.
 */
const presenceMarker = new Value(encodeString("", 0))

/**
 * Splits the key of an item, `(name, true, ...suffix)`, into the prefix of its collection's metadata and the suffix.
 * Returns an empty list for other keys, for use in `flatMap`.
 */
const parseItemKey = (key: Key): ReadonlyArray<{ readonly meta: Key; readonly suffix: Key }> => {
  const { next } = decodePart(key, 0)
  if (!key.startsWith(itemsPart, next)) return []
  return [{ meta: key.slice(0, next) + encodePart(null), suffix: key.slice(next + itemsPart.length) }]
}

/**
 * An index that was built after the take at `version` has not seen the item, and would miss it after the requeue. So
 * this writes a `todo` cell into each such generation, and into each total (a maintained aggregate, see
 * `Generations.ts`). The next reader of that index then adds the item.
 */
const markForReindex = (tx: View, meta: Key, suffix: Key, version: Version): void => {
  const listKey = generationsKey(meta)
  const list = tx.get(listKey)
  if (list === undefined) return
  const hasChanged = tx.versionOf(listKey) > version
  for (const generation of generationsOf(list)) {
    const mayMissItem =
      generation.state === "building" || (generation.state === "ready" && (hasChanged || generation.isTotal))
    if (mayMissItem) tx.set(cellPrefix(meta, "todo", generation) + suffix, presenceMarker)
  }
}

const maskRangeOf = (meta: Key): Range => ({ start: masksPrefix(meta), end: prefixEnd(masksPrefix(meta)) })

/**
 * A tuple space has an index for each mask (`TupleMasks.ts`), and these indexes have no `todo` cells. So an index that
 * may have missed a tuple is marked to be built again.
 */
const rebuildNewMasks = (tx: View, meta: Key, version: Version): void => {
  for (const { key, value } of tx.range(maskRangeOf(meta))) {
    // A custom collection may keep something else under these keys.
    const isMask = hasSameBytes(value, readyValue) || hasSameBytes(value, buildingValue)
    if (isMask && tx.versionOf(key) > version) tx.set(key, buildingValue)
  }
}

/**
 * Returns the keys that another item may occupy by now: the item's own key, and its keys in unique indexes. The other
 * cells are not read. With these reads, requeuing an item with many index keys could exceed the size limit of a commit.
 */
const exclusiveKeysOf = ({ cells }: TakenItem): ReadonlyArray<Key> =>
  cells
    .filter(({ key, value }) => parseItemKey(key).length > 0 || !hasSameBytes(value, presenceMarker))
    .map(({ key }) => key)

const itemKeysOf = ({ cells }: TakenItem) => cells.flatMap(({ key }) => parseItemKey(key))

/** Requeues items under their old keys. Leaves out an item if its key or one of its unique keys is in use again. */
export const requeueTaken = (tx: View, { items, version }: TakenItems): void => {
  const metaPrefixes = [...new Set(items.flatMap(itemKeysOf).map(({ meta }) => meta))]
  tx.prefetch([...items.flatMap(exclusiveKeysOf), ...metaPrefixes.map(generationsKey)], metaPrefixes.map(maskRangeOf))
  for (const item of items) {
    if (exclusiveKeysOf(item).some((key) => tx.get(key) !== undefined)) continue
    for (const { key, value } of item.cells) tx.set(key, value)
    for (const { meta, suffix } of itemKeysOf(item)) markForReindex(tx, meta, suffix, version)
    // A total may have been dropped or built again since the take. So its counters are left alone. The item has a
    // `todo` cell in that total, so the next reader counts it again.
    for (const { delta, key } of item.counts) if (!isOfTotal(key)) tx.add(key, -delta)
  }
  for (const meta of metaPrefixes) rebuildNewMasks(tx, meta, version)
}
