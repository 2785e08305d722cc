/**
 * The cells of a store while a batch is applied: the stored ones, with the changes of the requests so far. `Apply.ts`
 * reads and writes these, and leaves the store itself unchanged.
 *
 * Each request of a batch may ask for the first entries of a range, as a take does. If each search went through all
 * keys that the requests before it have changed, the time would grow with the square of the batch. So a search costs
 * only what it returns.
 */
import type { Cell, Entry } from "./Commit.ts"
import { type Key, successor } from "../keys/Key.ts"
import { OrderedKeys } from "../keys/OrderedKeys.ts"

/** The cells before the batch, as in `Apply.View`. */
interface Stored {
  readonly cell: (key: Key) => Cell | undefined
  readonly entries: (start: Key, end: Key, limit?: number) => ReadonlyArray<Entry>
}

export class CellsInBatch {
  private readonly stored: Stored
  /** The new cell of every changed key. `undefined`: absent. */
  readonly changed: Map<Key, Cell | undefined> = new Map()
  /** The changed keys that are present. Made at the first search, because most batches have none. */
  private present: OrderedKeys<Key> | undefined = undefined
  /**
   * Maps the start of an earlier search to the key at which the next search with that start can begin. The batch has
   * changed all stored keys in between, so they need not be read again.
   */
  private searchStarts: Map<Key, Key> | undefined = undefined

  constructor(stored: Stored) {
    this.stored = stored
  }

  get(key: Key): Cell | undefined {
    const own = this.changed.get(key)
    return own !== undefined || this.changed.has(key) ? own : this.stored.cell(key)
  }

  set(key: Key, cell: Cell | undefined): void {
    if (cell === undefined) this.present?.remove(key)
    else if (this.present !== undefined && this.changed.get(key) === undefined) this.present.insert(key, key)
    this.changed.set(key, cell)
  }

  /** Returns all entries of [start, end) in key order, or at least the first `limit`. */
  entries(start: Key, end: Key, limit: number = Infinity): ReadonlyArray<Entry> {
    if (!(start < end)) return []
    if (this.changed.size === 0) return this.stored.entries(start, end, limit)
    if (this.present === undefined) {
      this.present = new OrderedKeys()
      for (const [key, cell] of this.changed) if (cell !== undefined) this.present.insert(key, key)
    }
    const own: Array<Entry> = []
    this.present.forEach(start, end, (key) => own.push({ key, cell: this.changed.get(key)! }) < limit)
    const unchanged = this.unchanged(start, end, limit)
    return own.length === 0
      ? unchanged
      : [...own, ...unchanged].sort((a, b) => (a.key < b.key ? -1 : 1)).slice(0, limit)
  }

  /** Like `entries`, but returns only the stored entries that the batch has not changed. */
  private unchanged(start: Key, end: Key, limit: number): ReadonlyArray<Entry> {
    const searchStarts = (this.searchStarts ??= new Map())
    const found: Array<Entry> = []
    for (let from = searchStarts.get(start) ?? start, size = limit; from < end; size *= 2) {
      const page = this.stored.entries(from, end, size)
      for (const entry of page) {
        if (!this.changed.has(entry.key)) found.push(entry)
        else if (found.length === 0) searchStarts.set(start, successor(entry.key))
      }
      if (page.length < size || found.length >= limit) break
      from = successor(page.at(-1)!.key)
    }
    return found
  }
}
