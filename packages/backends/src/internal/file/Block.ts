/**
 * A block: all cells (keys with their values) of one range of keys, as one row of the table `blocks` in a file store.
 * This module encodes blocks, and finds or replaces a cell without decoding the others. Pure.
 *
 * Layout, from the parts of `shared/bytes.ts`: format byte 1, start (key), whether there is an end (u8), end (key), and
 * the cells in key order. The first key follows `start`. A cell is its key, twice its value's length (varint), its
 * version (varint) and its value. If the version is that of the cell before, it is left out, and 1 is added to the
 * doubled length. The code calls the resulting varint the *head* of the cell.
 */
import type { Cell, Entry, Range } from "@weft/domain/core/commits/Commit"
import { makeCell, makeEntry } from "@weft/domain/core/commits/shortLived"
import type { Key } from "@weft/domain/core/keys/Key"
import { Value } from "@weft/domain/core/values/Value"
import { asBuffer, ByteReader, ByteWriter, sharedLength, varintBytes } from "../shared/bytes.ts"

/** The end of the last block. It sorts after every key, since keys are latin1. */
export const afterAllKeys: Key = "\u0100"

const formatByte = 1

/** The cells of [start, end), in key order. */
export interface Span {
  readonly start: Key
  readonly end: Key
  readonly entries: ReadonlyArray<Entry>
}

/** Where the cell of a key is in a block, or would be. */
interface CellPosition {
  /** The offset of the first cell whose key is not below it. */
  readonly at: number
  readonly isFound: boolean
  /** How many bytes the key has in common with the key before `at`, and with the one at `at`. */
  readonly sharedBefore: number
  readonly sharedAfter: number
  /** The version of the cell before `at`, or -1. */
  readonly versionBefore: number
}

export class Block {
  readonly start: Key
  readonly end: Key
  readonly body: Buffer
  private readonly cellsAt: number
  /**
   * No cell has this key or a later one, as an earlier `find` has learned. So a bulk insert of ascending keys searches
   * a block only once.
   */
  private emptyFrom: Key = afterAllKeys

  /** Takes a body whose checksum was verified. Throws `RangeError` if the format is unknown. */
  constructor(body: Uint8Array) {
    this.body = asBuffer(body)
    const from = new ByteReader(this.body)
    if (from.u8() !== formatByte) throw new RangeError(`A block has the unknown format ${body[0]}. Use a newer Weft.`)
    this.start = from.key()
    this.end = from.u8() === 1 ? from.key() : afterAllKeys
    this.cellsAt = from.at
  }

  /** The cell of a key in this block's range, with a copy of its value. Decodes no other cell. */
  find(key: Key): Cell | undefined {
    if (key >= this.emptyFrom) return undefined
    const { at, isFound, versionBefore } = this.positionOf(key)
    if (at === this.body.length) this.emptyFrom = key
    if (!isFound) return undefined
    const from = new ByteReader(this.body, at)
    from.skipKey()
    const head = from.varint()
    const version = (head & 1) === 0 ? from.varint() : versionBefore
    return makeCell(new Value(from.view(head >>> 1).slice()), version)
  }

  /**
   * Returns a copy of the body in which `key` has this cell. The key must be in the block's range. Decodes no other
   * cell. The result is in a shared buffer, so it is valid only until the next call of `bodyWith` or `encodeBlock`.
   */
  bodyWith(key: Key, cell: Cell): Buffer {
    const { body } = this
    const { at, isFound, sharedAfter, sharedBefore, versionBefore } = this.positionOf(key)
    const from = new ByteReader(body, at)
    let version = versionBefore
    const readHead = (): number => {
      const head = from.varint()
      if ((head & 1) === 0) version = from.varint()
      return head >>> 1
    }
    if (isFound) {
      from.skipKey()
      from.skip(readHead())
    }
    writer.reset()
    writer.copy(body, 0, at)
    writer.keyFrom(key, sharedBefore)
    writeHead(cell.value.size, cell.version, versionBefore)
    writer.value(cell.value)
    if (from.at < body.length) {
      // A cell is encoded relative to the key and the version of the cell before it. The next cell now follows the new
      // one, so its key and its head are written again. The rest of the block is copied.
      const shared = from.varint()
      const rest = from.varint()
      // After an insert, the next key may share more bytes with the new key than with its old predecessor.
      const gained = isFound ? 0 : sharedAfter - shared
      writer.varint(shared + gained)
      writer.varint(rest - gained)
      writer.copy(body, from.at + gained, from.at + rest)
      from.skip(rest)
      const size = readHead()
      writeHead(size, version, cell.version)
      writer.copy(body, from.at, body.length)
    }
    return writer.written
  }

  /**
   * Scans the cells up to a key. Each stored key has only the bytes in which it differs from the one before. So the
   * scan tracks how many bytes of `key` have matched, and builds no key.
   */
  private positionOf(key: Key): CellPosition {
    const { body } = this
    const from = new ByteReader(body, this.cellsAt)
    // The key before the current cell, at first `start`, is never above `key`. These two share this many bytes.
    let sharedBefore = sharedLength(key, this.start)
    let versionBefore = -1
    while (from.at < body.length) {
      const { at } = from
      const shared = from.varint()
      if (shared < sharedBefore) return { at, isFound: false, sharedBefore, sharedAfter: shared, versionBefore }
      const end = from.varint() + from.at
      if (shared === sharedBefore) {
        let i = from.at
        let matched = shared
        for (; i < end && matched < key.length && body[i] === key.charCodeAt(matched); i++) matched++
        if (matched === key.length || (i < end && body[i]! > key.charCodeAt(matched)))
          return { at, isFound: i === end, sharedBefore, sharedAfter: matched, versionBefore }
        sharedBefore = matched
      }
      from.at = end
      const head = from.varint()
      if ((head & 1) === 0) versionBefore = from.varint()
      from.skip(head >>> 1)
    }
    return { at: body.length, isFound: false, sharedBefore, sharedAfter: 0, versionBefore }
  }

  /** Decodes all cells. Their values share the block's memory. */
  entries(): Array<Entry> {
    return this.decode(this.cellsAt, this.body.length, Infinity)
  }

  /** Decodes only the cells of a range, at most its first or its last `limit`. Returns them in key order. */
  entriesWithin({ end, limit = Infinity, reverse, start }: Range): Array<Entry> {
    let first = start <= this.start ? this.cellsAt : this.positionOf(start).at
    const last = end >= this.end ? this.body.length : this.positionOf(end).at
    if (reverse === true) {
      const offsets: Array<number> = []
      for (const from = new ByteReader(this.body, first); from.at < last; skipCell(from)) offsets.push(from.at)
      first = offsets[offsets.length - limit] ?? first
    }
    return first < last ? this.decode(first, last, limit) : []
  }

  /** Decodes up to `limit` of the cells between two offsets. */
  private decode(first: number, last: number, limit: number): Array<Entry> {
    const from = new ByteReader(this.body, 1)
    // Each key is stored relative to the key before it, and the first one relative to `start`. So `start` is read
    // first.
    from.passKey()
    from.at = this.cellsAt
    const entries: Array<Entry> = []
    let version = 0
    while (from.at < last && entries.length < limit) {
      const key = from.at < first ? void from.passKey() : from.key()
      const head = from.varint()
      if ((head & 1) === 0) version = from.varint()
      if (key === undefined) from.skip(head >>> 1)
      else entries.push(makeEntry(key, makeCell(new Value(from.view(head >>> 1)), version)))
    }
    return entries
  }
}

const skipCell = (from: ByteReader): void => {
  from.skipKey()
  const head = from.varint()
  if ((head & 1) === 0) from.varint()
  from.skip(head >>> 1)
}

const writer = new ByteWriter()

const writeHead = (size: number, version: number, versionBefore: number): void => {
  writer.varint(2 * size + (version === versionBefore ? 1 : 0))
  if (version !== versionBefore) writer.varint(version)
}

/** Returns the body of a block. It is valid until the next body is made. */
export const encodeBlock = ({ end, entries, start }: Span): Buffer => {
  writer.reset()
  writer.u8(formatByte)
  writer.key(start, "")
  writer.u8(end === afterAllKeys ? 0 : 1)
  if (end !== afterAllKeys) writer.key(end, start)
  let previous = start
  let previousVersion = -1
  for (const { cell, key } of entries) {
    writer.key(key, previous)
    writeHead(cell.value.size, cell.version, previousVersion)
    writer.value(cell.value)
    previous = key
    previousVersion = cell.version
  }
  return writer.written
}

/** The size of each cell in a block that has all of them, in bytes. */
export const cellSizes = ({ entries, start }: Span): Array<number> =>
  entries.map(({ cell: { value, version }, key }, i) => {
    const previous = i === 0 ? undefined : entries[i - 1]!
    const shared = sharedLength(key, previous?.key ?? start)
    const rest = key.length - shared
    const versionBytes = previous?.cell.version === version ? 0 : varintBytes(version)
    return varintBytes(shared) + varintBytes(rest) + rest + varintBytes(2 * value.size) + versionBytes + value.size
  })
