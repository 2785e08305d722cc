/**
 * The SQLite file of a store: its statements, its cells (keys with their values) and its log. Synchronous. A call
 * throws the error of `node:sqlite`, or a `StoreError` if a row is corrupted.
 *
 * The file has two tables. `batches` is the log, with one row per batch of commits. Its last row has the current
 * version. `blocks` has the cells, a range of keys in each row (`Block.ts`). It may be behind the log: the column
 * `flushedTo` of the last log row names the batch up to which `blocks` has all changes. Later ones may be only in the log
 * (`UnflushedCells.ts`). The column `sum` is a CRC-32 of the row.
 */
import type { DatabaseSync, StatementSync } from "node:sqlite"
import { crc32 } from "node:zlib"
import type { Key } from "@weft/domain/core/keys/Key"
import * as KeyDecode from "@weft/domain/core/keys/KeyDecode"
import { corrupt } from "@weft/domain/internal/errors"
import { asBuffer } from "../shared/bytes.ts"
import { afterAllKeys, Block } from "./Block.ts"
import { type LogRow, rowSum } from "./LogRow.ts"
import { LogCheckpoint } from "./LogCheckpoint.ts"
import { open, type OpenOptions, locate, pragma } from "./openFile.ts"
import { OpenedFiles } from "./OpenedFiles.ts"
import { isInUse, type Journal, type Presence } from "./Presence.ts"
import * as UnsyncedCommits from "./unsyncedCommits.ts"
import * as FileChecksums from "./fileChecksums.ts"
import { connect } from "./sqlite.ts"
import * as SqliteError from "./sqliteError.ts"
import * as SyncFailure from "./syncFailure.ts"

/** Default of `walPages`. */
export const defaultWalPages = 1000

type Row = ReadonlyArray<unknown>

/** An empty Buffer may have no memory, and SQLite would take it for NULL. */
const noBytes = Buffer.alloc(1).subarray(0, 0)
const keyBytes = (key: Key): Buffer => (key === "" ? noBytes : Buffer.from(key, "latin1"))

const selectLogRows = "SELECT seq, version, flushedTo, body, sum, endOfStep FROM batches WHERE seq > ? ORDER BY seq"
const fromBlockAt = "FROM blocks WHERE start <= ? ORDER BY start DESC LIMIT 1"
const fromBlockBefore = "FROM blocks WHERE start < ? ORDER BY start DESC LIMIT 1"
const selectBlockAt = `SELECT sum, body ${fromBlockAt}`
const selectBlockAndSeq = `SELECT sum, body, (SELECT max(seq) FROM batches) ${fromBlockAt}`
const selectBlockBefore = `SELECT sum, body ${fromBlockBefore}`

/** The block of a row that begins with `sum` and `body`, if the checksum is right. */
const soundBlock = (row: Row | undefined): Block | undefined =>
  row?.[1] instanceof Uint8Array && crc32(row[1]) === row[0] ? new Block(row[1]) : undefined

/** A block has its range in its body. So a corrupted index cannot hide a key by leading to another block. */
const blockWith = (key: Key, row: Row | undefined): Block | undefined => {
  const block = soundBlock(row)
  return block !== undefined && block.start <= key && key < block.end ? block : undefined
}

const blockUpTo = (end: Key, row: Row | undefined): Block | undefined => {
  const block = soundBlock(row)
  return block !== undefined && block.start < end && end <= block.end ? block : undefined
}

export class Database {
  readonly path: string
  readonly journal: Journal
  readonly db: DatabaseSync
  readonly presence: Presence
  readonly files: OpenedFiles
  readonly pageBytes: number
  private readonly walPages: number
  private readonly logCheckpoint: LogCheckpoint
  /** Estimated pages written to the write-ahead log since this process last ran a checkpoint. */
  private loggedPages = 0
  private readonly statements = new Map<string, StatementSync>()
  /** Whether the file records that it may contain unsynced commits. */
  private isUnsyncedAllowed = false
  private isUnsynced = false
  /** Whether a sync failed in this process. */
  private hasFailed = false

  constructor(options: OpenOptions) {
    const file = (this.path = locate(options.path))
    this.journal = options.journal
    const { db, presence } = open({ ...options, path: file })
    this.db = db
    this.presence = presence
    this.files = new OpenedFiles(options.journal === "wal" ? [file, `${file}-wal`] : [file])
    this.pageBytes = Number(pragma(this.db, "page_size"))
    this.walPages = options.walPages ?? defaultWalPages
    this.logCheckpoint = new LogCheckpoint(db, this.walPages)
  }

  prepare(sql: string): StatementSync {
    let statement = this.statements.get(sql)
    if (statement === undefined) {
      statement = this.db.prepare(sql)
      statement.setReturnArrays(true)
      this.statements.set(sql, statement)
    }
    return statement
  }

  begin(): void {
    this.prepare("BEGIN").run()
  }
  /**
   * Begins a write transaction. `isUnsynced` commits it without a sync, which is allowed only if `mayCommitUnsynced`.
   */
  beginImmediate(isUnsynced = false): void {
    if (isUnsynced !== this.isUnsynced) {
      this.db.exec(`PRAGMA synchronous = ${isUnsynced ? "NORMAL" : "FULL"}`)
      this.isUnsynced = isUnsynced
    }
    this.prepare("BEGIN IMMEDIATE").run()
  }

  /** Whether commits may skip the sync. The next process that opens the file then knows that some may be lost. */
  get mayCommitUnsynced(): boolean {
    return this.isUnsyncedAllowed
  }

  /**
   * Records within a synced transaction that unsynced commits may follow. Call the result after the commit. `undefined`
   * if that is recorded already, or if there is no write-ahead log.
   */
  allowUnsynced(): (() => void) | undefined {
    if (this.journal !== "wal" || this.isUnsyncedAllowed) return undefined
    UnsyncedCommits.allowUnsynced(this.db)
    return () => (this.isUnsyncedAllowed = true)
  }

  /** Whether acknowledged commits may be lost: they were not synced, and no process closed the file properly. */
  get mayHaveLost(): boolean {
    return UnsyncedCommits.stateOf(this.db)?.isLost === true
  }

  /** Call it within the transaction that begins the new epoch after such a loss. */
  clearUnsynced(): void {
    UnsyncedCommits.markSynced(this.db)
  }

  commit(): void {
    this.runSync(() => this.prepare("COMMIT").run())
  }

  /** Runs work that syncs the file. If the sync fails, this reports it to all processes that have the file open. */
  runSync<A>(work: () => A): A {
    try {
      return work()
    } catch (error) {
      if (this.journal === "wal" && SqliteError.isSyncFailure(error)) {
        this.hasFailed = true
        SyncFailure.report(this.path)
      }
      throw error
    }
  }
  rollback(): void {
    if (this.db.isTransaction) this.db.exec("ROLLBACK")
  }

  /** Sequence number of the oldest batch in the log. */
  firstSeq(): number {
    return (this.firstRow("SELECT min(seq) FROM batches")?.[0] as number | null) ?? 0
  }

  /** Sequence number of the last batch. */
  lastSeq(): number {
    return (this.firstRow("SELECT max(seq) FROM batches")?.[0] as number | null) ?? 0
  }

  /** The batch up to which `blocks` has all changes. */
  flushedTo(): number {
    const [flushedTo = 0] = this.firstRow("SELECT flushedTo FROM batches ORDER BY seq DESC LIMIT 1") ?? []
    return Number(flushedTo)
  }

  /**
   * Log rows after `seq`, in order. `limit` is part of the statement, so use few different ones. SQLite would compile a
   * statement with `LIMIT ?` again for each call.
   */
  logAfter(seq: number, limit: number): ReadonlyArray<LogRow> {
    const sql = `${selectLogRows} LIMIT ${limit}`
    return this.rows(sql, seq).map((row) => this.verifiedLogRow(row))
  }

  /** The same rows, but each is read only when it is needed. */
  *logFrom(seq: number): Generator<LogRow> {
    // As in `rows`.
    for (const row of this.prepare(selectLogRows).iterate(seq) as Iterable<unknown>)
      yield this.verifiedLogRow(row as Row)
  }

  /** Returns the last batch before the newest `maxBytes` bytes of the log, or 0 if the whole log fits. */
  lastSeqBeyond(maxBytes: number): number {
    let left = maxBytes
    for (const [seq, bytes] of this.rows("SELECT seq, length(body) FROM batches ORDER BY seq DESC")) {
      left -= Number(bytes)
      if (left < 0) return Number(seq)
    }
    return 0
  }

  /** Whether a checkpoint should run now. */
  get isCheckpointDue(): boolean {
    return this.journal === "wal" && this.loggedPages >= this.walPages
  }

  checkpoint(): void {
    this.loggedPages = 0
    this.runSync(() => this.logCheckpoint.run())
  }

  /**
   * Counts the pages of a new log row, written by any process. While the write-ahead log grows, each sync takes longer,
   * because the file system also has to store the new length. So the pages of all processes count towards the next
   * checkpoint.
   */
  countLogRow({ body }: LogRow): void {
    // A large row has pages of its own, a small one shares a page. A new page also changes the tree, the page map and
    // the header.
    const pages = body.length / this.pageBytes
    this.loggedPages += pages + 1 + Math.min(3, 3 * pages)
  }

  appendLog(row: LogRow): void {
    const { body, endOfStep, flushedTo, seq, version } = row
    if (body.length > SqliteError.maxRowBytes) throw SqliteError.rowTooLarge(this.path, body.length)
    this.countLogRow(row)
    this.prepare("INSERT INTO batches (seq, version, flushedTo, body, sum, endOfStep) VALUES (?, ?, ?, ?, ?, ?)").run(
      seq,
      version,
      flushedTo,
      body,
      rowSum(row),
      endOfStep === undefined ? null : Buffer.from(endOfStep)
    )
  }

  trimLog(below: number): void {
    this.prepare("DELETE FROM batches WHERE seq < ?").run(below)
  }

  /**
   * Returns the result of `read` if `seq` is the last batch. Returns `undefined` if it is not, or if the file cannot be
   * read now.
   */
  readIfLast<A>(seq: number, read: () => A): A | undefined {
    try {
      this.begin()
      try {
        return this.lastSeq() === seq ? read() : undefined
      } finally {
        this.rollback()
      }
    } catch {
      // The next read of the store reports the error.
      return undefined
    }
  }

  /** The block whose range has `key`. */
  blockAt(key: Key): Block {
    return this.blockIfSound(key) ?? this.refuseBlock(key)
  }

  /** The same, or `undefined` if it is corrupted or missing. */
  blockIfSound(key: Key): Block | undefined {
    return blockWith(key, this.firstRow(selectBlockAt, keyBytes(key)))
  }

  /**
   * The same with one statement that needs no transaction. `undefined` if `seq` is not the last batch, or if the file
   * cannot be read now.
   */
  blockIfLast(seq: number, key: Key): Block | undefined {
    try {
      const row = this.firstRow(selectBlockAndSeq, keyBytes(key))
      return row?.[2] === seq ? blockWith(key, row) : undefined
    } catch {
      // The next read of the store reports the error.
      return undefined
    }
  }

  /** The block whose range has the keys just before `end`. */
  blockBefore(end: Key): Block {
    return blockUpTo(end, this.firstRow(selectBlockBefore, keyBytes(end))) ?? this.refuseBlock(end)
  }

  /** The same, unless it is corrupted, or larger than a page without its bounds. */
  smallBlockBefore(end: Key): Block | undefined {
    const sql = `SELECT sum, CASE WHEN length(body) <= ? + length(start) THEN body END ${fromBlockBefore}`
    return blockUpTo(end, this.firstRow(sql, this.pageBytes + end.length, keyBytes(end)))
  }

  /** The block in a row of the table. For checks of the whole file. */
  blockInRow(rowid: number): Block {
    const row = this.firstRow("SELECT sum, body, start FROM blocks WHERE rowid = ?", rowid)
    const start = row?.[2] instanceof Uint8Array ? asBuffer(row[2]).toString("latin1") : ""
    return soundBlock(row) ?? this.refuseBlock(start)
  }

  /** The start of the first block that starts after `key`. */
  startAfter(key: Key): Key | undefined {
    const start = this.firstRow("SELECT min(start) FROM blocks WHERE start > ?", keyBytes(key))?.[0]
    return start instanceof Uint8Array ? asBuffer(start).toString("latin1") : undefined
  }

  /** Adds a block, or replaces the one with the same start. */
  putBlock(start: Key, body: Uint8Array): void {
    this.loggedPages += Math.max(1, body.length / this.pageBytes)
    this.prepare(
      "INSERT INTO blocks (start, sum, body) VALUES (?, ?, ?) ON CONFLICT (start) DO UPDATE SET sum = excluded.sum, body = excluded.body"
    ).run(keyBytes(start), crc32(body), body)
  }

  /**
   * Makes sure that the block of a key stays corrupted if it is now. Otherwise, if only this read of it was faulty, it
   * would later return cells that were overwritten beside it. Its body stays.
   */
  condemnBlockAt(key: Key): void {
    const row = this.firstRow(`SELECT sum, body, rowid ${fromBlockAt}`, keyBytes(key))
    // The block before a missing one is sound.
    if (row === undefined || (soundBlock(row)?.end ?? afterAllKeys) <= key) return
    this.prepare("UPDATE blocks SET sum = -1 WHERE rowid = ?").run(Number(row[2]))
  }

  deleteBlock(start: Key): void {
    this.loggedPages++
    this.prepare("DELETE FROM blocks WHERE start = ?").run(keyBytes(start))
  }

  /** The first row of a query, as an array of its columns. */
  firstRow(sql: string, ...params: Array<number | Uint8Array>): Row | undefined {
    // As in `rows`.
    return this.prepare(sql).get(...params) as unknown as Row | undefined
  }

  private rows(sql: string, ...params: Array<number | Uint8Array>): ReadonlyArray<Row> {
    // `setReturnArrays` makes each row an array, but the types of node:sqlite only know objects.
    return this.prepare(sql).all(...params) as unknown as ReadonlyArray<Row>
  }

  /**
   * Closes the file. If no other process has it open, this also writes its checksums. After a failed sync the file is
   * left as it is.
   */
  close(): void {
    this.statements.clear()
    if (this.isUnsynced && !this.db.isTransaction) this.db.exec("PRAGMA synchronous = FULL")
    this.presence.leave()
    const isThere = this.files.areInPlace()
    try {
      if (isThere && !this.isFailed) this.runSync(() => FileChecksums.write(this.db, this.path))
    } catch {
      // `isFailed` is true now.
    }
    // SQLite itself does not touch a file that was removed or replaced.
    const hasLog = this.journal === "wal" && this.files.isMainInPlace()
    if (hasLog && (!isThere || this.isFailed || isInUse(this.path))) this.leave()
    else this.db.close()
  }

  private get isFailed(): boolean {
    return this.hasFailed || (this.journal === "wal" && SyncFailure.isReported(this.path))
  }

  /**
   * Closes the file but keeps its write-ahead log, as a crash would. SQLite runs a checkpoint when the last connection
   * closes. So the last connection here is one that cannot write.
   */
  private leave(): void {
    try {
      const last = connect(this.path, { readOnly: true, timeout: 0 })
      last.prepare("SELECT count(*) FROM sqlite_schema").get()
      this.db.close()
      last.close()
    } catch {
      // The connection stays open until the process ends. That is better than a checkpoint of a corrupted log.
    }
  }

  private refuseBlock(near: Key): never {
    const key = KeyDecode.format(near)
    const message = `The block of cells at ${key} in ${this.path} is corrupted: it is missing, or its checksum is wrong. None of its values was returned. Run an integrity check to see what else is corrupted, or restore a backup.`
    throw corrupt(message, { key })
  }

  private verifiedLogRow([seq, version, flushedTo, body, sum, end]: Row): LogRow {
    const isWhole =
      typeof seq === "number" &&
      typeof version === "number" &&
      typeof flushedTo === "number" &&
      body instanceof Uint8Array
    const endOfStep = end instanceof Uint8Array ? asBuffer(end).toString() : undefined
    const row = isWhole ? { seq, version, flushedTo, body, endOfStep } : undefined
    if (row !== undefined && rowSum(row) === sum) return row
    throw corrupt(
      `The log row ${String(seq)} in ${this.path} is corrupted: its checksum is wrong. The store cannot be opened. Restore a backup. ${FileChecksums.withoutBackup}`
    )
  }
}
