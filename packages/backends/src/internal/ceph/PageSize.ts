/**
 * Chooses how many cells each call of one range read asks Ceph for. `Shards.ts` makes one for each range that it loads.
 * No I/O.
 *
 * A read in Ceph can be limited by a number of entries, but not by an end key or a size in bytes. A large page could
 * end far beyond the range, or have gigabytes. So the first page is small, and the next ones grow with what the read
 * has received.
 */
import type { Entry } from "@weft/domain/core/commits/Commit"

const firstPageCells = 16
const maxPageCells = 1000

/** Size of one reply that reads aim for, in bytes. */
const replyBytes = 4 * 1024 * 1024

export class PageSize {
  private readonly limit: number
  private cells = 0
  private bytes = 0

  constructor(limit: number) {
    this.limit = limit
  }

  get next(): number {
    const { bytes, cells, limit } = this
    const grown = cells === 0 ? 0 : Math.min(3 * cells, maxPageCells, Math.floor((replyBytes * cells) / bytes))
    // A read continues beyond its limit if the log has deleted some of the cells.
    return Math.min(Math.max(firstPageCells, grown), cells < limit ? limit - cells : Infinity)
  }

  /** Counts the cells of a page. */
  add(rows: ReadonlyArray<Entry>): void {
    this.cells += rows.length
    for (const { cell, key } of rows) this.bytes += key.length + cell.value.size
  }
}
