/**
 * Reads the whole SQLite file of a Raft log when it is opened, and determines which parts are readable. Never writes:
 * `sqliteOpen.ts` calls `scan`, and makes the repairs. A *batch* is a row with consecutive entries. The *head* is the
 * row with term, vote, and the first and last index.
 *
 * Possible corruption, from least to most severe:
 * - A record or a batch header has a wrong checksum. That range is corrupted.
 * - SQLite cannot read some pages. The table is read from both ends, the entries in between are corrupted, and the file
 *   must be rewritten (`isStructureCorrupted`).
 * - The head is unreadable. Its copy has term and vote.
 * - Both are unreadable: `HardStateCorrupted`.
 */
import { isBytes } from "../core/encoding/isBytes.ts"
import type { CorruptedRange, Entry, Index, SnapshotMeta } from "../core/Types.ts"
import { decodeBatch, type DecodedBatch, chunkCrc32 } from "./batchCodec.ts"
import { decodeChecked, decodeHead, type Head } from "./headCodec.ts"
import { addRange } from "./logExtent.ts"
import { currentStage, Failure, isCorrupt } from "./sqliteFile.ts"
import type { DatabasePort, Row, StatementPort } from "./sqlitePorts.ts"

export interface FoundSnapshot {
  readonly row: number
  readonly stage: string
  readonly meta: SnapshotMeta
  /** All bytes are stored and have the right checksums. */
  readonly isComplete: boolean
  readonly length: number
}

export interface ScannedLog {
  readonly head: Head
  /** The head was unreadable, so the log's extent was derived from the rows. */
  readonly headRebuilt: boolean
  readonly entries: ReadonlyArray<Entry>
  readonly corrupted: ReadonlyArray<CorruptedRange>
  readonly currentSnapshot: FoundSnapshot | undefined
  readonly staged: ReadonlyArray<FoundSnapshot>
  /** SQLite found corruption in the file's structure. Copy what is readable into a new file. */
  readonly isStructureCorrupted: boolean
}

const rowsPerRead = 64

/** Runs queries. If the file's structure is corrupted, sets `isStructureCorrupted` and returns `undefined`. */
class Reader {
  private readonly database: DatabasePort
  private readonly statements = new Map<string, StatementPort>()
  isStructureCorrupted = false

  constructor(database: DatabasePort) {
    this.database = database
  }

  rows(sql: string, ...parameters: ReadonlyArray<number>): ReadonlyArray<Row> | undefined {
    try {
      let statement = this.statements.get(sql)
      if (statement === undefined) this.statements.set(sql, (statement = this.database.prepare(sql)))
      return statement.all(...parameters)
    } catch (error) {
      if (!isCorrupt(error)) throw error
      this.isStructureCorrupted = true
      return undefined
    }
  }

  row(sql: string, ...parameters: ReadonlyArray<number>): Row | undefined {
    return this.rows(sql, ...parameters)?.[0]
  }
}

const bytesOf = (row: Row | undefined, column: string): Uint8Array | undefined => {
  const value = row?.[column]
  return isBytes(value) ? value : undefined
}

const readHead = (reader: Reader): { readonly head: Head; readonly rebuilt: boolean } => {
  const head = decodeHead("head", bytesOf(reader.row("SELECT body FROM head WHERE id = 1"), "body"))
  const copy = decodeHead("headCopy", bytesOf(reader.row("SELECT body FROM head_copy WHERE id = 1"), "body"))
  if (head === undefined && copy === undefined) {
    throw new Failure({ _tag: "HardStateCorrupted", detail: "the head and its copy fail their checksums" })
  }
  return { head: head ?? copy!, rebuilt: head === undefined }
}

interface StoredBatch {
  readonly first: Index
  readonly body: Uint8Array
}

const batchesOf = (rows: ReadonlyArray<Row>): ReadonlyArray<StoredBatch> =>
  rows.map((row) => ({ first: Number(row["first"]), body: bytesOf(row, "body") ?? new Uint8Array() }))

/** Reads all batches in order. If SQLite fails on the way, continues from the end backwards. */
const readBatches = (reader: Reader): ReadonlyArray<StoredBatch> => {
  const front: Array<StoredBatch> = []
  for (let after = -1; ; after = front.at(-1)!.first) {
    const some = readNextBatches(reader, "SELECT first, body FROM batch WHERE first > ? ORDER BY first", after, 1)
    front.push(...some.batches)
    if (some.ended === "end") return front
    if (some.ended === "corruption") break
  }
  const reached = front.at(-1)?.first ?? -1
  const back: Array<StoredBatch> = []
  for (let before = Number.MAX_SAFE_INTEGER; ; before = back.at(-1)!.first) {
    const some = readNextBatches(
      reader,
      "SELECT first, body FROM batch WHERE first < ? ORDER BY first DESC",
      before,
      -1
    )
    back.push(...some.batches.filter(({ first }) => first > reached))
    if (some.ended !== "more" || back.at(-1)!.first !== some.batches.at(-1)!.first) break
  }
  return [...front, ...back.reverse()]
}

/** Reads up to 64 batches after `from` in one direction. On an error, retries with fewer. */
const readNextBatches = (
  reader: Reader,
  sql: string,
  from: number,
  direction: 1 | -1
): { readonly batches: ReadonlyArray<StoredBatch>; readonly ended: "more" | "end" | "corruption" } => {
  for (let limit = rowsPerRead; limit >= 1; limit = limit >>> 1) {
    // The limit is written into the SQL text. With `LIMIT ?`, SQLite would compile the statement again for each call.
    const rows = reader.rows(`${sql} LIMIT ${limit}`, from)
    if (rows === undefined) continue
    const batches = batchesOf(rows)
    // Corrupted pages can form a loop. Stop at the first row that is out of order.
    const firstOutOfOrder = batches.findIndex(
      ({ first }, at) => (first - (batches[at - 1]?.first ?? from)) * direction <= 0
    )
    if (firstOutOfOrder === -1) return { batches, ended: rows.length < limit ? "end" : "more" }
    reader.isStructureCorrupted = true
    return { batches: batches.slice(0, firstOutOfOrder), ended: "corruption" }
  }
  return { batches: [], ended: "corruption" }
}

/** What was read so far. `next`: the lowest index that was not reached yet. */
interface Collected {
  readonly entries: Array<Entry>
  corrupted: ReadonlyArray<CorruptedRange>
  next: Index
}

/** Adds the entries of a batch that belong to the log. */
const collect = (collected: Collected, batch: DecodedBatch, first: Index, last: Index): void => {
  for (const [position, entry] of batch.entries.entries()) {
    const index = batch.first + position
    if (index < Math.max(first, collected.next) || index > last) continue
    if (entry === undefined) collected.corrupted = addRange(collected.corrupted, index, index)
    else collected.entries.push(entry)
  }
}

const readEntries = (reader: Reader, head: Head, rebuilt: boolean) => {
  const rows = readBatches(reader)
  const batches = rows.map(({ body, first }) => ({ first, decoded: decodeBatch(body, first) }))
  const newest = batches.at(-1)
  const end = newest === undefined ? head.first - 1 : newest.first + (newest.decoded?.count ?? 1) - 1
  // Without the head, the rows and the snapshot show where the log begins and ends. `sqliteOpen.ts` corrects the end if
  // the ack file shows a newer write.
  const begin = Math.min(rows[0]?.first ?? Infinity, head.snapshot.index + 1)
  const first = rebuilt ? Math.max(head.first, begin) : head.first
  const last = rebuilt ? Math.max(end, first - 1, head.snapshot.index) : head.last
  const collected: Collected = { entries: [], corrupted: [], next: first }
  for (const { decoded } of batches) {
    if (decoded === undefined) continue
    if (decoded.first > collected.next)
      collected.corrupted = addRange(collected.corrupted, collected.next, Math.min(decoded.first - 1, last))
    collect(collected, decoded, first, last)
    collected.next = Math.max(collected.next, decoded.first + decoded.count)
  }
  return { first, last, entries: collected.entries, corrupted: addRange(collected.corrupted, collected.next, last) }
}

const readSnapshot = (
  reader: Reader,
  row: number,
  stage: string,
  body: Uint8Array | undefined
): FoundSnapshot | undefined => {
  const copy = bytesOf(reader.row("SELECT body FROM snapshot_copy WHERE id = ?", row), "body")
  const meta = decodeChecked<SnapshotMeta>("snapshot", body) ?? decodeChecked<SnapshotMeta>("snapshotCopy", copy)
  if (meta === undefined) return undefined
  let length = 0
  let isIntact = true
  for (;;) {
    // Read one chunk at a time, because a snapshot may be too large for memory.
    const sql = "SELECT length, crc, body FROM chunk WHERE snapshot = ? AND start = ?"
    const chunk = reader.row(sql, row, length)
    const data = bytesOf(chunk, "body")
    if (chunk === undefined || data === undefined) break
    if (data.length === 0) break
    if (data.length !== chunk["length"] || chunkCrc32(data, meta.index, length) !== chunk["crc"]) isIntact = false
    length += data.length
  }
  return { row, stage, meta, isComplete: isIntact && length === meta.bytes, length }
}

/** Reads and verifies everything. Throws `Failure` if the node must not start. Cost: O(bytes of the log). */
export const scan = (database: DatabasePort): ScannedLog => {
  const reader = new Reader(database)
  const { head: stored, rebuilt } = readHead(reader)
  const found = (reader.rows("SELECT id, stage, body FROM snapshot WHERE stage <> 'dropped'") ?? []).flatMap((row) => {
    const snapshot = readSnapshot(reader, Number(row["id"]), String(row["stage"]), bytesOf(row, "body"))
    return snapshot === undefined ? [] : [snapshot]
  })
  // The copy of the head is not rewritten for each snapshot, so it may name an old one. If only the copy was readable,
  // take the current snapshot from its table.
  const newest = rebuilt ? found.find(({ stage }) => stage === currentStage) : undefined
  const head = newest === undefined ? stored : { ...stored, snapshot: { row: newest.row, index: newest.meta.index } }
  const { corrupted, entries, first, last } = readEntries(reader, head, rebuilt)
  let current = found.find(({ row }) => row === head.snapshot.row)
  if (current === undefined && head.snapshot.row !== 0) {
    current = readSnapshot(reader, head.snapshot.row, currentStage, undefined)
    if (current !== undefined) current = { ...current, isComplete: false }
  }
  if (current === undefined && head.snapshot.row !== 0) {
    throw new Failure({
      _tag: "HardStateCorrupted",
      detail: "the description of the snapshot and its copy fail their checksums: members unknown"
    })
  }
  const check = reader.row("PRAGMA quick_check(1)")
  const structure = reader.isStructureCorrupted || (check !== undefined && Object.values(check)[0] !== "ok")
  const ends = { ...head, first, last, tail: rebuilt ? tailOf(entries, last) : head.tail }
  const staged = found.filter(({ stage }) => stage === "arrived" || stage === "made")
  return {
    head: ends,
    headRebuilt: rebuilt,
    entries,
    corrupted,
    currentSnapshot: current,
    staged,
    isStructureCorrupted: structure
  }
}

const tailOf = (entries: ReadonlyArray<Entry>, last: Index): Head["tail"] => {
  const newest = entries.at(-1)
  return newest === undefined || newest.index !== last ? null : { index: newest.index, term: newest.term }
}
