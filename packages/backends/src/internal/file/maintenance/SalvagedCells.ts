/**
 * Lets `salvage.ts` read and write the cells of the copy that it makes, to correct the sizes and indexes of
 * collections. It works on the blocks directly, because the copy has no cells in its log. Use it within a write
 * transaction.
 */
import type { Version } from "@weft/domain/core/commits/Version"
import type { Key } from "@weft/domain/core/keys/Key"
import { fromCounter, toCounter, type Value } from "@weft/domain/core/values/Value"
import type { Cells } from "@weft/domain/internal/salvage"
import { CellWrite, writeCells } from "../blockWrites.ts"
import type { Database } from "../Database.ts"

/** Writes are buffered up to this many bytes, so that adjacent keys share one rewrite of their block. */
const maxPendingBytes = 1024 * 1024

export class SalvagedCells implements Cells {
  private readonly database: Database
  private readonly version: Version
  private readonly pending = new Map<Key, Value | undefined>()
  private pendingBytes = 0

  /** All written cells get `version`. */
  constructor(database: Database, version: Version) {
    this.database = database
    this.version = version
  }

  get(key: Key): Value | undefined {
    return this.pending.has(key) ? this.pending.get(key) : this.database.blockAt(key).find(key)?.value
  }

  *scan(start: Key, end: Key): Generator<{ readonly key: Key; readonly value: Value }> {
    this.flush()
    while (start < end) {
      const block = this.database.blockAt(start)
      for (const { cell, key } of block.entries()) if (start <= key && key < end) yield { key, value: cell.value }
      start = block.end
    }
  }

  set(key: Key, value: Value | undefined): void {
    this.pending.set(key, value)
    this.pendingBytes += key.length + (value?.size ?? 0)
    if (this.pendingBytes > maxPendingBytes) this.flush()
  }

  delete(key: Key): void {
    this.set(key, undefined)
  }

  add(key: Key, delta: number): void {
    const before = this.get(key)
    this.set(key, fromCounter(((before && toCounter(before)) ?? 0) + delta))
  }

  flush(): void {
    const { version } = this
    const writes = Array.from(this.pending, ([key, value]) => new CellWrite(key, value && { value, version }))
    writes.sort((a, b) => (a.key < b.key ? -1 : 1))
    writeCells(this.database, writes)
    this.pending.clear()
    this.pendingBytes = 0
  }
}
