/**
 * The memtable of a file store, for `FileStore.ts`: the cells that are in its log but not yet in its table of cells. A
 * *flush* writes them to the table. They take precedence over the table's rows. No I/O.
 *
 * Deleted cells are not kept here. Their rows are deleted from the table in the same transaction, so a range that was
 * emptied is cheap to read.
 *
 * `isInTable` says whether the table has an older row of the key. Only then does a deletion have to touch the table.
 *
 * A flush is incremental, so that no commit takes long: each batch writes the next range of keys, as one step. The log
 * row of a step says up to which key it went. So every process derives the same unflushed cells from the log, and any
 * process can take the next step.
 */
import type { Cell, Entry, Range } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { OrderedKeys } from "@weft/domain/core/keys/OrderedKeys"
import { detached, type LoggedChange } from "../shared/logCodec.ts"
import { afterAllKeys } from "./Block.ts"

/** Default of `flushCells`. The more cells a flush has, the more of them share the cost of rewriting a block. */
export const defaultFlushCells = 16_384

/** A flush of `flushCells` cells takes about this many steps. */
const flushSteps = 16

/**
 * A flush begins after this many bytes of log rows: 8 MiB. A process reads the unflushed rows when it opens the file.
 */
export const maxUnflushedBytes = 8 * 1024 * 1024

/**
 * This is a class and not an object literal. V8 may decide to allocate all objects of one literal in its old
 * generation, which is costly for objects that don't live long (`shortLived.ts`).
 */
class UnflushedCell implements Entry {
  readonly key: Key
  readonly isInTable: boolean
  private current: Cell
  /**
   * Whether the value still shares the memory of a log row that another process has written. It is copied only at its
   * first read, because this process never reads most of these values.
   */
  private isView: boolean

  constructor(key: Key, cell: Cell, isView: boolean, isInTable: boolean) {
    this.key = key
    this.current = cell
    this.isView = isView
    this.isInTable = isInTable
  }

  get cell(): Cell {
    if (this.isView) this.set(detached(this.current), false)
    return this.current
  }

  set(cell: Cell, isView: boolean): void {
    this.current = cell
    this.isView = isView
  }
}

/** A flush in progress. */
interface Flush {
  /** The number of the last batch before the flush began. When the flush ends, the table has all changes up to it. */
  readonly after: number
  /** Where its next step begins. */
  readonly next: Key
}

export class UnflushedCells {
  private cells = new Map<Key, UnflushedCell>()
  private order = new OrderedKeys<UnflushedCell>()
  private flush: Flush | undefined = undefined
  /** Size of the log rows since the last flush began, in bytes. */
  private logBytes = 0
  private readonly maxCells: number

  constructor(maxCells: number) {
    this.maxCells = maxCells
  }

  get size(): number {
    return this.cells.size
  }

  /** Whether the current batch, whose log row has `rowBytes`, should take a step of a flush. */
  isStepDue(rowBytes: number): boolean {
    return this.flush !== undefined || this.cells.size > this.maxCells || this.logBytes + rowBytes > maxUnflushedBytes
  }

  /**
   * Returns the key before which the next step of the flush ends, or `undefined` if one step can write all cells.
   * `changes` is the number of cells that the current batch has changed. A step writes at least twice as many, so the
   * flush is faster than the new changes, and comes to an end.
   */
  endOfStep(changes: number): Key | undefined {
    let left = Math.max(Math.ceil(this.maxCells / flushSteps), 2 * changes)
    if (this.cells.size <= left) return undefined
    let end = afterAllKeys
    this.order.forEach(this.flush?.next ?? "", afterAllKeys, ({ key }) => {
      if (left === 0) end = key
      return left-- > 0
    })
    return end
  }

  /** The cells of the step that ends before `end`, in key order. */
  entriesOfStep(end: Key): ReadonlyArray<Entry> {
    return this.between(this.flush?.next ?? "", end)
  }

  /** If the step that ends before `end` is the last one, the batch up to which the table then has all changes. */
  flushedToAfterStep(end: Key): number | undefined {
    return end === afterAllKeys ? this.flush?.after : undefined
  }

  /** Call it when batch `seq` has written the cells of a step to the table. */
  endStep(seq: number, end: Key): void {
    for (const { key } of this.entriesOfStep(end)) this.remove(key)
    if (this.flush === undefined) this.logBytes = 0
    this.flush = end === afterAllKeys ? undefined : { after: this.flush?.after ?? seq - 1, next: end }
  }

  get(key: Key): Cell | undefined {
    return this.cells.get(key)?.cell
  }

  /**
   * Applies a change. Returns true if the change concerns the table, which it does in two cases. Either it deletes a
   * key that the table has, or it is part of a bulk load, which writes its values straight to the table. `isView` says
   * that the value still shares the memory of its log row.
   */
  apply({ after, before, key, omittedBytes }: LoggedChange, isView = false): boolean {
    const unflushed = this.cells.get(key)
    if (after === undefined) {
      this.remove(key)
      return omittedBytes !== undefined || (unflushed?.isInTable ?? before !== undefined)
    }
    if (unflushed === undefined) {
      const made = new UnflushedCell(key, after, isView, before !== undefined)
      this.cells.set(key, made)
      this.order.insert(key, made)
    } else unflushed.set(after, isView)
    return false
  }

  /** Removes the cell of a key. The table must have its current state. */
  remove(key: Key): void {
    if (this.cells.delete(key)) this.order.remove(key)
  }

  /** Counts the bytes of a new log row. */
  addLogBytes(bytes: number): void {
    this.logBytes += bytes
  }

  /** The cells, in key order. */
  entries(): ReadonlyArray<Entry> {
    return this.between("", afterAllKeys)
  }

  private between(start: Key, end: Key): ReadonlyArray<Entry> {
    const all: Array<Entry> = []
    this.order.forEach(start, end, (unflushed) => all.push(unflushed) > 0)
    return all
  }

  /** How many of the keys have no row in the table. */
  get notInTable(): number {
    let count = 0
    for (const { isInTable } of this.cells.values()) if (!isInTable) count++
    return count
  }

  /** Call it when all cells were written to the table. */
  clear(): void {
    this.flush = undefined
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
      // `limit` rows are enough. If a cell here replaces one of the rows, it takes that row's place in the result.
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
