/**
 * The SQLite file of a store: its statements, its cells (keys with their values) and its log. Synchronous. A call
 * throws the error of `node:sqlite`, or a `StoreError` if a row is corrupted.
 *
 * The file has two tables. `batches` is the commit log ("the log", unlike SQLite's write-ahead log), with one row per
 * batch of commits. Its last row has the current version. `blocks` has the cells, a range of keys in each row
 * (`Block.ts`). It may be behind the log: the column `flushedTo` of the last log row names the batch up to which
 * `blocks` has all changes. Later ones may be only in the log (`UnflushedCells.ts`). The column `sum` is a CRC-32 of
 * the row.
 */
import type { DatabaseSync, StatementSync } from "node:sqlite"
import { isUint8Array } from "node:util/types"
import { crc32 } from "node:zlib"
import type { Key } from "@weft/domain/core/keys/Key"
import * as KeyDecode from "@weft/domain/core/keys/KeyDecode"
import { corrupt } from "@weft/domain/internal/errors"
import { asBuffer } from "../shared/bytes.ts"
import { afterAllKeys, Block } from "./Block.ts"
import { closeAtExit, closedAt, finishIfLast } from "./closeFile.ts"
import { columnsOf, insertLogRow, type LogPosition, type LogRow, rowSum } from "./LogRow.ts"
import { LogCheckpoint } from "./LogCheckpoint.ts"
import * as DirtyFlag from "./dirtyFlag.ts"
import { open, type OpenOptions, locate, pragma } from "./openFile.ts"
import { OpenedFiles } from "./OpenedFiles.ts"
import type { Journal, Presence } from "./Presence.ts"
import * as UnsyncedCommits from "./unsyncedCommits.ts"
import * as SqliteError from "./sqliteError.ts"
import * as SyncFailure from "./syncFailure.ts"

/** Default of `walPages`. */
export const defaultWalPages = 1000

type Row = ReadonlyArray<unknown>

/**
 * The empty key, as a part of a longer Buffer. A Buffer that is allocated empty may have no memory at all, and SQLite
 * would then take it for NULL.
 */
const noBytes = Buffer.alloc(1).subarray(0, 0)
const keyBytes = (key: Key): Buffer => (key === "" ? noBytes : Buffer.from(key, "latin1"))

const selectLog = "SELECT seq, version, commits, bytesBefore, flushedTo, endOfStep, sum, body FROM batches"
const selectLogRows = `${selectLog} WHERE seq > ? ORDER BY seq`
const selectLogPosition = "SELECT seq, version, commits, bytesBefore FROM batches WHERE seq >= ? ORDER BY seq LIMIT 1"
const fromBlockAt = "FROM blocks WHERE start <= ? ORDER BY start DESC LIMIT 1"
const fromBlockBefore = "FROM blocks WHERE start < ? ORDER BY start DESC LIMIT 1"
const selectBlockAt = `SELECT sum, body ${fromBlockAt}`
const selectBlockAndSeq = `SELECT sum, body, (SELECT max(seq) FROM batches) ${fromBlockAt}`
const selectBlockBefore = `SELECT sum, body ${fromBlockBefore}`

/** The block of a row that begins with `sum` and `body`, if the checksum is right. */
const verifiedBlock = (row: Row | undefined): Block | undefined =>
  isUint8Array(row?.[1]) && crc32(row[1]) === row[0] ? new Block(row[1]) : undefined

/**
 * Returns the block of a row, if its checksum is right and its range has `key`. The range is in the checksummed body.
 * So if a corrupted index of SQLite leads to the wrong block, the key does not just look absent.
 */
const blockContaining = (key: Key, row: Row | undefined): Block | undefined => {
  const block = verifiedBlock(row)
  return block !== undefined && block.start <= key && key < block.end ? block : undefined
}

const blockUpTo = (end: Key, row: Row | undefined): Block | undefined => {
  const block = verifiedBlock(row)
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
  private pagesSinceCheckpoint = 0
  private readonly statements = new Map<string, StatementSync>()
  /** Whether the file records that it may contain unsynced commits. */
  private isUnsyncedAllowed = false
  /** Whether the connection is set to commit without a sync now. */
  private isUnsynced = false
  /** Whether a sync failed in this process. */
  private hasFailed = false
  private readonly cancelCloseAtExit: () => void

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
    this.cancelCloseAtExit = closeAtExit(() => this.close())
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
   * Records in the file that commits without a sync may follow. Call it within a transaction that is synced, and call
   * the returned function after that transaction has committed. Returns `undefined` if this is recorded already, or if
   * there is no write-ahead log.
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

  /** Runs `work` in a write transaction, and commits that with a sync. */
  write<A>(work: () => A): A {
    this.beginImmediate()
    try {
      const result = work()
      this.commit()
      return result
    } finally {
      this.rollback()
    }
  }

  /** Runs work that fsyncs the file. If the sync fails, this reports it to all processes that have the file open. */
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

  /** Sequence number of the last batch. */
  lastSeq(): number {
    return (this.firstRow("SELECT max(seq) FROM batches")?.[0] as number | null) ?? 0
  }

  /** The batch up to which `blocks` has all changes. */
  flushedTo(): number {
    const [flushedTo = 0] = this.firstRow("SELECT flushedTo FROM batches ORDER BY seq DESC LIMIT 1") ?? []
    return Number(flushedTo)
  }

  logRow(seq: number): LogRow {
    return this.verifiedLogRow(this.firstRow(`${selectLog} WHERE seq = ?`, seq), seq)
  }

  lastLogRow(): LogRow {
    // `closedAt` is the last row as of the last clean close. If corruption hides that row, reading it throws.
    return this.logRow(Math.max(this.lastSeq(), closedAt(this.db)))
  }

  /** The position of the first row from `seq` on. Does not read the row's body, and so can't verify its checksum. */
  logPositionFrom(from: number): LogPosition {
    const [seq, version, commits, bytesBefore] = this.firstRow(selectLogPosition, from) ?? this.refuseLogRow(from)
    return { seq: Number(seq), version: Number(version), commits: Number(commits), bytesBefore: Number(bytesBefore) }
  }

  /**
   * Returns at most `limit` log rows after `seq`, in order. The oldest of them may have been deleted.
   *
   * SQLite would compile a statement with `LIMIT ?` again for each call. So `limit` is part of the statement's text,
   * and callers should use few different ones.
   */
  logAfter(seq: number, limit: number): ReadonlyArray<LogRow> {
    const sql = `${selectLogRows} LIMIT ${limit}`
    return this.rows(sql, seq).map((row, i, rows) => this.verifiedLogRow(row, Number(rows[0]![0]) + i))
  }

  /** All log rows after `seq`. Each is read only when it is needed. */
  *logFrom(seq: number): Generator<LogRow> {
    // The rows are arrays, as in the method `rows`.
    for (const row of this.prepare(selectLogRows).iterate(seq) as Iterable<unknown>)
      yield this.verifiedLogRow(row as Row, ++seq)
  }

  /** Whether a checkpoint should run now. */
  get isCheckpointDue(): boolean {
    return this.journal === "wal" && this.pagesSinceCheckpoint >= this.walPages
  }

  checkpoint(): void {
    this.pagesSinceCheckpoint = 0
    this.runSync(() => this.logCheckpoint.run())
  }

  /**
   * Counts the pages of a new log row, written by any process. While the write-ahead log grows, each sync takes longer,
   * because the file system also has to store the new length. So the pages of all processes count towards the next
   * checkpoint.
   */
  countLogRow({ body }: LogRow): void {
    // This is an estimate. A large row has pages of its own, and a small one shares a page. Each new page also changes
    // up to three others: a page of SQLite's tree, its map of pages, and the header of the file.
    const pages = body.length / this.pageBytes
    this.pagesSinceCheckpoint += pages + 1 + Math.min(3, 3 * pages)
  }

  appendLog(row: LogRow): void {
    if (row.body.length > SqliteError.maxRowBytes) throw SqliteError.rowTooLarge(this.path, row.body.length)
    this.countLogRow(row)
    this.prepare(insertLogRow).run(...columnsOf(row))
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
    return this.blockIfSound(key) ?? this.throwCorruptBlock(key)
  }

  /** Like `blockAt`, but returns `undefined` if the block is corrupted or missing. */
  blockIfSound(key: Key): Block | undefined {
    return blockContaining(key, this.firstRow(selectBlockAt, keyBytes(key)))
  }

  /**
   * Like `blockIfSound`, with one statement that needs no transaction. `undefined` also if `seq` is not the last batch,
   * or if the file cannot be read now.
   */
  blockIfLast(seq: number, key: Key): Block | undefined {
    try {
      const row = this.firstRow(selectBlockAndSeq, keyBytes(key))
      return row?.[2] === seq ? blockContaining(key, row) : undefined
    } catch {
      // The next read of the store reports the error.
      return undefined
    }
  }

  /** The block whose range has the keys just before `end`. */
  blockBefore(end: Key): Block {
    return blockUpTo(end, this.firstRow(selectBlockBefore, keyBytes(end))) ?? this.throwCorruptBlock(end)
  }

  /**
   * Like `blockBefore`, but returns `undefined` if the block is corrupted or large. A block is large if its body, not
   * counting its start and end keys, exceeds a page.
   */
  smallBlockBefore(end: Key): Block | undefined {
    const sql = `SELECT sum, CASE WHEN length(body) <= ? + length(start) THEN body END ${fromBlockBefore}`
    return blockUpTo(end, this.firstRow(sql, this.pageBytes + end.length, keyBytes(end)))
  }

  /** The block in a row of the table. For checks of the whole file. */
  blockInRow(rowid: number): Block {
    const row = this.firstRow("SELECT sum, body, start FROM blocks WHERE rowid = ?", rowid)
    const start = isUint8Array(row?.[2]) ? asBuffer(row[2]).toString("latin1") : ""
    return verifiedBlock(row) ?? this.throwCorruptBlock(start)
  }

  /** The start of the first block that starts after `key`. */
  startAfter(key: Key): Key | undefined {
    const start = this.firstRow("SELECT min(start) FROM blocks WHERE start > ?", keyBytes(key))?.[0]
    return isUint8Array(start) ? asBuffer(start).toString("latin1") : undefined
  }

  /** Adds a block, or replaces the one with the same start. */
  putBlock(start: Key, body: Uint8Array): void {
    this.pagesSinceCheckpoint += Math.max(1, body.length / this.pageBytes)
    this.prepare(
      "INSERT INTO blocks (start, sum, body) VALUES (?, ?, ?) ON CONFLICT (start) DO UPDATE SET sum = excluded.sum, body = excluded.body"
    ).run(keyBytes(start), crc32(body), body)
  }

  /**
   * Marks the block of a key as corrupted permanently, by a wrong checksum. The caller has found it corrupted, and
   * writes the key to a new block beside it. If only that one read was faulty, the old block would later look intact,
   * and return outdated cells. Its body stays.
   */
  markBlockCorrupted(key: Key): void {
    const row = this.firstRow(`SELECT sum, body, rowid ${fromBlockAt}`, keyBytes(key))
    // If the block of `key` is missing altogether, the query finds the block before it. That block is intact, and is
    // left alone.
    if (row === undefined || (verifiedBlock(row)?.end ?? afterAllKeys) <= key) return
    this.prepare("UPDATE blocks SET sum = -1 WHERE rowid = ?").run(Number(row[2]))
  }

  deleteBlock(start: Key): void {
    this.pagesSinceCheckpoint++
    this.prepare("DELETE FROM blocks WHERE start = ?").run(keyBytes(start))
  }

  /** The first row of a query, as an array of its columns. */
  firstRow(sql: string, ...params: Array<number | Uint8Array>): Row | undefined {
    // The row is an array, as in the method `rows`.
    return this.prepare(sql).get(...params) as unknown as Row | undefined
  }

  private rows(sql: string, ...params: Array<number | Uint8Array>): ReadonlyArray<Row> {
    // `setReturnArrays` makes each row an array, but the types of node:sqlite only know objects.
    return this.prepare(sql).all(...params) as unknown as ReadonlyArray<Row>
  }

  /** Closes the file. After a failed sync the file is left as it is. */
  close(): void {
    if (!this.db.isOpen) return
    this.statements.clear()
    if (this.isUnsynced && !this.db.isTransaction) this.db.exec("PRAGMA synchronous = FULL")
    this.presence.leave()
    try {
      if (this.files.areInPlace() && !this.isFailed) this.runSync(() => finishIfLast(this.db, this.path))
    } catch {
      // The sync has failed. `runSync` has reported that, and the file is closed as it is.
    }
    this.disconnect()
  }

  /** Closes the connection, and leaves the files as they are. */
  disconnect(): void {
    this.cancelCloseAtExit()
    DirtyFlag.disconnect(this.db, this.path)
  }

  /** Throws if a sync of the file has failed in any process. */
  refuseFailed(): void {
    if (this.isFailed) throw SqliteError.stoppedError(this.path, "a sync of the file failed")
  }

  private get isFailed(): boolean {
    return this.hasFailed || (this.journal === "wal" && SyncFailure.isReported(this.path))
  }

  private throwCorruptBlock(near: Key): never {
    const key = KeyDecode.format(near)
    const message = `The block of cells at ${key} in ${this.path} is corrupted: it is missing, or its checksum is wrong. None of its values was returned. Run an integrity check to see what else is corrupted, or restore a backup.`
    throw corrupt(message, { key })
  }

  /** The checksum covers the row's own number. So a corrupted page cannot hide a row by leading to another one. */
  private verifiedLogRow(columns: Row | undefined, seq: number): LogRow {
    const [, version, commits, bytesBefore, flushedTo, end, sum, body] = columns ?? []
    if (!isUint8Array(body)) return this.refuseLogRow(seq)
    const row = {
      seq,
      version: Number(version),
      commits: Number(commits),
      bytesBefore: Number(bytesBefore),
      flushedTo: Number(flushedTo),
      endOfStep: isUint8Array(end) ? asBuffer(end).toString() : undefined,
      body
    }
    return rowSum(row) === sum ? row : this.refuseLogRow(seq)
  }

  refuseLogRow(seq: number): never {
    throw corrupt(
      `The log row ${seq} in ${this.path} is corrupted: it is missing, or its checksum is wrong. None of its commits was returned. Restore a backup. Without one, \`weft backup --corrupted\` saves what can still be read.`
    )
  }
}
