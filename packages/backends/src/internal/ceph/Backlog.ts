/**
 * Measures the *backlog* of a store in Ceph: the changes that are only in its log. A *flush* copies them to the shards,
 * which are the objects that have the cells. `Flusher.ts` asks whether a flush is due, and `Committer.ts` whether
 * writers must wait for one. No I/O.
 *
 * With the default settings, a flush is due at 20,000 cells, and writers wait from 40,000 on. The last write before
 * that may have added `maxRowCells`. So a flush has fewer cells than the 100,000 of a full shard, and no shard grows to
 * twice its limit.
 */
import type { Unflushed } from "./Unflushed.ts"

/** Most cells that one row of the log changes. A batch that changes more takes several writes. */
export const maxRowCells = 60_000

/** Size of the rows at which cells are flushed, in bytes. */
const flushBytes = 4 * 1024 * 1024

/** Fewer cells are not worth a flush, however small the shards are. */
const minFlushCells = 1000

/** Size of a row that counts as small, in bytes. */
const smallRowBytes = 4096

export class Backlog {
  private readonly unflushed: Unflushed
  private readonly flushCells: number

  constructor(unflushed: Unflushed, shardCells: number) {
    this.unflushed = unflushed
    this.flushCells = Math.max(shardCells / 5, minFlushCells)
  }

  get isDue(): boolean {
    return this.flushes >= 1
  }

  get isFull(): boolean {
    return this.flushes >= 2
  }

  /**
   * Whether a log row of this size may be written now. Small rows are admitted beyond a full backlog, so that an import
   * doesn't stop other processes. That reserve is less than a full backlog, because what is written during a flush
   * remains after it. With a larger reserve, small rows could keep the backlog full, and starve large rows.
   */
  admits(rowBytes: number): boolean {
    return rowBytes <= smallRowBytes ? this.flushes < 3 : !this.isFull
  }

  /** The size of the backlog, as a multiple of that at which a flush is due. */
  private get flushes(): number {
    // A cell that is written again during a flush remains, too. So it counts again.
    return Math.max(this.unflushed.bytes / flushBytes, this.unflushed.writes / this.flushCells)
  }
}
