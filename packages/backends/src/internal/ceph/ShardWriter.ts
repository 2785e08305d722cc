/**
 * Writes cells (keys with their values) to a shard, which is a Ceph object with the cells of one key range.
 * `Flusher.ts` opens one for each shard that it flushes or splits.
 *
 * Each write checks that the shard's header is as the previous write has left it (`shardCodec.ts`). So if two processes
 * flush to the same shard, one of them stops, and a write that was delayed does nothing. The header also counts the
 * cells, so that a split comes in time.
 */
import type { Key } from "@weft/domain/core/keys/Key"
import { type Cluster, locking, type Query, type QueryResult } from "./Cluster.ts"
import { beforeCell, cellName, indexNamesOf, shardHeaderName } from "./omapKeys.ts"
import { codes, outcomeOf } from "./radosError.ts"
import { decodeShardHeader, encodeCell, encodeShardHeader, type ShardHeader } from "./shardCodec.ts"
import type { CellChange } from "./Unflushed.ts"

/** Cells and bytes in one write or read. An osd does nothing else for the object meanwhile. */
const cellsPerWrite = 1000
const bytesPerWrite = 4 * 1024 * 1024

type Entries = QueryResult["entries"]

export class ShardWriter {
  readonly object: string
  header: ShardHeader
  private readonly cluster: Cluster
  /** The encoded header, as this writer has read or written it last. The next write expects to find these bytes. */
  private expectedHeader: Uint8Array

  private constructor(cluster: Cluster, object: string, expectedHeader: Uint8Array) {
    this.cluster = cluster
    this.object = object
    this.expectedHeader = expectedHeader
    this.header = decodeShardHeader(expectedHeader)
  }

  /** Returns `undefined` if the shard can't be read now. */
  static async open(cluster: Cluster, object: string): Promise<ShardWriter | undefined> {
    const found = await cluster.read(object, [{ names: [shardHeaderName] }], locking.wait)
    if (typeof found !== "number")
      return new ShardWriter(cluster, object, found[0]!.entries[0]?.[1] ?? new Uint8Array())
    // A shard that does not exist yet gets an empty header. Its first write creates it.
    return outcomeOf(found) === "refused" ? new ShardWriter(cluster, object, new Uint8Array()) : undefined
  }

  /** How many cells to read at a time. */
  private get pageCells(): number {
    const { bytes, cells } = this.header
    if (cells === 0) return cellsPerWrite
    return Math.max(1, Math.min(cellsPerWrite, Math.floor((bytesPerWrite * cells) / Math.max(bytes, 1))))
  }

  /** Reads the next cells after the name `after`. Returns `undefined` if the shard can't be read now. */
  page(after: string): Promise<QueryResult | undefined> {
    return this.read({ after, max: this.pageCells })
  }

  /** Adds cells that the shard does not have. */
  add(put: Entries): Promise<boolean> {
    return this.write({ put }, [], this.header)
  }

  /** Brings the shard up to log row `seq`. `changes` has all cells that changed since the last flush, or more. */
  async flush(changes: ReadonlyArray<Readonly<CellChange>>, seq: number): Promise<boolean> {
    if (this.header.flushedTo >= seq) return true
    for (let from = 0; from < changes.length;) {
      const put: Array<Entries[number]> = []
      const remove: Array<string> = []
      const last = Math.min(changes.length, from + this.pageCells)
      for (let size = 0; from < last && size < bytesPerWrite; from++) {
        const { cell, key } = changes[from]!
        if (cell === undefined) remove.push(cellName(key))
        else put.push([cellName(key), encodeCell(cell)])
        size += cell?.value.size ?? 0
      }
      // The header counts the cells and bytes of the shard, so the write must know which cells it replaces. The log
      // can't tell that, because flushes may overlap or stop halfway. So these cells are read.
      const replaced = await this.read({ names: [...put.map(([name]) => name), ...remove] })
      const flushedTo = from === changes.length ? seq : this.header.flushedTo
      const since = Math.max(this.header.since, seq)
      if (replaced === undefined || !(await this.write({ put, remove }, replaced.entries, { flushedTo, since })))
        return false
    }
    return true
  }

  /** Removes the cells from the key `end` on. As of log row `seq`, other shards have these keys. */
  async removeFrom(end: Key, seq: number): Promise<boolean> {
    for (;;) {
      const page = await this.page(beforeCell(end))
      if (page === undefined) return false
      if (page.entries.length === 0) return true
      const remove = page.entries.map(([name]) => name)
      // Raising `since` makes a process that has not read row `seq` read the log first. Otherwise it would look for
      // these keys here, and take them for absent.
      const since = Math.max(this.header.since, seq)
      if (!(await this.write({ put: [], remove }, page.entries, { ...this.header, since }))) return false
    }
  }

  /**
   * Changes only the header, so that the next write of each flush in progress fails. A process that begins a flush
   * later must first have read log row `seq`.
   */
  fence(seq: number): Promise<boolean> {
    return this.write({ put: [] }, [], { ...this.header, since: Math.max(this.header.since, seq) })
  }

  private async read(query: Query): Promise<QueryResult | undefined> {
    const found = await this.cluster.read(this.object, [query], locking.wait)
    if (typeof found !== "number") return found[0]!
    return found === codes.notFound ? { entries: [], hasMore: false } : undefined
  }

  /**
   * Writes all changes together. `replaced` are the cells that they overwrite or remove. Returns `false` if another
   * process has written, or the outcome is unknown.
   */
  private async write(
    { put, remove = [] }: { readonly put: Entries; readonly remove?: ReadonlyArray<string> },
    replaced: Entries,
    { flushedTo, since }: Pick<ShardHeader, "flushedTo" | "since">
  ): Promise<boolean> {
    const cells = Math.max(0, this.header.cells + put.length - replaced.length)
    const bytes = Math.max(0, this.header.bytes + sizeOf(put) - sizeOf(replaced))
    const header = { flushedTo, since, cells, bytes, writes: this.header.writes + 1 }
    const next = encodeShardHeader(header)
    const index = indexNamesOf(put.map(([name]) => name)).map((name) => [name, new Uint8Array()] as const)
    const code = await this.cluster.write(this.object, {
      create: true,
      expect: [[shardHeaderName, this.expectedHeader]],
      put: [...put, ...index, [shardHeaderName, next]],
      remove: [...remove, ...indexNamesOf(remove)]
    })
    if (code < 0) return false
    this.expectedHeader = next
    this.header = header
    return true
  }
}

const sizeOf = (entries: Entries): number => entries.reduce((sum, [name, value]) => sum + name.length + value.length, 0)
