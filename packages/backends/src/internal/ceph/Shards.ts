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
import { locking, type Cluster, type QueryResult, type Query } from "./Cluster.ts"
import type { LogReader } from "./LogReader.ts"
import type { Shard } from "./headCodec.ts"
import { keyBetween } from "./keyBetween.ts"
import { beforeCell, cellName, markName } from "./omapKeys.ts"
import { codes, partlyRestored, toStoreError, outcomeOf } from "./radosError.ts"
import type { LocalState } from "./LocalState.ts"
import { decodeCell, decodeMark, type Mark } from "./shardCodec.ts"
import { afterAllKeys } from "./Unflushed.ts"

/** Entries that a Ceph storage server (OSD) returns at most. */
const maxEntries = 1024

/** Size of one reply that reads aim for, in bytes. */
const replyBytes = 4 * 1024 * 1024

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
  private readonly cluster: Cluster
  private readonly localState: LocalState
  private readonly logReader: LogReader
  private readonly storeLabel: string
  /** Estimated size of a cell, in bytes. */
  private cellBytes = replyBytes / 64

  constructor(cluster: Cluster, localState: LocalState, logReader: LogReader, storeLabel: string) {
    this.cluster = cluster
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
      const parts = new Map<number, Array<Key>>()
      for (const key of missing) {
        const shard = shardOf(shards, key)
        const part = parts.get(shard)
        if (part === undefined) parts.set(shard, [key])
        else if (part.length < maxEntries - 1) part.push(key)
      }
      await Promise.all(Array.from(parts, ([shard, part]) => this.loadPart(shards[shard]!.object, part)))
    }
  }

  private async loadPart(object: string, keys: ReadonlyArray<Key>): Promise<void> {
    await this.read(object, [{ names: keys.map(cellName) }], ([found]) => {
      const rows = new Map(found!.entries.map(decodeCell).map((row) => [row.key, row]))
      for (const key of keys) {
        const row = rows.get(key)
        this.localState.addFromShards(key, successor(key), row === undefined ? [] : [row])
      }
    })
  }

  private async loadRange(range: Range): Promise<void> {
    const { localState } = this
    while (localState.range(range) === undefined) {
      const isReverse = range.reverse === true
      const missing = localState.firstMissing(range)
      // Reads on beyond the end of what is missing, because single cells in memory leave many small gaps.
      const start = isReverse ? range.start : missing.start
      const end = isReverse ? missing.end : range.end
      const { shards } = localState.head
      const i = isReverse ? shards.findLastIndex((shard) => shard.start < end) : shardOf(shards, start)
      const shard = shards[i]!
      const part = {
        start: start > shard.start ? start : shard.start,
        end: end < (shards[i + 1]?.start ?? afterAllKeys) ? end : shards[i + 1]!.start
      }
      if (isReverse) await this.loadLast(shard.object, part)
      else await this.loadFirst(shard.object, part, range.limit)
    }
  }

  /** Loads the first cells of a range within a shard. */
  private async loadFirst(object: string, { end, start }: Omit<LoadedRange, "rows">, limit = Infinity): Promise<void> {
    // A few more than asked for: who takes the first item of a queue will soon want the next.
    const max = Math.min(this.pageCells, limit + 16)
    await this.read(object, [{ after: beforeCell(start), max }], ([found]) => {
      const { rows, ...loaded } = loadedRangeOf(found!, start, end)
      this.localState.addFromShards(loaded.start, loaded.end, rows)
    })
  }

  /**
   * Loads the last cells of a range within a shard. An omap can only be read forwards, so this does a binary
   * search for a key with few cells after it. Stops if the shards change, because the range may be in another one then.
   */
  private async loadLast(object: string, range: Omit<LoadedRange, "rows">): Promise<void> {
    const { shardState } = this.localState
    let { start } = range
    for (let isFound = false; !isFound && this.localState.shardState === shardState;) {
      await this.read(object, [{ after: beforeCell(start), max: this.pageCells }], ([found]) => {
        const loaded = loadedRangeOf(found!, start, range.end)
        this.localState.addFromShards(loaded.start, loaded.end, loaded.rows)
        isFound = loaded.end === range.end
        if (!isFound) start = keyBetween(loaded.end, range.end)
      })
    }
  }

  private get pageCells(): number {
    return Math.min(maxEntries, Math.max(16, Math.floor(replyBytes / this.cellBytes)))
  }

  /** Runs queries on a shard and gives the result to `use`, unless it does not fit what this process knows. */
  private async read(
    object: string,
    queries: ReadonlyArray<Query>,
    use: (found: ReadonlyArray<QueryResult>, mark: Mark) => void
  ): Promise<void> {
    const { localState } = this
    const { shardState } = localState
    const result = await this.cluster.read(object, [{ names: [markName] }, ...queries], locking.wait)
    if (typeof result === "number" && result !== codes.notFound) {
      if (outcomeOf(result) === "unknown") return this.logReader.catchUp()
      throw toStoreError(this.storeLabel, result)
    }
    // It was dropped, unless nothing was written to it yet.
    if (result === codes.notFound) await this.logReader.catchUp()
    const [first, ...found] =
      typeof result === "number" ? [nothing, ...queries.map(() => nothing)] : (result as Array<QueryResult>)
    const mark = decodeMark(first!.entries[0]?.[1])
    if (mark.since > localState.seq) {
      await this.logReader.catchUp()
      // Only rows of the log are flushed, so the log went back to an older copy.
      if (mark.since > localState.seq) throw partlyRestored(this.storeLabel)
      return
    }
    if (localState.shardState !== shardState) return
    this.estimate(found)
    use(found, mark)
  }

  private estimate(found: ReadonlyArray<QueryResult>): void {
    const entries = found.flatMap((each) => each.entries)
    if (entries.length < 8) return
    this.cellBytes = entries.reduce((sum, [name, value]) => sum + name.length + value.length, 0) / entries.length
  }
}

const nothing: QueryResult = { entries: [], hasMore: false }

/** The part of [start, end) that a page of cells covers. */
const loadedRangeOf = ({ entries, hasMore }: QueryResult, start: Key, end: Key): LoadedRange => {
  const rows = entries.map(decodeCell)
  const past = rows.findIndex(({ key }) => key >= end)
  if (past >= 0) return { start, end, rows: rows.slice(0, past) }
  const last = rows.at(-1)
  return hasMore && last !== undefined ? { start, end: successor(last.key), rows } : { start, end, rows }
}
