/**
 * Copies changed data from the log of a store in Ceph to its shards. A shard is an object with the cells (keys with
 * their values) of one key range. Also splits shards that have grown too large, and deletes empty ones.
 *
 * Any process may flush, concurrently with commits. A lease chooses one process, but concurrent flushes do no harm.
 * Shards may be newer than the log says, because readers apply the changes of the log to what they find there. A flush
 * takes effect when a commit has recorded it.
 *
 * A *layout* is the list of shards that a commit records (`Committer.ts`).
 */
import { randomBytes, randomInt } from "node:crypto"
import { type Key, successor } from "@weft/domain/core/keys/Key"
import type { Backlog } from "./Backlog.ts"
import { locking, type Cluster } from "./Cluster.ts"
import type { Committer } from "./Committer.ts"
import { FlushLease } from "./FlushLease.ts"
import type { Head } from "./headCodec.ts"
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

/** After this many times `flushRows` without a flush, a process takes the lease from its holder. */
const overduePeriods = 4

/** Size of a shard at which it is split, in bytes. */
const shardBytes = 256 * 1024 * 1024

/** Names of cells that are read together. */
const namesPerPage = 1000

interface Dependencies {
  readonly backlog: Backlog
  readonly cluster: Cluster
  readonly localState: LocalState
  readonly logReader: LogReader
  readonly committer: Committer
}

export class Flusher {
  private readonly dependencies: Dependencies
  private readonly options: Options
  private readonly lease: FlushLease
  private running: Promise<void> | undefined
  /**
   * Shards that may be too large, or empty. A shard stays in this set until it has been split or dropped, or is found
   * to need neither. A later flush may never write to it again, and so would not notice it.
   */
  private readonly toResize = new Set<string>()
  private isClosed = false

  constructor(dependencies: Dependencies, options: Options) {
    this.dependencies = dependencies
    this.options = options
    this.lease = new FlushLease(dependencies.cluster)
  }

  /** Starts a flush if it is time for one. Call it after each commit of this process, and while a commit waits. */
  flushIfDue(): void {
    const { backlog, localState } = this.dependencies
    if (this.running !== undefined || this.isClosed) return
    const { flushedTo, seq } = localState.head
    const isPeriodic = seq % this.options.flushRows === 0
    if (!isPeriodic && !backlog.isDue && !this.hasOldRows) return
    // If the holder of the lease dies, another process normally takes over only after it has watched the lease for
    // `leaseMillis`. If no process lives that long, nobody would ever flush. So an overdue flush takes the lease
    // immediately.
    const isOverdue = isPeriodic && seq - flushedTo > overduePeriods * this.options.flushRows
    this.running = this.lease
      .run(() => this.run(isPeriodic), isOverdue)
      // A failed flush loses nothing. The cells stay in the log, and the next flush copies them.
      .catch(() => {})
      .finally(() => (this.running = undefined))
  }

  /** Whether rows beyond the limit `recentMillis` stay in the log only because they are not flushed. */
  private get hasOldRows(): boolean {
    const { committer, localState } = this.dependencies
    const { head, index, limits } = localState
    return (index.firstByAge(index.last.atMillis, limits.recentMillis) ?? 0) > (committer.validLayout ?? head).flushedTo
  }

  /**
   * Waits for a running flush, and commits its layout. Normally the next commit would do that. Without this step,
   * processes that each commit only a little would never record a flush, and the log would grow without end.
   */
  async close(): Promise<void> {
    const { committer } = this.dependencies
    this.isClosed = true
    await this.running
    if (committer.validLayout !== undefined) await committer.commitLayout()
  }

  /** Flushes, and then splits or drops the shards that need it. Runs under the lease. */
  private async run(isPeriodic: boolean): Promise<void> {
    const { backlog, committer, logReader } = this.dependencies
    // The last holder of the lease may have flushed just now.
    await logReader.catchUp()
    if (!isPeriodic && !backlog.isDue && !this.hasOldRows) return
    if (!(await this.flush())) return
    // Records the flush immediately, instead of with the next commit of this process. That commit may be far off, and
    // other processes would meanwhile wait for the flush, or repeat it.
    if (backlog.isDue) await committer.commitLayout()
    for (const object of this.toResize) {
      if (this.isClosed) return
      if (await this.resize(object)) this.toResize.delete(object)
      // Stops if commits are waiting for the next flush. With random keys, all shards become full at about the same
      // time, and writers must not have to wait for all these splits.
      if (backlog.isFull) return
    }
  }

  /**
   * Writes the unflushed cells to the shards, and sets the next layout. Returns `false` if it has stopped halfway. A
   * flush may first split a shard, and then start over. `resized` lists the shards for which it has done so already.
   */
  private async flush(resized: ReadonlyArray<string> = []): Promise<boolean> {
    const { cluster, committer, logReader, localState } = this.dependencies
    const { head, loadCount, shardState } = localState
    const { seq, shards } = head
    const byShard = Map.groupBy(localState.unflushed.entries(), ({ key }) => shardOf(shards, key))
    if (!(await logReader.isSafe(seq, loadCount))) return false
    for (const [i, changes] of byShard) {
      const { object } = shards[i]!
      const writer = await ShardWriter.open(cluster, object)
      if (writer === undefined) return false
      // Reads the log again in two cases. `header.since` is the newest log row whose cells the shard may have. If it is
      // above `seq`, this process has not read that row. If the shard has no header (`writes` is 0), it may have been
      // dropped, and a write would create it again, with only some of its cells.
      if (writer.header.since > seq || writer.header.writes === 0) await logReader.catchUp()
      // Another flush or a split was recorded meanwhile. These cells may have been moved and deleted since.
      if (localState.shardState !== shardState) return false
      // A shard can be overdue for its split: a process puts off splits while writers wait, and a short-lived process
      // may end before it gets to them. So a shard that would overflow is split before it is written. Each flush tries
      // that only once for a shard. If the unflushed changes delete the upper half of the shard, the split has nothing
      // to move, and would fail each time.
      if (this.wouldOverflow(writer, changes) && !resized.includes(object)) {
        await this.resize(object)
        return !this.isClosed && this.flush([...resized, object])
      }
      // If `header.since` is still ahead of the log, the log was restored from an older copy. The row numbers in the
      // header then mean other rows than those of this log, so the flush stops.
      if (writer.header.since > localState.seq || !(await writer.flush(changes, seq))) return false
      // The shard may be too large now. Or, if it has received only deletions, it may be empty. The first shard is
      // never dropped.
      if (this.isLarge(writer) || (i > 0 && changes.every(({ cell }) => cell === undefined))) this.toResize.add(object)
    }
    committer.nextLayout = { flushedTo: seq, shards, shardState }
    // A process may have ended before it could split or drop a shard. So each flush also checks one random shard.
    const other = randomInt(shards.length)
    if (!byShard.has(other)) this.toResize.add(shards[other]!.object)
    return true
  }

  /** Splits a shard until it is small enough, or drops it if it is empty. Returns `false` if this must be tried again. */
  private async resize(object: string): Promise<boolean> {
    const { committer, localState } = this.dependencies
    for (;;) {
      const writer = await this.trim(object)
      if (writer === undefined) return rangeOf(localState.head, object) === undefined
      const isEmpty = writer.header.cells === 0 && object !== localState.head.shards[0]!.object
      if (!isEmpty && !this.isLarge(writer)) return true
      // Commits the layout of the flush first. The split or drop sets a layout of its own, which would replace it.
      if (committer.validLayout !== undefined) await committer.commitLayout()
      if (isEmpty) return this.dropIfEmpty(object)
      const created = await this.split(writer)
      if (created === undefined) return false
      this.toResize.add(created)
    }
  }

  /**
   * Drops a shard if it has no cells. From then on, the shard before it has its keys. Returns `false` if this must be
   * tried again, for example because another process has just flushed.
   */
  private async dropIfEmpty(object: string): Promise<boolean> {
    const { cluster, committer, localState } = this.dependencies
    const { head, shardState } = localState
    const range = rangeOf(head, object)
    if (range === undefined || range.index === 0) return true
    const { end, index, start } = range
    const found = await cluster.read(object, [{ after: beforeCell(start), max: 1, onlyNames: true }], locking.wait)
    if (typeof found === "number") return outcomeOf(found) === "refused"
    const next = found[0]!.entries[0]
    if (next !== undefined && keyOf(next[0]) < end) return true
    // The previous shard gets the keys of this one. If a split has left old cells of these keys there, they would come
    // back. So they are removed first.
    const before = await this.trim(head.shards[index - 1]!.object)
    if (before === undefined || localState.shardState !== shardState) return false
    // Another process may be paused in a flush that began before that split, and could still write such cells. `fence`
    // changes the header of the shard, so the writes of that flush fail.
    if (!(await before.fence(head.seq))) return false
    committer.nextLayout = { flushedTo: head.flushedTo, shards: head.shards.toSpliced(index, 1), shardState }
    await committer.commitLayout()
    if (rangeOf(localState.head, object) !== undefined) return false
    await cluster.delete(object)
    return true
  }

  private isLarge({ header }: ShardWriter): boolean {
    return header.cells > this.options.shardCells || header.bytes > shardBytes
  }

  /** Whether a shard waits for its split, and the changes could take it beyond twice its limit. */
  private wouldOverflow(writer: ShardWriter, changes: ReadonlyArray<Readonly<CellChange>>): boolean {
    const { bytes, cells } = writer.header
    return (
      this.isLarge(writer) &&
      (cells + changes.length > 2 * this.options.shardCells ||
        bytes + this.dependencies.localState.unflushed.bytes > 2 * shardBytes)
    )
  }

  /** Opens a shard, and removes the cells that a split has copied to another one. Returns `undefined` if that fails. */
  private async trim(object: string): Promise<ShardWriter | undefined> {
    const { cluster, localState, logReader } = this.dependencies
    const writer = await ShardWriter.open(cluster, object)
    // The order matters: first the header, then the log. If the next shard is dropped, this one gets its keys, and
    // their cells must not be removed. A drop before the read of the log shows in the log. After a later drop, a flush
    // of those keys changes the header, so that the writes of `writer` fail.
    await logReader.catchUp()
    const { head, loadCount } = localState
    const range = rangeOf(head, object)
    if (writer === undefined || range === undefined || writer.header.since > head.seq) return undefined
    if (range.end === afterAllKeys) return writer
    const isTrimmed = (await logReader.isSafe(head.seq, loadCount)) && (await writer.removeFrom(range.end, head.seq))
    return isTrimmed ? writer : undefined
  }

  /** Copies the upper half of a shard to a new one, and returns the new object's name once a layout includes it. */
  private async split(old: ShardWriter): Promise<string | undefined> {
    const { cluster, localState } = this.dependencies
    const { head, loadCount } = localState
    const range = rangeOf(head, old.object)
    if (range === undefined) return undefined
    const { end, start } = range
    const middle = await this.middleOf(old, start, end)
    if (middle === undefined) return undefined
    const created = await ShardWriter.open(cluster, `cells-${randomBytes(9).toString("base64url")}`)
    if (created === undefined) return undefined
    // All changes from here on stay in memory, so that they can be put on top of the copy.
    localState.keepUnflushedAfter = localState.head.flushedTo
    try {
      const isCopied = await this.copyRange(old, created, middle, end)
      const outcome = isCopied ? await this.commitSplit(old, created, middle, end, loadCount) : "failed"
      if (outcome === "failed") await cluster.delete(created.object)
      return outcome === "done" ? created.object : undefined
    } finally {
      localState.keepUnflushedAfter = Infinity
    }
  }

  /** Returns the key that divides the cells of a shard into two halves, or `undefined` if it can't be found now. */
  private async middleOf({ header, object }: ShardWriter, start: Key, end: Key): Promise<Key | undefined> {
    let after = beforeCell(start)
    for (let left = Math.floor(header.cells / 2); !this.isClosed;) {
      const found = await this.dependencies.cluster.read(
        object,
        [{ after, max: Math.min(left, namesPerPage), onlyNames: true }],
        locking.wait
      )
      if (typeof found === "number") return undefined
      const last = found[0]!.entries.at(-1)
      if (last === undefined) return undefined
      after = last[0]
      left -= found[0]!.entries.length
      const key = keyOf(after)
      if (key >= end) return undefined
      if (left <= 0) return successor(key)
    }
    return undefined
  }

  /** Copies the cells of [from, end). */
  private async copyRange(old: ShardWriter, created: ShardWriter, from: Key, end: Key): Promise<boolean> {
    const last = cellName(end)
    for (let after = beforeCell(from); !this.isClosed;) {
      const page = await old.page(after)
      if (page === undefined) return false
      const { entries, hasMore } = page
      const put = end === afterAllKeys ? entries : entries.filter(([name]) => name < last)
      if (put.length > 0 && !(await created.add(put))) return false
      if (!hasMore || put.length < entries.length) return true
      after = entries.at(-1)![0]
    }
    return false
  }

  /**
   * Brings the new shard up to date, and commits a layout that includes it. Starts again if another process has flushed
   * meanwhile. The result `"failed"` means that no layout will ever include the new shard, so the caller may delete it.
   * After `"unknown"`, a layout may include it.
   */
  private async commitSplit(
    old: ShardWriter,
    created: ShardWriter,
    start: Key,
    end: Key,
    loadCount: number
  ): Promise<"done" | "failed" | "unknown"> {
    const { committer, logReader, localState } = this.dependencies
    let resultIfAborted: "failed" | "unknown" = "failed"
    while (!this.isClosed) {
      await logReader.catchUpSafely()
      const { head, safeSeq, shardState } = localState
      if (rangeOf(head, created.object) !== undefined) return "done"
      if (localState.loadCount !== loadCount) return resultIfAborted
      if (safeSeq < head.seq) continue
      const range = rangeOf(head, old.object)
      // Another process has split the shard, or dropped the next one.
      if (range?.end !== end) return "failed"
      const changes: ReadonlyArray<Readonly<CellChange>> = localState.unflushed
        .entries()
        .filter(({ key }) => start <= key && key < end)
      if (changes.length > 0 && !(await created.flush(changes, head.seq))) return resultIfAborted
      // Gives up if the new shard is empty, for two reasons. A split that moves nothing would be repeated without end.
      // And another process can drop an empty shard without writing to it. This loop would not notice that, and would
      // commit the dropped shard a second time.
      if (created.header.cells === 0) return resultIfAborted
      const shards = head.shards.toSpliced(range.index + 1, 0, { start, object: created.object })
      committer.nextLayout = { flushedTo: head.flushedTo, shards, shardState }
      resultIfAborted = "unknown"
      await committer.commitLayout()
      // The layout is neither committed nor outdated, so its write has failed, even with retries.
      if (committer.validLayout !== undefined) break
    }
    return resultIfAborted
  }
}

/** The keys [start, end) of a shard, and its position. `undefined` if the store does not use the object. */
const rangeOf = (
  { shards }: Head,
  object: string
): { readonly index: number; readonly start: Key; readonly end: Key } | undefined => {
  const index = shards.findIndex((shard) => shard.object === object)
  return index < 0 ? undefined : { index, start: shards[index]!.start, end: shards[index + 1]?.start ?? afterAllKeys }
}
