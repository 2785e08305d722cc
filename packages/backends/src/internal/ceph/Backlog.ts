/**
 * Measures the *backlog* of a store in Ceph: the changes that are only in its log. A *flush* copies them to the shards,
 * which are the objects that have the cells. `Flusher.ts` asks whether a flush is due, and `Committer.ts` whether
 * writers must wait for one. No I/O.
 *
 * The backlog is measured in *flushes*. One flush is the size at which a flush is due: by default 20,000 cells, or 4
 * MiB of log rows. There are three thresholds:
 * - At 1 flush, a flush is due.
 * - At 2 flushes, the backlog is full, and writers of large rows wait.
 * - At 3 flushes, writers of small rows wait as well.
 *
 * The thresholds also limit how far a shard can grow before it is split. By default, a large row is admitted while the
 * backlog has fewer than 40,000 cells, and that row adds at most 60,000 (`maxRowCells`). So a flush copies fewer than
 * 40,000 + 60,000 = 100,000 cells. The limit of a shard (`shardCells`) is 100,000 cells, too. So even if all these
 * cells go to one shard that is at its limit, that shard stays below twice the limit.
 */
import type { Unflushed } from "./Unflushed.ts"

/** The maximum number of cells that one log row changes. A batch that changes more takes several writes. */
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
    return this.sizeInFlushes >= 1
  }

  get isFull(): boolean {
    return this.sizeInFlushes >= 2
  }

  /**
   * Whether a log row of this size may be written now. A large row must wait once the backlog is full, at 2 flushes. A
   * small row is admitted up to 3 flushes, so that an import, which keeps the backlog full, doesn't stop the small
   * commits of other processes.
   *
   * The extra room for small rows is only 1 flush, because what is written while a flush runs is still in the backlog
   * afterwards. If there were room for 2 more, small rows alone could fill the backlog again during each flush, and a
   * large row would never be admitted.
   */
  admits(rowBytes: number): boolean {
    return rowBytes <= smallRowBytes ? this.sizeInFlushes < 3 : !this.isFull
  }

  /** The size of the backlog, where 1 is the size at which a flush is due. */
  private get sizeInFlushes(): number {
    // `writes` counts a cell once for each row that changes it. A flush covers only the rows that were there when it
    // began. So a cell that is written again while the flush runs needs another flush, and must count again.
    return Math.max(this.unflushed.bytes / flushBytes, this.unflushed.writes / this.flushCells)
  }
}
