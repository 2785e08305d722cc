/**
 * The commands that a node sends to the thread that writes its log to SQLite (`sqliteEngine.ts`), and the replies. They
 * are plain data. The node encodes the entries before it sends them. So their checksums also protect them on the way
 * between the threads, and their buffers can be moved to the other thread instead of copied.
 */
import type { IndexRange, Entry, HardState, Index, Install, PersistWork, SnapshotMeta, Term } from "../core/Types.ts"
import type { EntriesRead, ChunkRequest, Stage } from "../LogStorage.ts"
import { encodeBatch, chunkCrc32 } from "./batchCodec.ts"
import type { FailureReason } from "./FailureReason.ts"

/** Longest batch in bytes; one larger entry is allowed. Small, because a truncation may have to rewrite a batch. */
export const maxBatchBytes = 256 * 1024

/** Consecutive entries as bytes (`batchCodec.ts`). */
export interface EncodedBatch {
  readonly first: Index
  readonly last: Index
  readonly lastTerm: Term
  readonly body: Uint8Array<ArrayBuffer>
}

/** A `PersistWork` with encoded entries. */
export interface EncodedWork {
  readonly hardState: HardState | undefined
  readonly truncateFrom: Index
  readonly batches: ReadonlyArray<EncodedBatch>
  readonly compactTo: Index
}

export type Command =
  | { readonly op: "persist"; readonly works: ReadonlyArray<EncodedWork> }
  | {
      readonly op: "storeChunk"
      readonly stage: Stage
      readonly meta: SnapshotMeta
      readonly offset: number
      readonly data: Uint8Array<ArrayBuffer>
      readonly crc: number
    }
  | { readonly op: "install"; readonly install: Install }
  | { readonly op: "adopt"; readonly meta: SnapshotMeta }
  | { readonly op: "readChunk"; readonly request: ChunkRequest }
  | { readonly op: "readEntries"; readonly range: IndexRange }
  | { readonly op: "close" }

export type CommandResult = undefined | Uint8Array | EntriesRead

export type Reply =
  | { readonly ok: true; readonly value: CommandResult }
  | { readonly ok: false; readonly reason: FailureReason }

/** Splits entries into batches of limited length, each with consecutive indexes. */
export const encodeEntries = (entries: ReadonlyArray<Entry>): ReadonlyArray<EncodedBatch> => {
  const batches: Array<EncodedBatch> = []
  let from = 0
  let bytes = 0
  for (let at = 0; at <= entries.length; at++) {
    const entry = entries[at]
    const hasGap = at > from && entry !== undefined && entry.index !== entries[at - 1]!.index + 1
    const isFull = entry !== undefined && at > from && bytes + entry.data.length > maxBatchBytes
    if (at > from && (entry === undefined || hasGap || isFull)) {
      const last = entries[at - 1]!
      const body = encodeBatch(entries, from, at)
      batches.push({ first: entries[from]!.index, last: last.index, lastTerm: last.term, body })
      from = at
      bytes = 0
    }
    bytes += (entry?.data.length ?? 0) + 16
  }
  return batches
}

export const encodeWork = ({ compactTo, entries, hardState, truncateFrom }: PersistWork): EncodedWork => ({
  hardState,
  truncateFrom,
  compactTo,
  batches: encodeEntries(entries)
})

/** Encodes a chunk with its checksum. Copies the bytes, because the caller may reuse them. */
export const encodeChunk = (
  stage: Stage,
  chunk: { readonly meta: SnapshotMeta; readonly offset: number; readonly data: Uint8Array }
): Command & { readonly op: "storeChunk" } => {
  const data = new Uint8Array(chunk.data)
  return {
    op: "storeChunk",
    stage,
    meta: chunk.meta,
    offset: chunk.offset,
    data,
    crc: chunkCrc32(data, chunk.meta.index, chunk.offset)
  }
}

/** Buffers that can be moved to the worker together with the command. */
export const buffersOf = (command: Command): Array<ArrayBuffer> => {
  if (command.op === "storeChunk") return [command.data.buffer]
  return command.op === "persist" ? command.works.flatMap(({ batches }) => batches.map(({ body }) => body.buffer)) : []
}
