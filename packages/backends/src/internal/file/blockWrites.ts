/**
 * Writes cells (keys with their values) to a file store's table of blocks, each of which has all cells of one range of
 * keys (`Block.ts`). Splits blocks that grow too large, and joins those that shrink. Synchronous. Call it within a
 * write transaction.
 *
 * Invariant: each key is in the range of exactly one block, unless that is corrupted. So a block may be empty, such
 * as one between large cells.
 */
import type { Cell, Entry } from "@weft/domain/core/commits/Commit"
import { makeEntry } from "@weft/domain/core/commits/shortLived"
import { type Key, successor } from "@weft/domain/core/keys/Key"
import { sharedLength } from "../shared/bytes.ts"
import { afterAllKeys, Block, cellSizes, encodeBlock, type Span } from "./Block.ts"
import type { Database } from "./Database.ts"

/**
 * The new cell of a key. `undefined` deletes it. This is a class and not an object literal, because V8 may decide to
 * allocate all objects of one literal in its old generation (`shortLived.ts`).
 */
export class CellWrite {
  readonly key: Key
  readonly cell: Cell | undefined

  constructor(key: Key, cell: Cell | undefined) {
    this.key = key
    this.cell = cell
  }
}

/** SQLite's overhead for each page and for each row, in bytes. Besides that, a row has about three copies of a key. */
const pageOverheadBytes = 48
const rowOverheadBytes = 32

/** Typical size of a cell in a block without its value, in bytes. */
const cellOverheadBytes = 8

/**
 * The most writes to one block that `splice` does. It copies the block for each write, so with more writes it is
 * cheaper to decode the block once.
 */
const maxSplicedCells = 8

/** Writes cells that are in key order. Reads and writes each block that they touch once. */
export const writeCells = (database: Database, writes: ReadonlyArray<CellWrite>): void => {
  for (let from = 0; from < writes.length;) {
    const block = database.blockIfSound(writes[from]!.key)
    if (block === undefined) {
      writeBesideCorruption(database, writes[from++]!)
      continue
    }
    let to = from + 1
    while (to < writes.length && writes[to]!.key < block.end) to++
    const blockWrites = writes.slice(from, to)
    const spliced = splice(block, blockWrites, database.pageBytes)
    if (spliced === undefined) rewrite(database, block, blockWrites)
    else database.putBlock(block.start, spliced)
    from = to
  }
}

/**
 * Writes a key whose block is corrupted. The key gets a block of its own, so that corruption never makes a flush fail.
 * The other keys of the corrupted block still fail with `Corrupt`. A lookup of a lower key finds the corrupted block,
 * and a lookup of a higher key finds no block that covers it.
 */
const writeBesideCorruption = (database: Database, write: CellWrite): void => {
  database.markBlockCorrupted(write.key)
  put(database, { start: write.key, end: successor(write.key), entries: mergeWrites([], [write]) })
}

/**
 * Rewrites about `bytes` of blocks, starting with the block that has `key`. They become full blocks in new rows, which
 * SQLite puts into full pages. Skips a corrupted block. Returns the key at which to continue.
 */
export const packBlocks = (database: Database, key: Key, bytes: number): Key => {
  const blocks: Array<Block> = []
  let end = key
  for (let block; bytes > 0 && end !== afterAllKeys && (block = database.blockIfSound(end)) !== undefined;) {
    blocks.push(block)
    bytes -= Math.max(block.body.length, database.pageBytes / 4)
    end = block.end
  }
  if (blocks.length === 0) return database.startAfter(key) ?? afterAllKeys
  for (const { start } of blocks) database.deleteBlock(start)
  const span = { start: blocks[0]!.start, end, entries: blocks.flatMap((block) => block.entries()) }
  for (const part of split(span, database.pageBytes, true)) put(database, part)
  return end
}

const put = (database: Database, span: Span): void => database.putBlock(span.start, encodeBlock(span))

/**
 * Returns the body of a block with a few cells set, without decoding the other cells. That decoding would be most of
 * the cost of scattered writes. Returns `undefined` if the block may have to be split or joined.
 */
const splice = (block: Block, writes: ReadonlyArray<CellWrite>, pageBytes: number): Buffer | undefined => {
  if (writes.length > maxSplicedCells) return undefined
  let { body } = block
  for (const { cell, key } of writes) {
    if (cell === undefined || cell.value.size > pageBytes || block.body.length > pageBytes) return undefined
    body = (body === block.body ? block : new Block(Buffer.from(body))).bodyWith(key, cell)
    if (body.length > capacityOf(pageBytes, cell.value.size, key.length) + key.length) return undefined
  }
  return body.length < Math.min(block.body.length, pageBytes / 4) ? undefined : body
}

/** Decodes a block, applies the writes, and stores the result as one or more blocks. */
const rewrite = (database: Database, block: Block, writes: ReadonlyArray<CellWrite>): void => {
  const { pageBytes } = database
  const old = block.entries()
  let span: Span = { start: block.start, end: block.end, entries: mergeWrites(old, writes) }
  // A block is joined with its neighbours only by the write that makes it small or empty. If each write to a small
  // block tried that, a short queue would read the neighbouring blocks for each item.
  const hasShrunk = isSmall(span.entries, pageBytes) && !isSmall(old, pageBytes)
  if (span.entries.length === 0 || hasShrunk) span = joinNeighbours(database, span)
  const isAppend = old.length === 0 || writes[0]!.key > old.at(-1)!.key
  for (const part of split(span, pageBytes, isAppend)) put(database, part)
}

const isSmall = (entries: ReadonlyArray<Entry>, pageBytes: number): boolean => {
  let left = pageBytes / 8
  return entries.every(({ cell }) => (left -= cellOverheadBytes + cell.value.size) >= 0)
}

const mergeWrites = (old: ReadonlyArray<Entry>, writes: ReadonlyArray<CellWrite>): Array<Entry> => {
  const entries: Array<Entry> = []
  let i = 0
  for (const { cell, key } of writes) {
    while (i < old.length && old[i]!.key < key) entries.push(old[i++]!)
    if (i < old.length && old[i]!.key === key) i++
    if (cell !== undefined) entries.push(makeEntry(key, cell))
  }
  while (i < old.length) entries.push(old[i++]!)
  return entries
}

/** Adds the blocks on both sides to a span, unless they are large. Deletes the rows that begin within the result. */
const joinNeighbours = (database: Database, span: Span): Span => {
  let { end, entries, start } = span
  const next = end === afterAllKeys ? undefined : database.smallBlockBefore(successor(end))
  if (next !== undefined) {
    database.deleteBlock(next.start)
    entries = [...entries, ...next.entries()]
    end = next.end
  }
  const previous = start === "" ? undefined : database.smallBlockBefore(start)
  if (previous !== undefined) {
    database.deleteBlock(start)
    entries = [...previous.entries(), ...entries]
    start = previous.start
  }
  return { start, end, entries }
}

/**
 * Splits a span into blocks of about the same size. With `isAppend`, the new keys come after the old ones. Then each
 * block but the last is filled completely, because it will probably get no more cells.
 *
 * A cell that is larger than a page gets a block whose range has no other key. So only its own readers and writers pay
 * for its size.
 */
const split = (span: Span, pageBytes: number, isAppend: boolean): Array<Span> => {
  const { entries } = span
  const sizes = cellSizes(span)
  const parts: Array<Span> = []
  let { start } = span
  let from = 0
  const cut = (to: number, end: Key): void => {
    if (start < end) parts.push({ start, end, entries: entries.slice(from, to) })
    start = end
    from = to
  }
  while (from < entries.length) {
    const { cell, key } = entries[from]!
    if (cell.value.size > pageBytes) {
      cut(from, key)
      cut(from + 1, successor(key))
      continue
    }
    // Finds the run of cells up to the next large one. `left` is their size, which the loop below divides into blocks.
    let [to, left] = [from, 0]
    while (to < entries.length && entries[to]!.cell.value.size <= pageBytes) left += sizes[to++]!
    const capacity = capacityOf(pageBytes, left / (to - from), key.length)
    for (let i = from, bytes = 0; i < to; bytes += sizes[i++]!) {
      const share = isAppend ? capacity : left / Math.ceil(left / capacity)
      if (bytes === 0 || (bytes + sizes[i]! <= capacity && bytes + sizes[i]! / 2 <= share)) continue
      cut(i, separator(entries[i - 1]!.key, entries[i]!.key))
      left -= bytes
      bytes = 0
    }
    cut(to, entries[to]?.key ?? span.end)
  }
  cut(entries.length, span.end)
  return parts
}

/**
 * The maximum size of a block's cells, in bytes. Two blocks of small cells share a page. They are cheaper to rewrite
 * than one, and SQLite packs them better after splits. Larger cells get a whole page, so that a scan still reads
 * several together.
 */
const capacityOf = (pageBytes: number, cellBytes: number, keyBytes: number): number => {
  const room = (pageBytes - pageOverheadBytes) / (cellBytes > pageBytes / 16 ? 1 : 2)
  return Math.max(room / 2, room - rowOverheadBytes - 3 * keyBytes)
}

/** The shortest key that is above `before`, and at most `after`. */
const separator = (before: Key, after: Key): Key => after.slice(0, sharedLength(before, after) + 1)
