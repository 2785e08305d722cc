/**
 * Holds all cells of a `Machine`, the store in memory. A map has one `StoredCell` per key, which is changed in place,
 * and `present` orders the keys that exist.
 *
 * The `StoredCell` of a deleted key stays in the map for a while. If a key is deleted from a `Map` and set again many
 * times, V8 gets up to 60 times slower.
 *
 * Invariants: A `StoredCell` is in `present` exactly if it has a value. It is in `tombstones` exactly if `isQueued`.
 */
import type { Cell, Entry, Range } from "../commits/Commit.ts"
import type { Key } from "../keys/Key.ts"
import { OrderedKeys } from "../keys/OrderedKeys.ts"
import { pushed } from "../pushed.ts"
import type { Value } from "../values/Value.ts"
import type { Version } from "../commits/Version.ts"

/** Makes a cell, or `undefined` if there is no value. */
export const cellOf = (value: Value | undefined, version: Version): Cell | undefined =>
  value === undefined ? undefined : { value, version }

/**
 * The value of a key, and the version that set it. A store has millions of these, so to save memory, each makes its
 * `cell` object only when it is read.
 */
export class StoredCell {
  declare readonly key: Key
  /** `undefined`: absent since `changed`. */
  declare value: Value | undefined
  /** Version of the last commit that changed the key. */
  declare changed: Version
  /** Whether it is in the queue of absent keys. */
  isQueued = false

  constructor(key: Key, value: Value, changed: Version) {
    this.key = key
    this.value = value
    this.changed = changed
  }

  get cell(): Cell | undefined {
    return cellOf(this.value, this.changed)
  }
}

/** The map keeps up to this many absent keys, plus a quarter of the number of present keys. */
const minTombstones = 1024

const noEntries: ReadonlyArray<Entry> = []

export class Cells {
  private readonly byKey = new Map<Key, StoredCell>()
  private readonly present = new OrderedKeys<StoredCell>()
  /** Cells to be removed from the map. They were absent when they were added here. */
  private tombstones: Array<StoredCell> = []
  /** Length of `tombstones` at which it is next cleaned up. */
  private maxTombstones = minTombstones

  /** Number of present keys. */
  get size(): number {
    return this.present.size
  }

  /** Number of keys in the map, including absent ones. */
  get keyCount(): number {
    return this.byKey.size
  }

  get(key: Key): StoredCell | undefined {
    return this.byKey.get(key)
  }

  range(range: Range): ReadonlyArray<Entry> {
    const { end, limit, reverse, start } = range
    const max = limit ?? Infinity
    if (max <= 0) return noEntries
    if (max === 1 && reverse !== true) {
      // Most callers want only the first entry. An array that grows by itself would allocate room for 17.
      const stored = this.present.first(start, end)
      return stored === undefined ? noEntries : [{ key: stored.key, cell: stored.cell! }]
    }
    return this.collect(range, max)
  }

  private collect({ end, reverse, start }: Range, max: number): ReadonlyArray<Entry> {
    let found: Array<Entry> | undefined
    const visit = ({ cell, key }: StoredCell): boolean => {
      found = pushed(found, { key, cell: cell! })
      return found.length < max
    }
    if (reverse === true) this.present.forEachReverse(start, end, visit)
    else this.present.forEach(start, end, visit)
    return found ?? noEntries
  }

  /** Calls `visit` for the present cells of [start, end) in order, until it returns false. */
  forEach(start: Key, end: Key, visit: (stored: StoredCell) => boolean): void {
    this.present.forEach(start, end, visit)
  }

  /** Sets the value of a key at `version`. `stored` is what `get` returns for it. */
  setValue(key: Key, stored: StoredCell | undefined, value: Value | undefined, version: Version): void {
    if (stored === undefined) {
      if (value === undefined) return
      const added = new StoredCell(key, value, version)
      this.byKey.set(key, added)
      this.present.insert(key, added)
      return
    }
    const before = stored.value
    stored.value = value
    stored.changed = version
    if (before === undefined) {
      if (value !== undefined) this.present.insert(key, stored)
    } else if (value === undefined) this.markAbsent(stored)
  }

  private markAbsent(stored: StoredCell): void {
    this.present.remove(stored.key)
    if (stored.isQueued) return
    stored.isQueued = true
    this.tombstones.push(stored)
  }

  /** If there are many absent keys, removes those absent longest. Amortised O(1) per deletion. */
  removeAbsentKeys(): void {
    if (this.tombstones.length <= this.maxTombstones) return
    const { tombstones } = this
    const end = tombstones.length - (this.maxTombstones >>> 1)
    for (let i = 0; i < end; i++) {
      const stored = tombstones[i]!
      if (stored.value !== undefined) stored.isQueued = false
      else this.byKey.delete(stored.key)
    }
    this.tombstones = tombstones.slice(end)
    this.maxTombstones = minTombstones + (this.present.size >>> 2)
  }
}
