/**
 * Reads the SQLite table that has the cells (keys with their values) of a store, and caches its rows and ranges.
 *
 * Newer cells may still be only in the log. Until a flush, nothing adds rows to the table. So a cached range stays
 * complete until the next flush, apart from deleted rows.
 */
import type { Cell, Entry, Range } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { KnownRows } from "@weft/domain/core/machine/KnownRows"
import { CellCache } from "@weft/domain/core/machine/CellCache"
import type { Database } from "./Database.ts"

/** Memory for cached ranges, in bytes. */
const maxRangeBytes = 4 * 1024 * 1024

export class CellTable {
  private readonly database: Database
  private readonly cells: CellCache
  private readonly ranges = new KnownRows(maxRangeBytes)

  constructor(database: Database, cacheBytes: number) {
    this.database = database
    this.cells = new CellCache(cacheBytes)
  }

  /** The cell of a key, if it is in memory whether there is one. */
  cachedCell(key: Key): Cell | "unknown" | undefined {
    if (this.cells.has(key)) return this.cells.get(key)
    return this.ranges.has(key) ? this.ranges.get(key)?.cell : "unknown"
  }

  cell(key: Key): Cell | undefined {
    const cachedRange = this.cachedCell(key)
    if (cachedRange !== "unknown") return cachedRange
    const cell = this.database.cell(key)
    this.cells.set(key, cell)
    return cell
  }

  /** The rows of a range, or `undefined` if they are not all in memory. */
  known(range: Range): ReadonlyArray<Entry> | undefined {
    return this.ranges.range(range)
  }

  /**
   * Returns the rows of a range. If it has a limit, this also reads the next few rows: a queue that takes its first
   * item will soon want the second.
   */
  range(range: Range, since: number = this.ranges.overflows): ReadonlyArray<Entry> {
    const known = this.ranges.range(range)
    if (known !== undefined) return known
    const missing = { ...range, ...this.ranges.firstUnknownPart(range) }
    const { isEnd, rows } =
      range.limit === undefined
        ? { isEnd: true, rows: this.database.entries(range) }
        : this.database.entriesAhead(missing, range.limit)
    if (rows.length === 0) {
      const [start, end] = this.database.gapAround(missing.start, missing.end)
      this.ranges.addRead({ start, end }, rows, since)
    } else if (range.limit === undefined) return rows
    else this.ranges.addRead({ ...missing, limit: isEnd ? undefined : rows.length }, rows, since)
    return this.range(range, since)
  }

  /** Call it when the row of a key was deleted. */
  delete(key: Key): void {
    this.cells.set(key, undefined)
    this.ranges.delete(key)
  }

  /** Call it when these cells were written to the table. */
  addFlushed(entries: ReadonlyArray<Entry>): void {
    for (const { cell, key } of entries) this.cells.set(key, cell)
    this.ranges.clear()
  }

  clear(): void {
    this.cells.clear()
    this.ranges.clear()
  }
}
