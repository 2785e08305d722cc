/**
 * Reads and writes the SQLite file of a Raft log. Each write is one transaction with one sync. Synchronous I/O; throws
 * `Failure`. Runs in a worker thread or on the caller's thread (`SqliteLogStorage`), which checks size limits first.
 *
 * Each row of entries is a batch. One more row, the head, has the term, the vote and the first and last index. After
 * each transaction, batches do not overlap. They contain exactly the entries `[head.first, head.last]` without the
 * corrupted ranges, plus entries below `first` that are not deleted yet.
 */
import { isBytes } from "../core/encoding/isBytes.ts"
import type * as Types from "../core/Types.ts"
import type { EntriesRead, ChunkRequest, Stage } from "../LogStorage.ts"
import { decodeBatch, chunkCrc32 } from "./batchCodec.ts"
import { encodeChecked, type Head, withTruncation } from "./headCodec.ts"
import * as Extents from "./logExtent.ts"
import type { FailureReason } from "./FailureReason.ts"
import { type Command, type EncodedWork, encodeEntries, type CommandResult } from "./sqliteCommands.ts"
import { currentStage, Failure, failureOf, type AckFile } from "./sqliteFile.ts"
import { type OpenedLog, openLog } from "./sqliteOpen.ts"
import type { DatabasePort, FilePorts, StatementPort } from "./sqlitePorts.ts"

/**
 * The maximum number of obsolete rows of each kind that one write deletes. The numbers are small, so that no write
 * waits long.
 */
const maxDeletedBatches = 64
const maxDeletedChunks = 4
/** Size of the write-ahead log in bytes at which it is copied into the file. Each copy takes some milliseconds. */
const checkpointBytes = 4 * 1024 * 1024
const pageBytes = 4096

const sql = {
  insert: "INSERT INTO batch (first, body) VALUES (?, ?)",
  before: "SELECT first, body FROM batch WHERE first < ? ORDER BY first DESC LIMIT 1",
  within: "SELECT first, body FROM batch WHERE first >= ? AND first <= ? ORDER BY first",
  deleteFrom: "DELETE FROM batch WHERE first >= ?",
  deleteOne: "DELETE FROM batch WHERE first = ?",
  batchWithIndex: "SELECT max(first) AS first FROM batch WHERE first <= ?",
  deleteBatchesBefore: `DELETE FROM batch WHERE first IN (SELECT first FROM batch WHERE first < ? ORDER BY first LIMIT ${maxDeletedBatches})`,
  head: "UPDATE head SET body = ? WHERE id = 1",
  headCopy: "UPDATE head_copy SET body = ? WHERE id = 1",
  chunk: "INSERT INTO chunk (snapshot, start, length, crc, body) VALUES (?, ?, ?, ?, ?)",
  chunkAt: "SELECT start, length, crc, body FROM chunk WHERE snapshot = ? AND start <= ? ORDER BY start DESC LIMIT 1",
  deleteChunks: `DELETE FROM chunk WHERE no IN (SELECT no FROM chunk WHERE snapshot = ? LIMIT ${maxDeletedChunks})`,
  dropped: "SELECT id FROM snapshot WHERE stage = 'dropped' LIMIT 1",
  snapshot: "INSERT INTO snapshot (id, stage, body) VALUES (?, ?, ?)",
  snapshotCopy: "INSERT INTO snapshot_copy (id, body) VALUES (?, ?)",
  stage: "UPDATE snapshot SET stage = ? WHERE id = ?",
  describe: "UPDATE snapshot SET body = ? WHERE id = ?",
  describeCopy: "UPDATE snapshot_copy SET body = ? WHERE id = ?",
  deleteSnapshot: "DELETE FROM snapshot WHERE id = ?",
  deleteSnapshotCopy: "DELETE FROM snapshot_copy WHERE id = ?",
  newRow: "SELECT coalesce(max(id), 0) + 1 AS id FROM snapshot"
}

/** A snapshot whose chunks are still being stored, and its id in the table `snapshot`. */
interface StagedRow extends Extents.StagedSnapshot {
  readonly row: number
}

const refuseIf = (refusal: FailureReason | undefined): void => {
  if (refusal !== undefined) throw new Failure(refusal)
}

/** Opens a log. The engine does not keep its contents, because they may be large. Throws `Failure`. */
export const openEngine = (
  ports: FilePorts,
  file: string
): { readonly engine: SqliteEngine; readonly restored: Types.Restored } => {
  const opened = openLog(ports, file)
  const { corrupted, entries, head, currentSnapshot } = opened
  const restored = {
    hardState: head.hardState,
    snapshot: currentSnapshot?.meta,
    snapshotCorrupted: currentSnapshot !== undefined && !currentSnapshot.isComplete,
    entries,
    corrupted,
    tail: head.tail ?? undefined
  }
  return { engine: new SqliteEngine(opened), restored }
}

export class SqliteEngine {
  private readonly staged: Record<Stage, StagedRow | undefined>
  private readonly database: DatabasePort
  private readonly ackFile: AckFile
  private readonly statements = new Map<string, StatementPort>()
  /** Which indexes the log has, and which of them are corrupted. It decides which writes are refused. */
  private readonly extent: Extents.LogExtent
  /** What the file contains besides entries and snapshots. */
  private head: Head
  private current: { readonly row: number; readonly index: Types.Index; readonly bytes: number } | undefined
  /** The file may have obsolete rows. Each write then deletes a few of them. */
  private isDeletionDue = true
  /** An estimate of the bytes in SQLite's write-ahead log since the last checkpoint. */
  private walBytes = 0

  constructor({ corrupted, database, head, ackFile, currentSnapshot, staged }: OpenedLog) {
    this.database = database
    this.ackFile = ackFile
    this.head = head
    const { first, last, snapshot } = head
    this.extent = new Extents.LogExtent({ first, last, snapshot: snapshot.index, corrupted })
    this.current = currentSnapshot && {
      row: currentSnapshot.row,
      index: currentSnapshot.meta.index,
      bytes: currentSnapshot.meta.bytes
    }
    const findStaged = (stage: Stage): StagedRow | undefined => staged.find((found) => found.stage === stage)
    this.staged = { arrived: findStaged("arrived"), made: findStaged("made") }
  }

  /** Runs a command other than `close`. A `Failure` is final unless it is a refusal (`isFinalReason`). */
  run(command: Exclude<Command, { op: "close" }>): CommandResult {
    try {
      switch (command.op) {
        case "persist":
          return this.persist(command.works)
        case "storeChunk":
          return this.storeChunk(command)
        case "install":
          return this.install(command.install)
        case "adopt":
          return this.adopt(command.meta)
        case "readChunk":
          return this.readChunk(command.request)
        case "readEntries":
          return this.readEntries(command.range)
      }
    } catch (error) {
      throw failureOf(error, command.op.startsWith("read") ? "read" : "write")
    }
  }

  /** Copies the write-ahead log into the file if it has grown. Call it when no command waits for a response. */
  checkpoint(): void {
    if (this.walBytes < checkpointBytes) return
    try {
      this.database.exec("PRAGMA wal_checkpoint(PASSIVE)")
    } catch (error) {
      throw failureOf(error, "sync")
    }
    this.walBytes = 0
  }

  close(): void {
    this.ackFile.close()
    this.database.close()
  }

  private statement(text: string): StatementPort {
    const known = this.statements.get(text)
    if (known !== undefined) return known
    const prepared = this.database.prepare(text)
    this.statements.set(text, prepared)
    return prepared
  }

  /** Stores the writes that the Raft core has asked for (`PersistWork`), all in one transaction. */
  private persist(works: ReadonlyArray<EncodedWork>): undefined {
    if (works.length === 0) return
    const before = this.head.hardState
    const affected = works.map(({ batches, compactTo, truncateFrom }): Extents.AffectedIndexes => ({
      truncateFrom,
      compactTo,
      runs: batches.map(({ first, last }) => ({ from: first, to: last }))
    }))
    refuseIf(this.extent.refusalOfAll(affected))
    this.database.exec("BEGIN IMMEDIATE")
    for (const [at, work] of works.entries()) this.applyWork(work, affected[at]!)
    this.deleteObsolete()
    this.commit(before)
  }

  private applyWork(
    { batches, compactTo, hardState, truncateFrom }: EncodedWork,
    affected: Extents.AffectedIndexes
  ): void {
    if (hardState !== undefined) this.updateHead({ hardState })
    if (truncateFrom > 0 && truncateFrom <= this.extent.last) this.truncate(truncateFrom)
    const last = truncateFrom > 0 ? Math.min(this.extent.last, truncateFrom - 1) : this.extent.last
    for (const batch of batches) {
      if (batch.first > last) this.statement(sql.insert).run(batch.first, batch.body)
      else this.replaceCorrupted(batch.first, batch.last, decodeBatch(batch.body, batch.first)?.entries ?? [])
      this.walBytes += batch.body.length + pageBytes
    }
    this.extent.persist(affected)
    const newest = batches.at(-1)
    if (newest !== undefined && newest.last === this.extent.last) {
      this.updateHead({ tail: { index: newest.last, term: newest.lastTerm } })
    }
    if (compactTo > 0) this.isDeletionDue = true
  }

  /**
   * Deletes all entries from `from` on. If `from` is inside a batch, the entries before it are written as a new row.
   *
   * The truncation is also added to a list in the head, and so reaches the ack file (see `sqliteFile.ts`). If the log
   * later turns out to have lost its newest writes, that list shows from which index on its entries can't be trusted.
   */
  private truncate(from: Types.Index): void {
    this.statement(sql.deleteFrom).run(from)
    const row = this.statement(sql.before).get(from)
    const first = Number(row?.["first"] ?? 0)
    const decoded = row === undefined ? undefined : decodeBatch(row["body"] as Uint8Array, first)
    if (decoded !== undefined && first + decoded.count > from) {
      this.statement(sql.deleteOne).run(first)
      this.insertRuns(decoded.entries.slice(0, from - first))
    }
    const newest = decoded?.entries[from - 1 - first]
    const tail = newest === undefined ? null : { index: newest.index, term: newest.term }
    this.updateHead({ tail, truncations: withTruncation(this.head.truncations, this.head.seq + 1, from) })
  }

  /** Replaces corrupted entries: rewrites the batches that contain them, with their readable entries. */
  private replaceCorrupted(from: Types.Index, to: Types.Index, entries: ReadonlyArray<Types.Entry | undefined>): void {
    const before = this.statement(sql.before).get(from)
    const rows = [...(before === undefined ? [] : [before]), ...this.statement(sql.within).all(from, to)]
    const intact = new Map<Types.Index, Types.Entry | undefined>()
    for (const row of rows) {
      const first = Number(row["first"])
      const decoded = decodeBatch(row["body"] as Uint8Array, first)
      // Leave a batch alone that begins before `from`, if it also ends before `from` or is unreadable. The entries of
      // an unreadable one are still reported as corrupted.
      if (first < from && (decoded === undefined || first + decoded.count <= from)) continue
      this.statement(sql.deleteOne).run(first)
      for (const entry of decoded?.entries ?? []) if (entry !== undefined) intact.set(entry.index, entry)
    }
    for (const entry of entries) if (entry !== undefined) intact.set(entry.index, entry)
    this.insertRuns(Array.from(intact.values()).sort((a, b) => a!.index - b!.index))
  }

  private insertRuns(entries: ReadonlyArray<Types.Entry | undefined>): void {
    const intact = entries.filter((entry): entry is Types.Entry => entry !== undefined)
    for (const { body, first } of encodeEntries(intact)) this.statement(sql.insert).run(first, body)
  }

  /** Deletes some rows that are obsolete after a compaction or a newer snapshot. */
  private deleteObsolete(): void {
    if (!this.isDeletionDue) return
    const firstKept = Number(this.statement(sql.batchWithIndex).get(this.extent.first)?.["first"] ?? 0)
    this.statement(sql.deleteBatchesBefore).run(firstKept)
    const dropped = this.statement(sql.dropped).get()?.["id"]
    if (typeof dropped === "number") {
      this.statement(sql.deleteChunks).run(dropped)
      if (this.statement("SELECT no FROM chunk WHERE snapshot = ? LIMIT 1").get(dropped) === undefined) {
        this.statement(sql.deleteSnapshot).run(dropped)
        this.statement(sql.deleteSnapshotCopy).run(dropped)
      }
      return
    }
    this.isDeletionDue = this.statement("SELECT first FROM batch WHERE first < ? LIMIT 1").get(firstKept) !== undefined
  }

  private updateHead(fields: Partial<Head>): void {
    this.head = { ...this.head, ...fields }
  }

  /** Writes the head last in the transaction. Writes the ack file after the transaction is durable. */
  private commit(before: Types.HardState): undefined {
    const { corrupted, first, last } = this.extent
    const seq = this.head.seq + 1
    this.updateHead({ seq, first, last, corrupted, tail: last < first ? null : this.head.tail })
    this.statement(sql.head).run(encodeChecked("head", this.head))
    // Term, vote and `recoverTo` decide whether this node may vote. So they have a second copy, in case the head is
    // corrupted.
    const { recoverTo, term, vote } = this.head.hardState
    if (term !== before.term || vote !== before.vote || recoverTo !== before.recoverTo) {
      this.statement(sql.headCopy).run(encodeChecked("headCopy", this.head))
    }
    this.database.exec("COMMIT")
    this.walBytes += 2 * pageBytes
    this.ackFile.write(this.head)
  }

  private storeChunk({ crc, data, meta, offset, stage }: Command & { op: "storeChunk" }): undefined {
    refuseIf(Extents.chunkRefusal(this.staged[stage], { meta, offset, data }))
    if (chunkCrc32(data, meta.index, offset) !== crc)
      throw new Failure({ _tag: "IoFailed", kind: "write", detail: "a chunk was corrupted in memory" })
    let staged = this.staged[stage]
    // Need not be durable yet: the sync of `install` or `adopt` includes it.
    this.database.exec("PRAGMA synchronous = NORMAL")
    this.database.exec("BEGIN IMMEDIATE")
    if (offset === 0 || staged === undefined) {
      if (staged !== undefined) this.statement(sql.stage).run("dropped", staged.row)
      this.isDeletionDue = true
      const row = Number(this.statement(sql.newRow).get()!["id"])
      this.statement(sql.snapshot).run(row, stage, encodeChecked("snapshot", meta))
      this.statement(sql.snapshotCopy).run(row, encodeChecked("snapshotCopy", meta))
      staged = { row, meta, length: 0 }
    }
    if (data.length > 0) this.statement(sql.chunk).run(staged.row, offset, data.length, crc, data)
    // Delete obsolete rows here, too. Otherwise a node that makes large snapshots and writes little else would fill its
    // disk with old ones.
    this.deleteObsolete()
    this.database.exec("COMMIT")
    this.database.exec("PRAGMA synchronous = FULL")
    this.walBytes += data.length + pageBytes
    this.staged[stage] = { row: staged.row, meta, length: offset + data.length }
  }

  /** Replaces the log, or its beginning, by the received snapshot. */
  private install(install: Types.Install): undefined {
    refuseIf(this.extent.snapshotRefusal(install.meta, "arrived"))
    const { row } = this.verifyChunks("arrived", install.meta)
    const before = this.head.hardState
    const keepsLog = install.keepLog && this.extent.last >= install.meta.index
    this.database.exec("BEGIN IMMEDIATE")
    this.extent.install(install)
    if (!keepsLog) {
      this.database.exec("DELETE FROM batch")
      this.updateHead({ tail: null, truncations: withTruncation(this.head.truncations, this.head.seq + 1, 1) })
    }
    this.makeCurrent("arrived", row, install.meta)
    this.commit(before)
  }

  /** Makes a snapshot of this node's own state the current one. */
  private adopt(meta: Types.SnapshotMeta): undefined {
    refuseIf(this.extent.snapshotRefusal(meta, "made"))
    const { row } = this.verifyChunks("made", meta)
    const before = this.head.hardState
    this.database.exec("BEGIN IMMEDIATE")
    this.extent.adopt(meta)
    // The length was not known when the first chunk was stored.
    this.statement(sql.describe).run(encodeChecked("snapshot", meta), row)
    this.statement(sql.describeCopy).run(encodeChecked("snapshotCopy", meta), row)
    this.makeCurrent("made", row, meta)
    this.commit(before)
  }

  private makeCurrent(stage: Stage, row: number, meta: Types.SnapshotMeta): void {
    if (this.current !== undefined) this.statement(sql.stage).run("dropped", this.current.row)
    this.statement(sql.stage).run(currentStage, row)
    this.current = { row, index: meta.index, bytes: meta.bytes }
    this.staged[stage] = undefined
    this.isDeletionDue = true
    this.updateHead({ snapshot: { row, index: meta.index } })
  }

  /**
   * Checks that a snapshot is complete before it becomes the current one. The chunks of a received snapshot are read
   * back and verified, so that only a readable snapshot is installed. For a snapshot that this node has made, only the
   * length is checked, because a leader's writes can't wait while gigabytes are read.
   */
  private verifyChunks(stage: Stage, meta: Types.SnapshotMeta): StagedRow {
    const staged = this.staged[stage]
    const mismatch = (detail: string) => new Failure({ _tag: "ChunksMismatch", index: meta.index, detail })
    if (staged === undefined || staged.meta.index !== meta.index) throw mismatch("no chunk of it is stored")
    if (stage === "made") {
      if (staged.length === meta.bytes) return staged
      throw mismatch(`${staged.length} of ${meta.bytes} bytes are stored`)
    }
    for (let at = 0; at < meta.bytes;) {
      const chunk = this.statement(sql.chunkAt).get(staged.row, at)
      const body = chunk?.["body"]
      if (!isBytes(body) || chunk!["start"] !== at) throw mismatch(`${at} of ${meta.bytes} bytes are stored`)
      if (chunkCrc32(body, meta.index, at) !== chunk!["crc"]) throw mismatch(`the chunk at ${at} fails its checksum`)
      at += body.length
    }
    return staged
  }

  private readChunk({ index, length, offset }: ChunkRequest): Uint8Array | undefined {
    const current = this.current
    if (current === undefined || current.index !== index) return undefined
    const end = Math.min(offset + length, current.bytes)
    const parts: Array<Uint8Array> = []
    for (let at = offset; at < end;) {
      const chunk = this.statement(sql.chunkAt).get(current.row, at)
      const body = chunk?.["body"]
      const start = Number(chunk?.["start"])
      if (!isBytes(body) || chunkCrc32(body, index, start) !== chunk!["crc"]) return undefined
      if (at >= start + body.length) return undefined
      parts.push(body.subarray(at - start, end - start))
      at = start + body.length
    }
    return new Uint8Array(parts.length === 1 ? parts[0]! : Buffer.concat(parts))
  }

  private readEntries({ from, to }: Types.IndexRange): EntriesRead {
    const low = Math.max(from, this.extent.first)
    const high = Math.min(to, this.extent.last)
    if (low > high) return { entries: [], corrupted: [] }
    const before = this.statement(sql.before).get(low)
    const rows = [...(before === undefined ? [] : [before]), ...this.statement(sql.within).all(low, high)]
    const entries: Array<Types.Entry> = []
    let corrupted: ReadonlyArray<Types.CorruptedRange> = Extents.addRange([], low, high)
    for (const row of rows) {
      const decoded = decodeBatch(row["body"] as Uint8Array, Number(row["first"]))
      for (const entry of decoded?.entries ?? []) {
        if (entry === undefined || entry.index < low || entry.index > high) continue
        entries.push(entry)
        corrupted = Extents.removeRange(corrupted, entry.index, entry.index)
      }
    }
    return { entries, corrupted }
  }
}
