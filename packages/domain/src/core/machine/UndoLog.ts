/**
 * Reads a store as it was at an earlier version, from its present cells and the changes since.
 *
 * A present cell that is no newer than that version is still valid for it. Each other cell of that version has been
 * replaced or deleted since, so it is the `before` of a change. This log keeps those old cells as long as an open
 * snapshot can see them. Keys that come and go after the newest snapshot take no memory, and a key that changes often
 * is kept once.
 *
 * Before a read, the log must have all commits between the snapshot's version and that of the present cells. It may
 * have later ones, and it may get a commit twice.
 */
import type { Cell, CommitRecord, Entry, Range } from "../commits/Commit.ts"
import { readPartOf } from "../commits/Reads.ts"
import type { Version } from "../commits/Version.ts"
import { collectionOf } from "../keys/Channels.ts"
import { type Key, prefixEnd } from "../keys/Key.ts"
import { OrderedKeys } from "../keys/OrderedKeys.ts"

export interface OpenSnapshot {
  readonly version: Version
  /** Whether the snapshot may still read a key. Default: yes. */
  readonly mayRead?: ((key: Key) => boolean) | undefined
  /**
   * The ranges that the snapshot is reading now. Default: all keys. The log also keeps cells outside them, in case the
   * snapshot reads them later, but evicts those cells first when it is full.
   */
  readonly ranges?: ReadonlyArray<Range> | undefined
}

/** A cell, and the version of the commit that has replaced it. */
interface Replaced {
  readonly cell: Cell
  readonly until: Version
}

/** The replaced cells of one key, the oldest first. */
interface Chain {
  readonly key: Key
  replaced: Array<Replaced>
}

/**
 * The entries that a part of a range had at an earlier version. If more entries are wanted, the caller reads the range
 * `rest` from the present store, and passes the result to `UndoLog.range` again.
 */
export interface UndoneRange {
  readonly entries: ReadonlyArray<Entry>
  readonly rest: Range | undefined
}

/** Estimated memory of a replaced cell besides its key and value, in bytes. */
const cellBytes = 400

/** `sweep` drops the cells that only closed snapshots could see. A log of fewer bytes is not worth that search. */
const minSweptBytes = 1024 * 1024

/**
 * Keys that are newer than the snapshot count towards the limit of a read, but are then dropped. To make up for that,
 * the next read asks for more entries than are missing. This is the most that it adds.
 */
const maxExtraEntries = 1024

const bytesOf = (key: Key, { value }: Cell): number => cellBytes + key.length + value.size

/** Whether a present cell is also that of an earlier version. */
export const isOfVersion = (cell: Cell | undefined, version: Version): cell is Cell =>
  cell !== undefined && cell.version <= version

/** Returns the index of the first cell that was replaced after a version. */
const firstAfter = (replaced: ReadonlyArray<Replaced>, version: Version): number =>
  replaced.findLastIndex(({ until }) => until <= version) + 1

const cellAt = ({ replaced }: Chain, version: Version): Cell | undefined => {
  const cell = replaced[firstAfter(replaced, version)]?.cell
  return isOfVersion(cell, version) ? cell : undefined
}

/** Whether a replaced cell is the one that the key has in a snapshot, and the snapshot may still read it. */
const isVisibleTo = (snapshot: OpenSnapshot, key: Key, { cell, until }: Replaced): boolean =>
  cell.version <= snapshot.version && snapshot.version < until && snapshot.mayRead?.(key) !== false

/** Like `isVisibleTo`, but only for the ranges that the snapshot is reading. */
const isNeededBy = (snapshot: OpenSnapshot, key: Key, replaced: Replaced): boolean =>
  isVisibleTo(snapshot, key, replaced) && snapshot.ranges?.some(({ end, start }) => start <= key && key < end) !== false

export const allKeys: Range = { start: "", end: "\u0100" }

/** Returns the keys of a collection, or all keys for the empty prefix. */
export const keysOfCollection = (prefix: Key): Range =>
  prefix === "" ? allKeys : { start: prefix, end: prefixEnd(prefix) }

export class UndoLog<S extends OpenSnapshot> {
  readonly snapshots = new Set<S>()
  /** Estimated memory of the kept cells. */
  bytes = 0
  private chains = new OrderedKeys<Chain>()
  /** No open snapshot is newer. */
  private newestVersion: Version = -1
  private sweepAtBytes = 0
  private readonly maxBytes: number
  private readonly retain: (cell: Cell) => Cell

  /**
   * A cell may be a small part of a large buffer, which the log would keep alive. `retain` can return a copy to keep
   * instead.
   */
  constructor(maxBytes: number, retain: (cell: Cell) => Cell = (cell) => cell) {
    this.maxBytes = maxBytes
    this.retain = retain
    this.planSweep()
  }

  open(snapshot: S): void {
    this.snapshots.add(snapshot)
    this.newestVersion = Math.max(this.newestVersion, snapshot.version)
  }

  close(snapshot: S): void {
    if (!this.snapshots.delete(snapshot) || this.snapshots.size > 0) return
    this.newestVersion = -1
    if (this.bytes > 0) this.sweep()
  }

  add({ changes, version: until }: Pick<CommitRecord, "changes" | "version">): void {
    for (const { before, key } of changes) {
      if (before === undefined || !this.isVisible(key, before, until)) continue
      let chain = this.chains.get(key)
      if (chain === undefined) this.chains.insert(key, (chain = { key, replaced: [] }))
      const index = firstAfter(chain.replaced, until)
      if (chain.replaced[index - 1]?.until === until) continue
      chain.replaced.splice(index, 0, { cell: this.retain(before), until })
      this.bytes += bytesOf(key, before)
    }
  }

  private isVisible(key: Key, cell: Cell, until: Version): boolean {
    if (cell.version > this.newestVersion) return false
    for (const snapshot of this.snapshots) if (isVisibleTo(snapshot, key, { cell, until })) return true
    return false
  }

  /** Whether a cell in a range passes a test. */
  private someCellIn({ end, start }: Range, test: (key: Key, replaced: Replaced) => boolean): boolean {
    let isFound = false
    this.chains.forEach(start, end, ({ key, replaced }) => !(isFound = replaced.some((each) => test(key, each))))
    return isFound
  }

  private forEach(visit: (key: Key, replaced: Replaced) => void): void {
    this.chains.forEach(allKeys.start, allKeys.end, ({ key, replaced }) => {
      for (const each of replaced) visit(key, each)
      return true
    })
  }

  /**
   * Keeps the log near `maxBytes`. Call this after `add`. Amortized cost: O(1) for each added cell.
   *
   * First it drops the cells that no snapshot can see. If the log is still too large, it calls `evict`, in two ways:
   * - `evict(snapshot)`, oldest first, if the cells within the snapshots' `ranges` alone exceed the limit. The caller
   *   must close that snapshot.
   * - `evict(snapshot, unread)` for the largest collections outside a snapshot's `ranges`. The caller must make
   *   `mayRead` of that snapshot return `false` for the range `unread`.
   */
  trim(evict: (snapshot: S, unread?: Range) => void): void {
    if (this.bytes <= this.sweepAtBytes) return
    this.sweep()
    if (this.bytes > this.maxBytes) this.evictOldest(evict)
    if (this.bytes > this.maxBytes) this.evictUnread(evict)
  }

  /**
   * Evicts the oldest snapshots, until the cells that the others need fit. Many snapshots may need the same cell, which
   * is freed only when the newest of them ends. So each cell is counted for that snapshot, and one pass tells how many
   * must end.
   */
  private evictOldest(evict: (snapshot: S) => void): void {
    const oldestFirst = [...this.snapshots].sort((a, b) => a.version - b.version)
    const freedBytes = oldestFirst.map(() => 0)
    this.forEach((key, replaced) => {
      const newest = oldestFirst.findLastIndex((snapshot) => isNeededBy(snapshot, key, replaced))
      if (newest >= 0) freedBytes[newest]! += bytesOf(key, replaced.cell)
    })
    let neededBytes = freedBytes.reduce((sum, bytes) => sum + bytes, 0)
    if (neededBytes <= this.maxBytes) return
    for (let i = 0; neededBytes > this.maxBytes; neededBytes -= freedBytes[i++]!) {
      const snapshot = oldestFirst[i]!
      const { ranges = [allKeys] } = snapshot
      if (ranges.some((range) => this.someCellIn(range, (key, replaced) => isVisibleTo(snapshot, key, replaced))))
        evict(snapshot)
    }
    this.sweep()
  }

  /**
   * Evicts the old cells of whole collections for the snapshots that don't read them, the largest collection first,
   * until the log fits.
   */
  private evictUnread(evict: (snapshot: S, unread: Range) => void): void {
    const snapshots = [...this.snapshots]
    const unreadBytes = new Map<Key, number>()
    this.forEach((key, replaced) => {
      if (snapshots.some((snapshot) => isNeededBy(snapshot, key, replaced))) return
      const collection = collectionOf(key)
      unreadBytes.set(collection, (unreadBytes.get(collection) ?? 0) + bytesOf(key, replaced.cell))
    })
    let excessBytes = this.bytes - this.maxBytes
    for (const [collection, bytes] of [...unreadBytes].sort((a, b) => b[1] - a[1])) {
      const range = keysOfCollection(collection)
      for (const snapshot of snapshots) {
        const isReading = snapshot.ranges?.some(({ end, start }) => start < range.end && range.start < end) !== false
        if (!isReading && this.someCellIn(range, (key, replaced) => isVisibleTo(snapshot, key, replaced)))
          evict(snapshot, range)
      }
      if ((excessBytes -= bytes) <= 0) break
    }
    this.sweep()
  }

  /** Drops the cells that no open snapshot can see. */
  private sweep(): void {
    const all = this.chains
    this.chains = new OrderedKeys()
    this.bytes = 0
    if (this.snapshots.size > 0)
      all.forEach(allKeys.start, allKeys.end, (chain) => {
        const { key } = chain
        chain.replaced = chain.replaced.filter(({ cell, until }) => this.isVisible(key, cell, until))
        if (chain.replaced.length > 0) this.chains.insert(key, chain)
        for (const { cell } of chain.replaced) this.bytes += bytesOf(key, cell)
        return true
      })
    this.planSweep()
  }

  /**
   * Sets the size at which the next sweep runs. If that were always `maxBytes`, each commit to a nearly full log would
   * cause a sweep. So the log may exceed `maxBytes` by an eighth.
   */
  private planSweep(): void {
    const { bytes, maxBytes } = this
    this.sweepAtBytes = Math.min(Math.max(2 * bytes, minSweptBytes), Math.max(maxBytes, bytes + maxBytes / 8))
  }

  /** Returns the cell that a key had at a version. `present` is its cell at a later version. */
  cell(key: Key, present: Cell | undefined, version: Version): Cell | undefined {
    if (isOfVersion(present, version)) return present
    const chain = this.chains.get(key)
    return chain && cellAt(chain, version)
  }

  /**
   * Returns up to `wanted` entries that a range had at a version. `present` is the result of reading the range at a
   * later version.
   */
  range(range: Range, present: ReadonlyArray<Entry>, version: Version, wanted = range.limit ?? Infinity): UndoneRange {
    if (wanted <= 0) return { entries: [], rest: undefined }
    const isReverse = range.reverse === true
    const part = readPartOf(range, present)
    const entries: Array<Entry> = []
    let next = 0
    const addPresentBefore = (key: Key | undefined): void => {
      for (; next < present.length; next++) {
        const entry = present[next]!
        if (key !== undefined && (isReverse ? entry.key <= key : entry.key >= key)) return
        if (entry.cell.version <= version) entries.push(entry)
      }
    }
    this.chains[isReverse ? "forEachReverse" : "forEach"](part.start, part.end, (chain) => {
      const cell = cellAt(chain, version)
      if (cell === undefined) return true
      addPresentBefore(chain.key)
      // If the log is ahead of the present cells, this cell is in both, so skip the duplicate.
      if (present[next]?.key === chain.key) next++
      return entries.push({ key: chain.key, cell }) < wanted
    })
    addPresentBefore(undefined)
    if (entries.length >= wanted) return { entries: entries.slice(0, wanted), rest: undefined }
    const [start, end] = isReverse ? [range.start, part.start] : [part.end, range.end]
    const limit = wanted - entries.length + Math.min(2 * (present.length - entries.length), maxExtraEntries)
    return { entries, rest: start < end ? { start, end, limit, reverse: isReverse } : undefined }
  }

  /** Like `range`, for a store that responds synchronously. */
  rangeIn(store: { range(range: Range): ReadonlyArray<Entry> }, range: Range, version: Version): ReadonlyArray<Entry> {
    let { entries, rest } = this.range(range, store.range(range), version)
    while (rest !== undefined) {
      const more = this.range(rest, store.range(rest), version, range.limit! - entries.length)
      entries = entries.concat(more.entries)
      rest = more.rest
    }
    return entries
  }
}
