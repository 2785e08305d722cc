/**
 * Cells (keys with their values) of a file store that are in its log but not yet in its table of cells. They take
 * precedence over the table's rows. No I/O.
 *
 * Deleted cells are not kept here. Their rows are deleted from the table in the same transaction, so a range that was
 * emptied is cheap to read.
 *
 * `isInTable` says whether the table has an older row of the key. Only then does a deletion have to touch the table.
 * All of this follows from the log rows since the last flush, so every process has the same cells here.
 */
import type { Cell, Entry, KeyChange, Range } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { OrderedKeys } from "@weft/domain/core/keys/OrderedKeys"

/** Default of `flushCells`. A flush writes the cells in one transaction and takes a few microseconds for each. */
export const flushCellsDefault = 1024

/** Maximum size of the unflushed log rows, in bytes: 8 MiB. A process reads all of them when it opens the file. */
export const maxUnflushedBytes = 8 * 1024 * 1024

/** `shortLived.ts` says why this is a class. */
class UnflushedCell implements Entry {
  readonly key: Key
  cell: Cell
  readonly isInTable: boolean

  constructor(key: Key, cell: Cell, isInTable: boolean) {
    this.key = key
    this.cell = cell
    this.isInTable = isInTable
  }
}

export class UnflushedCells {
  private cells = new Map<Key, UnflushedCell>()
  private order = new OrderedKeys<UnflushedCell>()
  /** Size of the log rows since the last flush, in bytes. */
  private logBytes = 0
  private readonly maxCells: number

  constructor(maxCells: number) {
    this.maxCells = maxCells
  }

  get size(): number {
    return this.cells.size
  }

  /** Whether the cells should be flushed with the current batch, whose log row has so many bytes. */
  isFullWith(rowBytes: number): boolean {
    return this.cells.size > this.maxCells || this.logBytes + rowBytes > maxUnflushedBytes
  }

  get(key: Key): Cell | undefined {
    return this.cells.get(key)?.cell
  }

  /** Applies a change. Returns true if the row of the key must be deleted from the table now. */
  apply({ after, before, key }: KeyChange): boolean {
    const unflushed = this.cells.get(key)
    if (after === undefined) {
      if (unflushed === undefined) return before !== undefined
      this.cells.delete(key)
      this.order.remove(key)
      return unflushed.isInTable
    }
    if (unflushed === undefined) {
      const made = new UnflushedCell(key, after, before !== undefined)
      this.cells.set(key, made)
      this.order.insert(key, made)
    } else unflushed.cell = after
    return false
  }

  /** Counts the bytes of a new log row. */
  addLogBytes(bytes: number): void {
    this.logBytes += bytes
  }

  /** The cells, in key order. */
  entries(): ReadonlyArray<Entry> {
    const all: Array<Entry> = []
    // Sorts after every key, since keys are latin1.
    this.order.forEach("", "\u0100", (unflushed) => all.push(unflushed) > 0)
    return all
  }

  /** How many of the keys have no row in the table. */
  get notInTable(): number {
    let count = 0
    for (const { isInTable } of this.cells.values()) if (!isInTable) count++
    return count
  }

  /** Call it when the cells were written to the table. */
  clear(): void {
    this.logBytes = 0
    if (this.cells.size === 0) return
    this.cells = new Map()
    this.order = new OrderedKeys()
  }

  /**
   * Returns a range of the store: the rows that `query` finds in the table, with these cells merged in. Returns
   * `undefined` if `query` does. The cost grows with the entries found.
   */
  range<Rows extends ReadonlyArray<Entry> | undefined>(
    range: Range,
    query: (range: Range) => Rows
  ): ReadonlyArray<Entry> | Rows {
    const { end, limit = Infinity, reverse = false, start } = range
    const own: Array<Entry> = []
    const visit = ({ cell, key }: UnflushedCell): boolean => own.push({ key, cell }) < limit
    if (limit > 0 && this.cells.size > 0) {
      if (reverse) this.order.forEachReverse(start, end, visit)
      else this.order.forEach(start, end, visit)
    }
    if (own.length === 0) return query(range)
    const last = own.at(-1)!.key
    // If there are already `limit` cells here, rows beyond the last of them are not needed.
    const isEnough = own.length === limit
    const rows = query({
      start: isEnough && reverse ? `${last}\0` : start,
      end: isEnough && !reverse ? last : end,
      reverse,
      // `limit` rows are enough, because each row that is replaced by a newer cell makes room for it.
      limit: range.limit
    })
    return rows === undefined ? rows : merge(own, rows, reverse, limit)
  }
}

/** Merges two sorted lists and returns at most `limit` entries. If both have a key, the entry of `newer` wins. */
const merge = (
  newer: ReadonlyArray<Entry>,
  older: ReadonlyArray<Entry>,
  reverse: boolean,
  limit: number
): ReadonlyArray<Entry> => {
  const merged: Array<Entry> = []
  let i = 0
  let j = 0
  while (merged.length < limit && (i < newer.length || j < older.length)) {
    const a = newer[i]
    const b = older[j]
    if (a !== undefined && b !== undefined && a.key === b.key) j++
    if (a !== undefined && (b === undefined || a.key === b.key || a.key < b.key !== reverse)) {
      merged.push(a)
      i++
    } else {
      merged.push(b!)
      j++
    }
  }
  return merged
}
