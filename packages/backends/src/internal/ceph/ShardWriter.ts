/**
 * Writes cells (keys with their values) to a shard, which is a Ceph object with the cells of one key range.
 *
 * Each write checks a mark that the previous write has set. So if two processes flush to the same shard, one of them
 * stops, and a write that was delayed does nothing.
 */
import { type Cluster, locking } from "./Cluster.ts"
import { cellName, markName } from "./omapKeys.ts"
import { outcomeOf } from "./radosError.ts"
import { decodeMark, encodeCell, encodeMark, type Mark } from "./shardCodec.ts"
import type { CellChange } from "./Unflushed.ts"

/** Cells and bytes in one write. An osd does nothing else for the object meanwhile. */
const cellsPerWrite = 1000
const bytesPerWrite = 8 * 1024 * 1024

/** Entries to write, and names of those to remove. */
export interface EntryChanges {
  readonly put: ReadonlyArray<readonly [name: string, value: Uint8Array]>
  readonly remove?: ReadonlyArray<string>
  readonly removeRange?: readonly [start: string, end: string]
}

export class ShardWriter {
  readonly object: string
  mark: Mark
  private readonly cluster: Cluster
  private guard: Uint8Array

  private constructor(cluster: Cluster, object: string, guard: Uint8Array) {
    this.cluster = cluster
    this.object = object
    this.guard = guard
    this.mark = decodeMark(guard)
  }

  /** Returns `undefined` if the shard can't be read now. */
  static async open(cluster: Cluster, object: string): Promise<ShardWriter | undefined> {
    const found = await cluster.read(object, [{ names: [markName] }], locking.wait)
    if (typeof found !== "number")
      return new ShardWriter(cluster, object, found[0]!.entries[0]?.[1] ?? new Uint8Array())
    return outcomeOf(found) === "refused" ? new ShardWriter(cluster, object, new Uint8Array()) : undefined
  }

  /** Writes all changes at once. Returns `false` if another process has written, or the outcome is unknown. */
  async write(changes: EntryChanges, mark: Mark): Promise<boolean> {
    const next = encodeMark(mark)
    const code = await this.cluster.write(this.object, {
      create: true,
      expect: [[markName, this.guard]],
      ...changes,
      put: [...changes.put, [markName, next]]
    })
    if (code < 0) return false
    this.guard = next
    this.mark = mark
    return true
  }

  /** Brings the shard up to log row `seq`. `changes` has all cells that changed since the last flush, or more. */
  async flush(changes: ReadonlyArray<Readonly<CellChange>>, seq: number): Promise<boolean> {
    if (this.mark.flushedTo >= seq) return true
    for (let from = 0; from < changes.length;) {
      const put: Array<readonly [string, Uint8Array]> = []
      const remove: Array<string> = []
      let { bytes, cells } = this.mark
      let size = 0
      const start = from
      for (; from < changes.length && from - start < cellsPerWrite && size < bytesPerWrite; from++) {
        const { cell, isInShard, key } = changes[from]!
        const name = cellName(key)
        const cellBytes = cell === undefined ? bytes / Math.max(cells, 1) : name.length + cell.value.size
        if (cell === undefined) remove.push(name)
        else put.push([name, encodeCell(cell)])
        size += cellBytes
        if (isInShard === (cell !== undefined)) continue
        cells = Math.max(0, cells + (isInShard ? -1 : 1))
        bytes = Math.max(0, bytes + (isInShard ? -cellBytes : cellBytes))
      }
      const flushedTo = from === changes.length ? seq : this.mark.flushedTo
      const since = Math.max(this.mark.since, seq)
      if (!(await this.write({ put, remove }, { flushedTo, since, cells, bytes }))) return false
    }
    return true
  }
}
