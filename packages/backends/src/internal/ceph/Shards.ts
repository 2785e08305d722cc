/**
 * Loads cells (keys with their values) from Ceph into the memory of this process.
 *
 * A commit is first written to a log. Later, a flush copies its cells to the shards. A shard is an object with the
 * cells of one range of keys.
 *
 * A shard may be newer than the log that this process has read, or a flush may end during the read. Then the result is
 * dropped, and the read is retried.
 */
import type { Entry, Range } from "@weft/domain/core/commits/Commit"
import { successor, type Key } from "@weft/domain/core/keys/Key"
import { locking, type QueryResult, type Query } from "./Cluster.ts"
import type { HeadObject } from "./Head.ts"
import type { LogReader } from "./LogReader.ts"
import type { Shard } from "./headCodec.ts"
import {
  beforeCell,
  cellName,
  cellPrefix,
  cellsPerIndexEntry,
  indexName,
  indexPrefix,
  keyOf,
  keyOfIndexName,
  shardHeaderName
} from "./omapKeys.ts"
import { PageSize } from "./PageSize.ts"
import { partlyRestored } from "./radosError.ts"
import type { LocalState } from "./LocalState.ts"
import { decodeCell, decodeShardHeader } from "./shardCodec.ts"
import { afterAllKeys } from "./Unflushed.ts"

/** The maximum number of entries that a Ceph storage server (OSD) returns. */
const maxEntries = 1024

/** If the first part of a range is in memory already, a read loads this many cells more than its limit. */
const readAheadCells = 16

/** The keys from `start` up to `end` in the shard `object`. */
interface ShardRange {
  readonly object: string
  readonly start: Key
  readonly end: Key
}

/** All cells of a shard from `start` up to `end`. */
interface LoadedRange {
  readonly start: Key
  readonly end: Key
  readonly rows: ReadonlyArray<Entry>
}

/** Returns the index of the shard with a key. */
export const shardOf = (shards: ReadonlyArray<Shard>, key: Key): number =>
  Math.max(
    shards.findLastIndex(({ start }) => start <= key),
    0
  )

export class Shards {
  private readonly head: HeadObject
  private readonly localState: LocalState
  private readonly logReader: LogReader
  private readonly storeLabel: string

  constructor(head: HeadObject, localState: LocalState, logReader: LogReader, storeLabel: string) {
    this.head = head
    this.localState = localState
    this.logReader = logReader
    this.storeLabel = storeLabel
  }

  /** Loads what is not in memory. Other cells may have been evicted when it returns. */
  async load(keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>): Promise<void> {
    await Promise.all([this.loadKeys(keys), ...ranges.map((range) => this.loadRange(range))])
  }

  private async loadKeys(keys: ReadonlyArray<Key>): Promise<void> {
    const { localState } = this
    for (;;) {
      const missing = keys.filter((key) => !localState.has(key))
      if (missing.length === 0) return
      const { shards } = localState.head
      const byShard = new Map<number, Array<Key>>()
      for (const key of missing) {
        const shard = shardOf(shards, key)
        const shardKeys = byShard.get(shard)
        if (shardKeys === undefined) byShard.set(shard, [key])
        else if (shardKeys.length < maxEntries - 1) shardKeys.push(key)
      }
      await Promise.all(
        Array.from(byShard, ([shard, shardKeys]) => this.loadFromShard(shards[shard]!.object, shardKeys))
      )
    }
  }

  private async loadFromShard(object: string, keys: ReadonlyArray<Key>): Promise<void> {
    await this.read(object, { names: keys.map(cellName) }, (found) => {
      const rows = new Map(found.entries.map(decodeCell).map((row) => [row.key, row]))
      for (const key of keys) {
        const row = rows.get(key)
        this.localState.addFromShards(key, successor(key), row === undefined ? [] : [row])
      }
    })
  }

  private async loadRange(range: Range): Promise<void> {
    const { localState } = this
    let pageSize: PageSize | undefined
    while (localState.range(range) === undefined) {
      const isReverse = range.reverse === true
      const missing = localState.firstMissing(range)
      // Reads from the first gap to the end of the range, and not only to the end of that gap. Single cells in memory
      // leave many small gaps, each of which would need a read.
      const start = isReverse ? range.start : missing.start
      const end = isReverse ? missing.end : range.end
      // If the first part of the range is in memory, the caller is probably working through it, like the consumer of a
      // queue. It will soon want more, so this reads ahead.
      const isContinued = start !== range.start || end !== range.end
      pageSize ??= new PageSize((range.limit ?? Infinity) + (isContinued ? readAheadCells : 0))
      const { shards } = localState.head
      const i = isReverse ? shards.findLastIndex((shard) => shard.start < end) : shardOf(shards, start)
      const shard = shards[i]!
      const shardRange = {
        object: shard.object,
        start: start > shard.start ? start : shard.start,
        end: end < (shards[i + 1]?.start ?? afterAllKeys) ? end : shards[i + 1]!.start
      }
      if (isReverse) await this.loadLast(shardRange, pageSize)
      else pageSize.add((await this.loadFirst(shardRange, pageSize.next))?.rows ?? [])
    }
  }

  /** Loads the first `max` cells of a range. Returns `undefined` if the read must be retried. */
  private loadFirst({ end, object, start }: ShardRange, max: number): Promise<LoadedRange | undefined> {
    return this.read(object, { after: beforeCell(start), max, prefix: cellPrefix(start, end) }, (found) => {
      const loaded = loadedRangeOf(found, start, end)
      this.localState.addFromShards(loaded.start, loaded.end, loaded.rows)
      return loaded
    })
  }

  /** Loads the last page of a range. Stops if the shards change, because its keys may be in another one then. */
  private async loadLast(shardRange: ShardRange, pageSize: PageSize): Promise<void> {
    const { shardState } = this.localState
    const last = await this.findLast(shardRange, pageSize.next)
    if (last === undefined) return
    let { start } = last
    // Asks for one more cell than `findLast` has counted, so that the same read shows where the range ends.
    for (
      let max = last.cells + 1;
      start < shardRange.end && this.localState.shardState === shardState;
      max = pageSize.next
    ) {
      const loaded = await this.loadFirst({ ...shardRange, start }, max)
      if (loaded === undefined) return
      pageSize.add(loaded.rows)
      start = loaded.end
    }
  }

  /**
   * Finds the key at which the last `max` cells of a range begin, without reading values. Ceph can only read forwards.
   * So each shard has an index that lists some of its keys in descending order (`omapKeys.ts`). That index gives a key
   * near the wanted one, and the names of the cells after it give the exact one. An inexact result only makes the read
   * more expensive, and never wrong.
   */
  private async findLast(
    { end, object, start }: ShardRange,
    max: number
  ): Promise<{ readonly start: Key; readonly cells: number } | undefined> {
    const steps = Math.ceil(max / cellsPerIndexEntry) + 1
    const near = await this.read(
      object,
      { after: indexName(end), max: steps, prefix: indexPrefix },
      ({ entries, hasMore }) => (hasMore ? keyOfIndexName(entries.at(-1)![0]) : start)
    )
    if (near === undefined) return undefined
    const from = near > start ? near : start
    const keys: Array<Key> = []
    for (let after = beforeCell(from); ; after = cellName(keys.at(-1)!)) {
      const page = await this.read(
        object,
        { after, max: (steps + 2) * cellsPerIndexEntry, onlyNames: true },
        (found) => found
      )
      if (page === undefined) return undefined
      const inRange = page.entries.map(([name]) => keyOf(name)).filter((key) => key < end)
      keys.push(...inRange)
      if (!page.hasMore || inRange.length < page.entries.length) break
    }
    return keys.length > max ? { start: keys.at(-max)!, cells: max } : { start: from, cells: keys.length }
  }

  /**
   * Runs a query on a shard and gives the result to `use`, unless the shard is newer than the local state, or the
   * shards have changed meanwhile. Returns `undefined` if the read must be retried.
   */
  private async read<A>(object: string, query: Query, use: (found: QueryResult) => A): Promise<A | undefined> {
    const { localState } = this
    const { shardState } = localState
    const result = await this.head.read(object, [{ names: [shardHeaderName] }, query], locking.wait)
    // The object is missing: the shard was dropped, or nothing was written to it yet. The log tells which.
    if (result === undefined) await this.logReader.catchUp()
    const [first, found] = result ?? [emptyResult, emptyResult]
    const header = decodeShardHeader(first!.entries[0]?.[1])
    if (header.since > localState.seq) {
      await this.logReader.catchUp()
      // The shard was written for a row that the log does not have even now. So the log was restored from an older copy
      // than the shard.
      if (header.since > localState.seq) throw partlyRestored(this.storeLabel)
      return undefined
    }
    return localState.shardState === shardState ? use(found!) : undefined
  }
}

const emptyResult: QueryResult = { entries: [], hasMore: false }

/** The part of [start, end) that a page of cells covers. */
const loadedRangeOf = ({ entries, hasMore }: QueryResult, start: Key, end: Key): LoadedRange => {
  const rows = entries.map(decodeCell)
  const firstBeyondEnd = rows.findIndex(({ key }) => key >= end)
  if (firstBeyondEnd >= 0) return { start, end, rows: rows.slice(0, firstBeyondEnd) }
  const last = rows.at(-1)
  return hasMore && last !== undefined ? { start, end: successor(last.key), rows } : { start, end, rows }
}
