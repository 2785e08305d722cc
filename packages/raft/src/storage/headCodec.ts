/**
 * Encodes and decodes the head of a Raft log in SQLite: term, vote, and which entries and snapshot the file contains.
 * Every write rewrites it. A copy in the ack file (see `sqliteFile.ts`) shows at the next start whether acknowledged
 * writes are missing.
 *
 * Format: JSON text, then its CRC-32 (u32, little endian). JSON, so that people can read it when something went wrong.
 */
import { crc32 } from "node:zlib"
import type { CorruptedRange, HardState, Index, Term } from "../core/Types.ts"

/**
 * How many truncations of the log the head lists, for `firstLostIndex`. Older ones are merged, which may report too
 * much as lost, never too little.
 */
const maxTruncations = 16

export interface Head {
  /** Random id of this log, which shows whether an ack file belongs to it. */
  readonly log: string
  /** Number of the write, rising by 1. */
  readonly seq: number
  readonly hardState: HardState
  /** Lowest and highest index in the log. */
  readonly first: Index
  readonly last: Index
  /** The last entry, if its term is known. */
  readonly tail: { readonly index: Index; readonly term: Term } | null
  /** Row of the current snapshot and the index that it covers; 0 for none. */
  readonly snapshot: { readonly row: number; readonly index: Index }
  readonly corrupted: ReadonlyArray<CorruptedRange>
  /** The latest truncations, oldest first: number of the write, and first index removed. */
  readonly truncations: ReadonlyArray<{ readonly seq: number; readonly from: Index }>
}

/**
 * The kind of record that the bytes encode. The kind seeds the checksum, so a page at the wrong position counts as
 * corrupted.
 */
export type ContentKind = "head" | "headCopy" | "snapshot" | "snapshotCopy" | "ack"

const seeds: Record<ContentKind, number> = { head: 1, headCopy: 2, snapshot: 3, snapshotCopy: 4, ack: 5 }

export const encodeChecked = (kind: ContentKind, value: unknown): Uint8Array => {
  const text = Buffer.from(JSON.stringify(value))
  const bytes = Buffer.alloc(text.length + 4)
  text.copy(bytes)
  bytes.writeUInt32LE(crc32(text, seeds[kind]), text.length)
  return bytes
}

/** Returns the value, or `undefined` if the checksum does not match. The caller asserts the type. */
export const decodeChecked = <A>(kind: ContentKind, bytes: Uint8Array | undefined): A | undefined => {
  if (bytes === undefined || bytes.length < 4) return undefined
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  const length = bytes.length - 4
  if (crc32(bytes.subarray(0, length), seeds[kind]) !== buffer.readUInt32LE(length)) return undefined
  return JSON.parse(buffer.toString("utf8", 0, length))
}

/** Decodes a head, and restores fields that JSON omits. */
export const decodeHead = (kind: ContentKind, bytes: Uint8Array | undefined): Head | undefined => {
  const head = decodeChecked<Head>(kind, bytes)
  return head && { ...head, hardState: { ...head.hardState, vote: head.hardState.vote } }
}

/** Adds a truncation. Beyond the limit, merges the two oldest into one that removes at least as much. */
export const withTruncation = (truncations: Head["truncations"], seq: number, from: Index): Head["truncations"] => {
  const next = [...truncations, { seq, from }]
  if (next.length <= maxTruncations) return next
  const [a, b, ...rest] = next
  return [{ seq: b!.seq, from: Math.min(a!.from, b!.from) }, ...rest]
}

/**
 * First index that was lost between the recovered head and the newer one in the ack file. The log ends where `acked`
 * says. Everything from the returned index to that end is unreadable.
 */
export const firstLostIndex = (recovered: Head, acked: Head): Index => {
  const truncatedFrom = acked.truncations.flatMap(({ from, seq }) => (seq > recovered.seq ? [from] : []))
  return Math.max(recovered.first, Math.min(recovered.last + 1, ...truncatedFrom))
}
