/**
 * Copies changed data from the log of a store in Ceph to its shards. A shard is an object with the cells (keys with
 * their values) of one key range. Also splits shards that have grown too large, and deletes empty ones.
 *
 * Any process may do this at any time beside the commits, even several at once. Shards may be newer than the log says,
 * because readers apply the changes of the log to what they find there. A flush takes effect when a commit has recorded
 * it.
 */
import { randomBytes } from "node:crypto"
import { type Key, successor } from "@weft/domain/core/keys/Key"
import { locking, type Cluster } from "./Cluster.ts"
import type { Committer } from "./Committer.ts"
import type { LogReader } from "./LogReader.ts"
import { beforeCell, cellName, keyOf } from "./omapKeys.ts"
import { outcomeOf } from "./radosError.ts"
import type { LocalState } from "./LocalState.ts"
import { shardOf } from "./Shards.ts"
import { ShardWriter } from "./ShardWriter.ts"
import { afterAllKeys, type CellChange } from "./Unflushed.ts"

export interface Options {
  /** Log rows after which changed cells are flushed. */
  readonly flushRows: number
  /** Cells of a shard at which it is split. Ceph warns of objects with 200,000 entries or 1 GiB in them. */
  readonly shardCells: number
}

/** Size of the rows at which cells are flushed, in bytes. */
const flushBytes = 4 * 1024 * 1024

/** Size of a shard at which it is split, in bytes. */
const shardBytes = 256 * 1024 * 1024

/** Cells that are copied at once, and their size in bytes. */
const copyCells = 1000
const copyBytes = 4 * 1024 * 1024

/** The end of all names of cells. */
const afterCells = "d"

interface Parts {
  readonly cluster: Cluster
  readonly localState: LocalState
  readonly logReader: LogReader
  readonly committer: Committer
}

export class Flusher {
  private readonly parts: Parts
  private readonly options: Options
  private running: Promise<void> | undefined
  /** Shards whose last changes were deletions. Stay here until they are dropped, or cells are found in them. */
  private readonly emptied = new Set<string>()
  private isClosed = false

  constructor(parts: Parts, options: Options) {
    this.parts = parts
    this.options = options
  }

  /** Starts a flush if it is time for one. Call it after each commit of this process. */
  flushIfDue(): void {
    const { seq, unflushed } = this.parts.localState
    if (this.running !== undefined || this.isClosed) return
    if (seq % this.options.flushRows !== 0 && unflushed.bytes < flushBytes) return
    this.running = this.run()
      // The cells stay in the log, and the next flush has them.
      .catch(() => {})
      .finally(() => (this.running = undefined))
  }

  /** Waits for a flush, and records it. Else, if each process commits little, the log would grow without end. */
  async close(): Promise<void> {
    const { committer } = this.parts
    this.isClosed = true
    await this.running
    if (committer.validLayout !== undefined) await committer.commitLayout()
  }

  private async run(): Promise<void> {
    const { cluster, committer, logReader, localState } = this.parts
    const { head, shardState } = localState
    const { seq, shards } = head
    if (localState.safeSeq < seq) return
    const parts = Map.groupBy(localState.unflushed.entries(), ({ key }) => shardOf(shards, key))
    const large: Array<string> = []
    for (const [i, part] of parts) {
      const { object } = shards[i]!
      const writer = await ShardWriter.open(cluster, object)
      if (writer === undefined) return
      if (writer.mark.since > seq) await logReader.catchUp()
      // If the log went back to an older copy, the shard does not have the rows that its mark names.
      if (writer.mark.since > localState.seq || !(await writer.flush(part, seq))) return
      if (this.isLarge(writer)) large.push(object)
      else if (i > 0 && part.every(({ cell }) => cell === undefined)) this.emptied.add(object)
    }
    committer.nextLayout = { flushedTo: seq, shards, shardState }
    for (const object of [...this.emptied].toReversed()) {
      if (this.isClosed) return
      await committer.commitLayout()
      if (await this.dropIfEmpty(object)) this.emptied.delete(object)
    }
    for (let object = large.pop(); object !== undefined && !this.isClosed; object = large.pop()) {
      const old = await ShardWriter.open(cluster, object)
      if (old === undefined || !this.isLarge(old)) continue
      await committer.commitLayout()
      const created = await this.split(old)
      if (created !== undefined) large.push(object, created)
    }
  }

  /**
   * Drops a shard if it has no cells. From then on, the shard before it has its keys. Returns `false` if this must be
   * tried again, for example because another process has just flushed.
   */
  private async dropIfEmpty(object: string): Promise<boolean> {
    const { cluster, committer, localState } = this.parts
    const { head, shardState } = localState
    const i = head.shards.findIndex((shard) => shard.object === object)
    if (i < 1) return true
    const { start } = head.shards[i]!
    const end = head.shards[i + 1]?.start ?? afterAllKeys
    const found = await cluster.read(object, [{ after: beforeCell(start), max: 1, onlyNames: true }], locking.wait)
    if (typeof found === "number") return outcomeOf(found) === "refused"
    const next = found[0]!.entries[0]
    if (next !== undefined && keyOf(next[0]) < end) return true
    const before = await ShardWriter.open(cluster, head.shards[i - 1]!.object)
    // It may already have cells of these keys if this process does not know all rows.
    if (before === undefined || before.mark.since > head.seq) return false
    // Cells that a split has left behind there would come back.
    const removeRange = [beforeCell(start), end === afterAllKeys ? afterCells : beforeCell(end)] as const
    if (!(await before.write({ put: [], removeRange }, before.mark))) return false
    committer.nextLayout = { flushedTo: head.flushedTo, shards: head.shards.toSpliced(i, 1), shardState }
    await committer.commitLayout()
    if (localState.head.shards.some((shard) => shard.object === object)) return false
    await cluster.delete(object)
    return true
  }

  private isLarge({ mark }: ShardWriter): boolean {
    return mark.cells > this.options.shardCells || mark.bytes > shardBytes
  }

  /** Moves the upper half of a shard to a new one, and returns that. */
  private async split(old: ShardWriter): Promise<string | undefined> {
    const { cluster, localState } = this.parts
    const { head, loadCount } = localState
    const i = head.shards.findIndex(({ object }) => object === old.object)
    if (i < 0) return undefined
    const { start } = head.shards[i]!
    const end = head.shards[i + 1]?.start ?? afterAllKeys
    const middle = await this.middleOf(old, start, end)
    if (middle === undefined) return undefined
    const created = await ShardWriter.open(cluster, `cells-${randomBytes(9).toString("base64url")}`)
    if (created === undefined) return undefined
    // All changes from here on stay in memory, so that they can be put on top of the copy.
    localState.keepUnflushedAfter = localState.head.flushedTo
    try {
      const pages = await this.copyRange(old, created, middle, end)
      if (pages === undefined) {
        await cluster.delete(created.object)
        return undefined
      }
      // If it is not certain whether the new shard is in use, it stays.
      if (!(await this.commitSplit(old, created, middle, end, loadCount))) return undefined
      await this.removeMoved(old.object, pages, end)
      return created.object
    } finally {
      localState.keepUnflushedAfter = Infinity
    }
  }

  private async middleOf({ mark, object }: ShardWriter, start: Key, end: Key): Promise<Key | undefined> {
    let after = beforeCell(start)
    for (let left = Math.floor(mark.cells / 2); !this.isClosed;) {
      const found = await this.parts.cluster.read(
        object,
        [{ after, max: Math.min(left, copyCells), onlyNames: true }],
        locking.wait
      )
      const last = typeof found === "number" ? undefined : found[0]!.entries.at(-1)
      if (last === undefined) return undefined
      after = last[0]
      left -= copyCells
      const key = keyOf(after)
      if (key >= end) return undefined
      if (left <= 0) return successor(key)
    }
    return undefined
  }

  /** Copies the cells of [from, end). Returns the first name of each page. */
  private async copyRange(
    old: ShardWriter,
    created: ShardWriter,
    from: Key,
    end: Key
  ): Promise<Array<string> | undefined> {
    const { bytes, cells } = old.mark
    const max = Math.max(1, Math.min(copyCells, Math.floor((copyBytes * cells) / Math.max(bytes, 1))))
    const pages: Array<string> = []
    const last = cellName(end)
    for (let after = beforeCell(from); !this.isClosed;) {
      const found = await this.parts.cluster.read(old.object, [{ after, max }], locking.wait)
      if (typeof found === "number") return undefined
      const [{ entries, hasMore }] = found as [(typeof found)[number]]
      const put = end === afterAllKeys ? entries : entries.filter(([name]) => name < last)
      if (put.length > 0) {
        pages.push(put[0]![0])
        const size = put.reduce((sum, [name, value]) => sum + name.length + value.length, 0)
        const mark = { ...created.mark, cells: created.mark.cells + put.length, bytes: created.mark.bytes + size }
        if (!(await created.write({ put }, mark))) return undefined
      }
      if (!hasMore || put.length < entries.length) return pages
      after = entries.at(-1)![0]
    }
    return undefined
  }

  /** Brings the new shard up to date, and commits that it exists. Starts again if another process has flushed. */
  private async commitSplit(
    old: ShardWriter,
    created: ShardWriter,
    start: Key,
    end: Key,
    loadCount: number
  ): Promise<boolean> {
    const { committer, logReader, localState } = this.parts
    while (!this.isClosed) {
      await logReader.catchUpSafely()
      const { head, safeSeq, shardState } = localState
      if (head.shards.some(({ object }) => object === created.object)) return true
      const i = head.shards.findIndex(({ object }) => object === old.object)
      if (localState.loadCount !== loadCount || i < 0 || (head.shards[i + 1]?.start ?? afterAllKeys) !== end)
        return false
      if (safeSeq < head.seq) continue
      const changes: ReadonlyArray<Readonly<CellChange>> = localState.unflushed
        .entries()
        .filter(({ key }) => start <= key && key < end)
      if (changes.length > 0 && !(await created.flush(changes, head.seq))) return false
      const shards = head.shards.toSpliced(i + 1, 0, { start, object: created.object })
      committer.nextLayout = { flushedTo: head.flushedTo, shards, shardState }
      await committer.commitLayout()
    }
    return false
  }

  /** Removes the cells that are now in another shard. Whoever does not know of that one yet, must not read this one. */
  private async removeMoved(object: string, pages: ReadonlyArray<string>, end: Key): Promise<void> {
    const { cluster, localState } = this.parts
    const since = localState.seq
    for (const [i, page] of pages.entries()) {
      const writer = await ShardWriter.open(cluster, object)
      if (writer === undefined) return
      const { mark } = writer
      const left = { cells: mark.cells / 2, bytes: mark.bytes / 2 }
      const next = { ...mark, since: Math.max(mark.since, since), ...(i === 0 ? left : {}) }
      const removeRange = [page, pages[i + 1] ?? (end === afterAllKeys ? afterCells : cellName(end))] as const
      // Cells that stay behind only take space.
      await writer.write({ put: [], removeRange }, next)
    }
  }
}
