/**
 * A block: all cells (keys with their values) of one range of keys, as one row of the table `blocks`. Pure.
 *
 * Layout, from the parts of `shared/bytes.ts`: start (key), whether there is an end (u8), end (key), and the cells in
 * key order. The first key follows `start`. A cell is its key, twice its value's length (varint), its version (varint) and its value.
 * If the version is that of the cell before, it is left out, and 1 is added to the doubled length.
 */
import type { Cell, Entry } from "@weft/domain/core/commits/Commit"
import { makeCell, makeEntry } from "@weft/domain/core/commits/shortLived"
import type { Key } from "@weft/domain/core/keys/Key"
import { Value } from "@weft/domain/core/values/Value"
import { asBuffer, ByteReader, ByteWriter, sharedLength, varintBytes } from "../shared/bytes.ts"

/** The end of the last block. It sorts after every key, since keys are latin1. */
export const afterAllKeys: Key = "\u0100"

/** The cells of [start, end), in key order. */
export interface Span {
  readonly start: Key
  readonly end: Key
  readonly entries: ReadonlyArray<Entry>
}

export class Block {
  readonly start: Key
  readonly end: Key
  readonly body: Buffer
  private readonly cellsAt: number
  /** No cell has this key or a later one. So an ordered load searches a block only once. */
  private emptyFrom: Key = afterAllKeys

  /** Takes a body whose checksum was verified. */
  constructor(body: Uint8Array) {
    this.body = asBuffer(body)
    const from = new ByteReader(this.body)
    this.start = from.key()
    this.end = from.u8() === 1 ? from.key() : afterAllKeys
    this.cellsAt = from.at
  }

  /** The cell of a key in this block's range, with a copy of its value. Decodes no other cell. */
  find(key: Key): Cell | undefined {
    if (key >= this.emptyFrom) return undefined
    const { body } = this
    const from = new ByteReader(body, this.cellsAt)
    // The key before is at most `key`, and has so many bytes in common with it.
    let matched = sharedLength(key, this.start)
    let version = 0
    while (from.at < body.length) {
      const shared = from.varint()
      if (shared < matched) return undefined
      const rest = from.varint()
      let isFound = false
      if (shared === matched) {
        let i = 0
        while (i < rest && matched < key.length && body[from.at + i] === key.charCodeAt(matched)) {
          i++
          matched++
        }
        if (i < rest && (matched === key.length || body[from.at + i]! > key.charCodeAt(matched))) return undefined
        isFound = i === rest && matched === key.length
      }
      from.skip(rest)
      const head = from.varint()
      if ((head & 1) === 0) version = from.varint()
      if (isFound) return { value: new Value(from.view(head >>> 1).slice()), version }
      from.skip(head >>> 1)
    }
    this.emptyFrom = key
    return undefined
  }

  /** Decodes all cells. Their values share the block's memory. */
  entries(): Array<Entry> {
    const from = new ByteReader(this.body)
    // Keys are read in a chain, which `start` begins.
    from.key()
    from.at = this.cellsAt
    const entries: Array<Entry> = []
    let version = 0
    while (from.at < this.body.length) {
      const key = from.key()
      const head = from.varint()
      if ((head & 1) === 0) version = from.varint()
      entries.push(makeEntry(key, makeCell(new Value(from.view(head >>> 1)), version)))
    }
    return entries
  }
}

const writer = new ByteWriter()

/** Returns the body of a block. It is valid until the next call. */
export const encodeBlock = ({ end, entries, start }: Span): Buffer => {
  writer.reset()
  writer.key(start, "")
  writer.u8(end === afterAllKeys ? 0 : 1)
  if (end !== afterAllKeys) writer.key(end, start)
  let previous = start
  let previousVersion = -1
  for (const { cell, key } of entries) {
    writer.key(key, previous)
    writer.varint(2 * cell.value.size + (cell.version === previousVersion ? 1 : 0))
    if (cell.version !== previousVersion) writer.varint(cell.version)
    writer.value(cell.value, true)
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
