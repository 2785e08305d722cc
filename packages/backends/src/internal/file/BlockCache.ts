/**
 * Caches the blocks of a file store for `CellTable.ts`, in a limited amount of memory. A *block* has all cells of one
 * range of keys (`Block.ts`), and is found by any key in that range. No I/O.
 *
 * A cached block says which cells its range has. That stays true until a key in the range changes, even if the table
 * splits or joins its blocks.
 *
 * The cache has two generations. A block that is used goes to the young one. When that is full, it becomes the old one,
 * and the earlier old one is dropped.
 */
import type { Entry, Range } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { OrderedKeys } from "@weft/domain/core/keys/OrderedKeys"
import type { Block } from "./Block.ts"

/** Estimated memory of a block besides its body, and of a decoded cell besides its key and value. In bytes. */
const blockOverheadBytes = 400
const entryOverheadBytes = 300

/** Reading a part of a block adds this much to its `scans`. A page of an index reads about an eighth of a block. */
const partialScan = 1 / 8

interface Cached {
  readonly block: Block
  /**
   * The decoded cells, kept once `scans` has reached 1. So a single scan leaves no objects behind, and a hot range is
   * decoded once.
   */
  entries: ReadonlyArray<Entry> | undefined
  /** How often reads of ranges have scanned the block. Reading the whole block counts as 1. */
  scans: number
  bytes: number
}

/** Blocks by their start. Their ranges don't overlap. */
type Generation = OrderedKeys<Cached>

export class BlockCache {
  private young: Generation = new OrderedKeys()
  private old: Generation = new OrderedKeys()
  private youngBytes = 0
  private readonly generationBytes: number
  /** The block that was used last. Keys often come in order. */
  private last: Cached | undefined = undefined

  constructor(maxBytes: number) {
    this.generationBytes = maxBytes / 2
  }

  /** The block whose range has `key`. */
  at(key: Key): Block | undefined {
    const { last } = this
    if (last !== undefined && last.block.start <= key && key < last.block.end) return last.block
    return this.promote(containing(this.young, key), () => containing(this.old, key))
  }

  /** The block whose range has the keys just before `end`. */
  before(end: Key): Block | undefined {
    return this.promote(preceding(this.young, end), () => preceding(this.old, end))
  }

  /**
   * Returns cells of the block that was just found or added, in key order. They include those that a read of `range`
   * needs.
   */
  entries(block: Block, range: Range): ReadonlyArray<Entry> {
    const cached = this.last
    if (cached?.block !== block) return block.entriesWithin(range)
    if (cached.entries !== undefined) return cached.entries
    if (cached.scans < 1) {
      const found = block.entriesWithin(range)
      const isWhole = range.start <= block.start && block.end <= range.end && found.length !== range.limit
      cached.scans += isWhole ? 1 : partialScan
      return found
    }
    const entries = (cached.entries = block.entries())
    const bytes = entries.reduce((sum, { key }) => sum + entryOverheadBytes + key.length, block.body.length)
    cached.bytes += bytes
    this.youngBytes += bytes
    this.rotateIfFull()
    return entries
  }

  add(block: Block): Block {
    const bytes = blockOverheadBytes + block.body.length
    if (bytes <= this.generationBytes) this.insert({ block, entries: undefined, scans: 0, bytes })
    return block
  }

  /** Keeps a block only until another one is used. That is enough for keys that come in order. */
  keepAsLast(block: Block): void {
    this.last = { block, entries: undefined, scans: 0, bytes: 0 }
  }

  /** Evicts the blocks that cover a changed key. */
  forget(key: Key): void {
    this.last = undefined
    const young = containing(this.young, key)
    if (young !== undefined) this.removeYoung(young)
    const old = containing(this.old, key)
    if (old !== undefined) this.old.remove(old.block.start)
  }

  clear(): void {
    this.young = new OrderedKeys()
    this.old = new OrderedKeys()
    this.youngBytes = 0
    this.last = undefined
  }

  private promote(young: Cached | undefined, findOld: () => Cached | undefined): Block | undefined {
    if (young !== undefined) return (this.last = young).block
    const old = findOld()
    if (old !== undefined) this.insert(old)
    return old?.block
  }

  private insert(cached: Cached): void {
    const { end, start } = cached.block
    this.rotateIfFull()
    // Removes the young blocks whose ranges overlap that of the new one.
    for (let other; (other = this.young.before(end)) !== undefined && other.block.end > start;) this.removeYoung(other)
    this.young.insert(start, cached)
    this.youngBytes += cached.bytes
    this.last = cached
  }

  private removeYoung({ block, bytes }: Cached): void {
    this.young.remove(block.start)
    this.youngBytes -= bytes
  }

  private rotateIfFull(): void {
    if (this.youngBytes <= this.generationBytes) return
    this.old = this.young
    this.young = new OrderedKeys()
    this.youngBytes = 0
    this.last = undefined
  }
}

const containing = (blocks: Generation, key: Key): Cached | undefined => {
  const found = blocks.atOrBefore(key)
  return found !== undefined && key < found.block.end ? found : undefined
}

const preceding = (blocks: Generation, end: Key): Cached | undefined => {
  const found = blocks.before(end)
  return found !== undefined && end <= found.block.end ? found : undefined
}
