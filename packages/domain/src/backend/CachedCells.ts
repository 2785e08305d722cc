/**
 * The cells of a `ReadCache`, in two segments: those that the process has read, and those that it has only written, or
 * received as changes of other processes. Pure.
 *
 * Most new orders and log lines are never read. In one segment, they would push out what the process reads all the
 * time, and each such read would need a call. But a process may also fill a map, and read it later.
 * So unread cells get all memory that the read ones leave, and are evicted first.
 */
import type { Cell } from "../core/commits/Commit.ts"
import type { Version } from "../core/commits/Version.ts"
import type { Key } from "../core/keys/Key.ts"
import { CellCache } from "../core/machine/CellCache.ts"

/** The part of the memory that is always left for unread cells. A process often reads what it has just written. */
const minUnreadShare = 1 / 16

/** A cell, and the version of the store at which the cache received it. */
export interface CachedCell extends Cell {
  readonly cell: Cell
  readonly knownAt: Version
  /** Whether a read has found the key absent, and the key was not cached before. An insert begins with such a read. */
  readonly isFirstMiss: boolean
  /**
   * Set if another process has changed the cell since a commit of this process has last read it. `true` if the store
   * has sent the new value together with the changed key. `CacheInterest.ts` learns from this whether such values pay.
   */
  wasSent: boolean | undefined
}

export class CachedCells {
  /** A key is in at most one of the two segments. */
  private readonly read: CellCache<CachedCell>
  private readonly unread: CellCache<CachedCell>
  private readonly maxBytes: number

  constructor(maxBytes: number) {
    this.read = new CellCache(maxBytes * (1 - minUnreadShare))
    this.unread = new CellCache(maxBytes)
    this.maxBytes = maxBytes
  }

  /** Returns a cell, which counts as read from now on. */
  get(key: Key): CachedCell | undefined {
    let cell = this.read.get(key)
    if (cell === undefined && (cell = this.unread.take(key)) !== undefined) this.read.set(key, cell)
    this.limitUnread()
    return cell
  }

  /** Returns a cell without counting that as a use. */
  peek(key: Key): CachedCell | undefined {
    return this.read.peek(key) ?? this.unread.peek(key)
  }

  setRead(key: Key, cell: CachedCell): void {
    this.unread.take(key)
    this.read.set(key, cell)
    this.limitUnread()
  }

  /**
   * Stores a written cell. It counts as read only if it replaces a cell that was read. An insert's check that the key
   * is absent does not count as such a read.
   */
  setWritten(key: Key, cell: CachedCell): void {
    const replaced = this.read.peek(key)
    if (replaced?.isFirstMiss === true) this.read.take(key)
    const segment = replaced?.isFirstMiss === false ? this.read : this.unread
    segment.set(key, cell)
    this.limitUnread()
  }

  evict(keys: ReadonlyArray<Key>): void {
    this.read.evict(keys)
    this.unread.evict(keys)
  }

  clear(): void {
    this.read.clear()
    this.unread.clear()
  }

  private limitUnread(): void {
    this.unread.resize(Math.max(this.maxBytes - this.read.bytes, this.maxBytes * minUnreadShare))
  }
}
