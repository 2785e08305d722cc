/**
 * Reads and writes the cells of a file store in its table of blocks, for `FileStore.ts`. A *block* is a row with all
 * cells of one range of keys (`Block.ts`). There are two caches. Cached blocks serve range reads, and know which keys
 * are absent. Cells that were read by their key are also cached on their own, with their decoded value.
 *
 * Newer cells may still be only in the log (`UnflushedCells.ts`).
 */
import type { Cell, Entry, Range } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { CellCache } from "@weft/domain/core/machine/CellCache"
import type { Block } from "./Block.ts"
import { BlockCache } from "./BlockCache.ts"
import { type CellWrite, writeCells } from "./blockWrites.ts"
import type { Database } from "./Database.ts"

/** The part of `cacheBytes` that is for blocks. */
const blockShare = 1 / 4

/**
 * If a value has this many bytes, reading it by its key does not cache its block. The block would serve few other
 * keys, and keeping it costs more than that saves.
 */
const largeCellBytes = 512

/** The maximum number of keys in `absent`. Beyond it, the set is cleared. */
const maxAbsentKeys = 1024

export class CellTable {
  private readonly database: Database
  private readonly cells: CellCache
  private readonly blocks: BlockCache
  /**
   * A negative cache. Each writer of a map reads the same few absent keys, such as its list of indexes, and would scan
   * a block for them. They are not in `cells`, because a bulk load finds each new key absent, and would fill that
   * cache.
   */
  private readonly absent = new Set<Key>()

  constructor(database: Database, cacheBytes: number) {
    this.database = database
    this.cells = new CellCache((1 - blockShare) * cacheBytes)
    this.blocks = new BlockCache(blockShare * cacheBytes)
  }

  /** The cell of a key, `undefined` if it is absent, or `"unknown"` if the caches can't tell. */
  cachedCell(key: Key): Cell | "unknown" | undefined {
    const cell = this.cells.get(key)
    if (cell !== undefined || this.absent.has(key)) return cell
    const block = this.blocks.at(key)
    return block === undefined ? "unknown" : this.cellIn(block, key)
  }

  /** The cell of a key, from a cache or from the file. Call it within a transaction. */
  cell(key: Key): Cell | undefined {
    const cached = this.cachedCell(key)
    return cached === "unknown" ? this.cellInLoaded(this.database.blockAt(key), key) : cached
  }

  /**
   * Reads an uncached cell with one statement, which needs no transaction. Returns `"unknown"` unless `seq` is still
   * the last row of the commit log.
   */
  cellIfLast(seq: number, key: Key): Cell | "unknown" | undefined {
    const block = this.database.blockIfLast(seq, key)
    return block === undefined ? "unknown" : this.cellInLoaded(block, key)
  }

  private cellInLoaded(block: Block, key: Key): Cell | undefined {
    const cell = this.cellIn(block, key)
    if (cell !== undefined && cell.value.size >= largeCellBytes) this.blocks.keepAsLast(block)
    else this.blocks.add(block)
    return cell
  }

  private cellIn(block: Block, key: Key): Cell | undefined {
    const cell = block.find(key)
    if (cell !== undefined) this.cells.set(key, cell)
    else if (this.absent.add(key).size > maxAbsentKeys) this.absent.clear()
    return cell
  }

  /** The cells of a range, or `undefined` if they are not all in memory. */
  cachedRange(range: Range): ReadonlyArray<Entry> | undefined {
    return this.collect(range, false)
  }

  /** The cells of a range, from the cache or from the file. Call it within a transaction. */
  range(range: Range): ReadonlyArray<Entry> {
    return this.collect(range, true)!
  }

  private collect(
    { end, limit = Infinity, reverse = false, start }: Range,
    mayQuery: boolean
  ): Array<Entry> | undefined {
    const { blocks, database } = this
    const found: Array<Entry> = []
    while (start < end && found.length < limit) {
      let block = reverse ? blocks.before(end) : blocks.at(start)
      if (block === undefined && !mayQuery) return undefined
      block ??= blocks.add(reverse ? database.blockBefore(end) : database.blockAt(start))
      const entries = blocks.entries(block, { start, end, limit: limit - found.length, reverse })
      const from = start <= block.start ? 0 : countBelow(entries, start)
      const to = end >= block.end ? entries.length : countBelow(entries, end)
      const count = Math.min(to - from, limit - found.length)
      for (let i = 0; i < count; i++) found.push(entries[reverse ? to - 1 - i : from + i]!)
      if (reverse) end = block.start
      else start = block.end
    }
    return found
  }

  /** Writes cells that are in key order. If the transaction fails, call `clear`. */
  write(writes: ReadonlyArray<CellWrite>): void {
    writeCells(this.database, writes)
    this.noticeWrites(writes)
  }

  /** Updates the caches after these cells were written to the table. */
  noticeWrites(writes: ReadonlyArray<CellWrite>): void {
    for (const write of writes) {
      const { key } = write
      this.blocks.forget(key)
      this.absent.delete(key)
      // Cells that were never read stay out of the cache, so a bulk load does not fill it.
      if (this.cells.has(key)) this.cells.set(key, write.cell)
    }
  }

  /**
   * Invalidates a key in the caches. Call it when another process has deleted the key from the table, or has written a
   * value that is not known here.
   */
  forget(key: Key): void {
    this.noticeWrites([{ key, cell: undefined }])
  }

  evict(keys: ReadonlyArray<Key>): void {
    this.cells.evict(keys)
  }

  clear(): void {
    this.cells.clear()
    this.blocks.clear()
    this.absent.clear()
  }
}

/** How many of the sorted entries are below `key`. */
const countBelow = (entries: ReadonlyArray<Entry>, key: Key): number => {
  let low = 0
  let high = entries.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (entries[middle]!.key < key) low = middle + 1
    else high = middle
  }
  return low
}
