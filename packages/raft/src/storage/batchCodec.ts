/**
 * Encodes and decodes a batch: consecutive log entries that are stored as one row in the SQLite file of a Raft log.
 *
 * Layout (little endian), format 1:
 *   u8 format | u8 zero | u16 zero | u32 count | f64 first index | count x u32 record length | u32 CRC of all before
 *   then `count` records: u32 CRC (seeded by the index) | u8 kind | u8 flags | u48 term | [f64 session, sequence,
 *   resolved] | data
 *
 * Flag 1: the three session fields are present. Without it they are 0.
 *
 * The header has its own checksum, so one corrupted record does not affect the others. A record's checksum includes its
 * index, so a record at the wrong position counts as corrupted.
 */
import { crc32 } from "node:zlib"
import { storedKinds } from "../core/encoding/EntryCodec.ts"
import type { Entry, EntryKind, Index } from "../core/Types.ts"

export const batchFormat = 1

/** Kinds by their number on the disk. Only append, never renumber. Number 0 is never written. */
const kinds: ReadonlyArray<EntryKind> = ["corrupted", ...storedKinds]
const kindNumbers = new Map(kinds.map((kind, number) => [kind, number]))

const fixedHeaderBytes = 16
const recordHeaderBytes = 12
const sessionFieldBytes = 24

const seedOf = (index: Index): number => (index ^ Math.imul(Math.floor(index / 4294967296), 0x9e3779b1)) >>> 0

const recordLength = ({ data, resolved, sequence, session }: Entry): number =>
  recordHeaderBytes + (session === 0 && sequence === 0 && resolved === 0 ? 0 : sessionFieldBytes) + data.length

/** Encodes a non-empty run of consecutive entries. The bytes own their buffer, so it can be transferred to a worker. */
export const encodeBatch = (entries: ReadonlyArray<Entry>, from = 0, to = entries.length): Uint8Array<ArrayBuffer> => {
  const count = to - from
  let length = fixedHeaderBytes + 4 * count + 4
  for (let at = from; at < to; at++) length += recordLength(entries[at]!)
  const bytes = Buffer.allocUnsafeSlow(length)
  bytes.writeUInt32LE(batchFormat, 0)
  bytes.writeUInt32LE(count, 4)
  bytes.writeDoubleLE(entries[from]!.index, 8)
  let record = fixedHeaderBytes + 4 * count + 4
  for (let at = from; at < to; at++) {
    const size = recordLength(entries[at]!)
    bytes.writeUInt32LE(size, fixedHeaderBytes + 4 * (at - from))
    writeRecord(bytes, record, entries[at]!, size)
    record += size
  }
  const headerEnd = fixedHeaderBytes + 4 * count
  bytes.writeUInt32LE(crc32(bytes.subarray(0, headerEnd)), headerEnd)
  return bytes
}

const writeRecord = (bytes: Buffer, at: number, entry: Entry, size: number): void => {
  const hasSession = size - recordHeaderBytes !== entry.data.length
  bytes[at + 4] = kindNumbers.get(entry.kind)!
  bytes[at + 5] = hasSession ? 1 : 0
  bytes.writeUIntLE(entry.term, at + 6, 6)
  if (hasSession) {
    bytes.writeDoubleLE(entry.session, at + 12)
    bytes.writeDoubleLE(entry.sequence, at + 20)
    bytes.writeDoubleLE(entry.resolved, at + 28)
  }
  bytes.set(entry.data, at + size - entry.data.length)
  bytes.writeUInt32LE(crc32(bytes.subarray(at + 4, at + size), seedOf(entry.index)), at)
}

export interface DecodedBatch {
  readonly first: Index
  /** Number of entries that the batch was written with. */
  readonly count: number
  /** `entries[i]` has index `first + i`, or is `undefined` if corrupted. The data are views of the given bytes. */
  readonly entries: ReadonlyArray<Entry | undefined>
}

/** Decodes a batch. `undefined` if its header is corrupted or it does not start with entry `first`. */
export const decodeBatch = (bytes: Uint8Array, first: Index): DecodedBatch | undefined => {
  if (bytes.length < fixedHeaderBytes + 4) return undefined
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  const count = buffer.readUInt32LE(4)
  const headerEnd = fixedHeaderBytes + 4 * count
  if (buffer.readUInt32LE(0) !== batchFormat || headerEnd + 4 > bytes.length) return undefined
  if (crc32(bytes.subarray(0, headerEnd)) !== buffer.readUInt32LE(headerEnd) || buffer.readDoubleLE(8) !== first)
    return undefined
  const entries: Array<Entry | undefined> = []
  let record = headerEnd + 4
  for (let at = 0; at < count; at++) {
    const size = buffer.readUInt32LE(fixedHeaderBytes + 4 * at)
    entries.push(readRecord(buffer, record, size, first + at))
    record += size
  }
  return { first, count, entries }
}

const readRecord = (bytes: Buffer, at: number, size: number, index: Index): Entry | undefined => {
  if (at + size > bytes.length || crc32(bytes.subarray(at + 4, at + size), seedOf(index)) !== bytes.readUInt32LE(at))
    return undefined
  const kind = kinds[bytes[at + 4]!]
  if (kind === undefined) return undefined
  const hasSession = bytes[at + 5] === 1
  const data = at + recordHeaderBytes + (hasSession ? sessionFieldBytes : 0)
  return {
    index,
    term: bytes.readUIntLE(at + 6, 6),
    kind,
    session: hasSession ? bytes.readDoubleLE(at + 12) : 0,
    sequence: hasSession ? bytes.readDoubleLE(at + 20) : 0,
    resolved: hasSession ? bytes.readDoubleLE(at + 28) : 0,
    data: new Uint8Array(bytes.buffer, bytes.byteOffset + data, at + size - data)
  }
}

/** Checksum of a chunk of a snapshot. It includes the position, so chunks at the wrong position count as corrupt. */
export const chunkCrc32 = (bytes: Uint8Array, index: number, offset: number): number =>
  crc32(bytes, (Math.imul(index, 0x9e3779b1) ^ offset) >>> 0)
