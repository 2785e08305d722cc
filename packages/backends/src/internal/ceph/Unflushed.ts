/**
 * The memtable of a store in Ceph, for `LocalState.ts`: the cells that have changed since the last flush. They are in
 * the commit log. A flush copies them to the shard objects, which until then may have older versions. No I/O.
 *
 * Deleted cells are kept as tombstones, which hide the cells in the shards.
 */
import type { Cell, Entry, KeyChange } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { OrderedKeys } from "@weft/domain/core/keys/OrderedKeys"
import { detached } from "../shared/logCodec.ts"

/** The latest change of one cell. */
export interface CellChange {
  readonly key: Key
  /** `undefined`: deleted. */
  cell: Cell | undefined
  /** Number of the last log row that changed it. */
  seq: number
}

export class Unflushed {
  private changes = new Map<Key, CellChange>()
  private order = new OrderedKeys<CellChange>()
  private rows: Array<{ readonly seq: number; readonly bytes: number; readonly writes: number }> = []
  /** Size of the log rows since the last flush, in bytes. */
  bytes = 0
  /** The number of cell changes in these log rows. A cell counts once for each row that changes it. */
  writes = 0
  /** The cells that `apply` has counted for the current row. `addRow` ends that row. */
  private writesOfRow = 0

  get cells(): number {
    return this.changes.size
  }

  addRow(seq: number, bytes: number): void {
    this.rows.push({ seq, bytes, writes: this.writesOfRow })
    this.bytes += bytes
    this.writes += this.writesOfRow
    this.writesOfRow = 0
  }

  get(key: Key): CellChange | undefined {
    return this.changes.get(key)
  }

  apply({ after, key }: KeyChange, seq: number): void {
    const change = this.changes.get(key)
    if (change?.seq !== seq) this.writesOfRow++
    if (change === undefined) {
      const made: CellChange = { key, cell: after, seq }
      this.changes.set(key, made)
      this.order.insert(key, made)
    } else {
      change.cell = after
      change.seq = seq
    }
  }

  /** All changes in key order, as they are now. */
  entries(): ReadonlyArray<Readonly<CellChange>> {
    const all: Array<CellChange> = []
    this.order.forEach("", afterAllKeys, (change) => all.push({ ...change }) > 0)
    return all
  }

  /** Removes and returns the changes up to log row `seq`. */
  removeFlushed(seq: number): ReadonlyArray<CellChange> {
    const removed: Array<CellChange> = []
    const left: Array<CellChange> = []
    this.order.forEach("", afterAllKeys, (change) => (change.seq <= seq ? removed : left).push(change) > 0)
    this.changes = new Map(left.map((change) => [change.key, change]))
    this.order = new OrderedKeys()
    for (const change of left) this.order.insert(change.key, change)
    this.rows = this.rows.filter((row) => row.seq > seq)
    this.bytes = this.rows.reduce((sum, { bytes }) => sum + bytes, 0)
    this.writes = this.rows.reduce((sum, { writes }) => sum + writes, 0)
    return removed
  }

  /** Applies the changes to `rows`, which are the cells that the shards have in [start, end). */
  mergeInto(start: Key, end: Key, rows: ReadonlyArray<Entry>): ReadonlyArray<Entry> {
    const merged: Array<Entry> = []
    let next = 0
    this.order.forEach(start, end, ({ cell, key }) => {
      while (next < rows.length && rows[next]!.key < key) merged.push(rows[next++]!)
      if (rows[next]?.key === key) next++
      if (cell !== undefined) merged.push({ key, cell: detached(cell) })
      return true
    })
    return next === 0 && merged.length === 0 ? rows : merged.concat(rows.slice(next))
  }
}

/** Sorts after every key, since keys are latin1. */
export const afterAllKeys: Key = "\u0100"
