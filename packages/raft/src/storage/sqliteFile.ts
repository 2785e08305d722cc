/**
 * Recognises, creates and opens the SQLite file of a Raft log, and the ack file next to it. Describes their format.
 *
 * Format 1. `application_id` "WFTR", `user_version` 1. Tables:
 * - `head(id = 1, body)`: the `Head`, rewritten by every write.
 * - `head_copy(id = 1, body)`: a copy, rewritten whenever term, vote or `recoverTo` change. So one corrupted page does
 *   not lose the vote.
 * - `batch(first, body)`: consecutive entries, see `batchCodec.ts`.
 * - `snapshot(id, stage, body)` and `snapshot_copy(id, body)`: snapshot descriptions. The stage is `arrived` (from
 *   another node) or `made` (by this node) until the snapshot is complete. Then it is `own`, and `dropped` when it is
 *   obsolete.
 * - `chunk(no, snapshot, start, length, crc, body)`: snapshot bytes.
 *
 * Files: `<path>`, SQLite's `<path>-wal`, and `<path>-ack`. The ack file has two halves that are written alternately.
 * Each holds the head of an acknowledged write. It is written after that write's sync and never synced itself.
 *
 * The ack file distinguishes incomplete writes from corruption. SQLite ends its write-ahead log at the first frame with
 * a wrong checksum, whatever the cause. If the ack file has a newer write than SQLite recovers, acknowledged data was
 * corrupted.
 */
import * as fs from "node:fs"
import { decodeHead, encodeChecked, type Head } from "./headCodec.ts"
import type { IoKind, FailureReason } from "./FailureReason.ts"
import { type DatabasePort, type FilePorts, replaceFile } from "./sqlitePorts.ts"

export const applicationId = 0x57465452
export const format = 1
export const ackHalfBytes = 8192

/** The stored `stage` of the current snapshot, whether this node made or received it. */
export const currentStage = "own"

const schema = `
CREATE TABLE head (id INTEGER PRIMARY KEY CHECK (id = 1), body BLOB NOT NULL) STRICT;
CREATE TABLE head_copy (id INTEGER PRIMARY KEY CHECK (id = 1), body BLOB NOT NULL) STRICT;
CREATE TABLE batch (first INTEGER PRIMARY KEY, body BLOB NOT NULL) STRICT;
CREATE TABLE snapshot (id INTEGER PRIMARY KEY, stage TEXT NOT NULL, body BLOB NOT NULL) STRICT;
CREATE TABLE snapshot_copy (id INTEGER PRIMARY KEY, body BLOB NOT NULL) STRICT;
CREATE TABLE chunk (
  no INTEGER PRIMARY KEY, snapshot INTEGER NOT NULL, start INTEGER NOT NULL,
  length INTEGER NOT NULL, crc INTEGER NOT NULL, body BLOB NOT NULL
) STRICT;
CREATE INDEX chunk_at ON chunk (snapshot, start);
`

/** Carries a reason through the synchronous engine code. Callers turn it into a `LogStorageError`. */
export class Failure extends Error {
  readonly reason: FailureReason
  constructor(reason: FailureReason, options?: ErrorOptions) {
    super(reason._tag, options)
    this.reason = reason
  }
}

/** SQLite's error code, or 0 for other errors. */
export const sqliteCode = (error: unknown): number =>
  typeof error === "object" && error !== null && "errcode" in error && typeof error.errcode === "number"
    ? error.errcode
    : 0

/** True if the file's structure is corrupted (SQLITE_CORRUPT or SQLITE_NOTADB). */
export const isCorrupt = (error: unknown): boolean => [11, 26].includes(sqliteCode(error) & 0xff)

/**
 * True if the tables are defined as this version of Weft creates them. The file's header has named this format, so any
 * difference is corruption.
 */
export const hasSchema = (database: DatabasePort): boolean => {
  const rows = database.prepare("SELECT sql FROM sqlite_schema ORDER BY rowid").all()
  return rows.map(({ sql }) => `${sql};`).join("\n") === schema.trim()
}

const kindOf = (code: number, otherwise: IoKind): IoKind => {
  // SQLITE_FULL
  if ((code & 0xff) === 13) return "full"
  // SQLITE_IOERR_FSYNC, SQLITE_IOERR_DIR_FSYNC, SQLITE_IOERR_READ
  if (code === 1034 || code === 1290) return "sync"
  return code === 266 || (code & 0xff) === 11 ? "read" : otherwise
}

/**
 * Describes an error of SQLite or of the file system. `otherwise`: the kind of an I/O error that its code does not
 * tell.
 */
export const failureOf = (error: unknown, otherwise: IoKind): Failure => {
  if (error instanceof Failure) return error
  const code = sqliteCode(error)
  // SQLITE_BUSY
  if ((code & 0xff) === 5) return new Failure({ _tag: "AlreadyOpen" }, { cause: error })
  const text = error instanceof Error ? error.message : String(error)
  const detail = code === 0 ? text : `${text} (SQLite ${code})`
  return new Failure({ _tag: "IoFailed", kind: kindOf(code, otherwise), detail }, { cause: error })
}

/** Checks the first 100 bytes before SQLite opens the file. Rejects other files and newer formats unchanged. */
export const checkHeader = (file: string): "missing" | "ours" => {
  if (!fs.existsSync(file)) return "missing"
  const header = Buffer.alloc(100)
  const handle = fs.openSync(file, "r")
  try {
    fs.readSync(handle, header, 0, 100, 0)
  } finally {
    fs.closeSync(handle)
  }
  const application = header.readUInt32BE(68)
  if (header.toString("latin1", 0, 15) !== "SQLite format 3") {
    throw new Failure({ _tag: "NotALog", detail: `${file} has no SQLite header` })
  }
  if (application !== applicationId) {
    throw new Failure({ _tag: "NotALog", detail: `application id ${application}, expected ${applicationId}` })
  }
  const found = header.readUInt32BE(60)
  if (found > format) throw new Failure({ _tag: "FormatNewer", found, supported: format })
  if (found < 1) throw new Failure({ _tag: "NotALog", detail: `format ${found} was never written` })
  return "ours"
}

/** Creates a new log file under a temporary name; `fill` adds its rows. `replaceFile` moves it into place. */
export const createFile = (ports: FilePorts, file: string, fill: (database: DatabasePort) => void): string => {
  const fresh = `${file}.new`
  for (const leftover of [fresh, `${fresh}-journal`, `${fresh}-wal`]) fs.rmSync(leftover, { force: true })
  // Create the file before SQLite does, because SQLite would let every account read it. A replacement keeps the mode of
  // the old file. SQLite gives its write-ahead log the same mode.
  const mode = (fs.statSync(file, { throwIfNoEntry: false })?.mode ?? 0o600) & 0o777
  fs.writeFileSync(fresh, "", { mode })
  const database = ports.openDatabase(fresh)
  try {
    database.exec(
      `PRAGMA application_id = ${applicationId}; PRAGMA user_version = ${format}; PRAGMA synchronous = FULL`
    )
    database.exec("BEGIN IMMEDIATE")
    database.exec(schema)
    fill(database)
    database.exec("COMMIT")
    // The file's header stores this mode, so the first opening uses it.
    database.exec("PRAGMA journal_mode = WAL")
  } finally {
    database.close()
  }
  return fresh
}

export const writeHead = (database: DatabasePort, head: Head): void => {
  database.prepare("INSERT OR REPLACE INTO head (id, body) VALUES (1, ?)").run(encodeChecked("head", head))
  database.prepare("INSERT OR REPLACE INTO head_copy (id, body) VALUES (1, ?)").run(encodeChecked("headCopy", head))
}

export const createLog = (ports: FilePorts, file: string, head: Head): void =>
  replaceFile(
    createFile(ports, file, (database) => writeHead(database, head)),
    file
  )

/** Opens the file exclusively. Fails with `AlreadyOpen` if another process has it open. */
export const openExclusive = (ports: FilePorts, file: string): DatabasePort => {
  const database = ports.openDatabase(file)
  try {
    database.exec("PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = FULL; PRAGMA cell_size_check = ON")
    // The engine makes checkpoints itself, after it has replied, and not during a commit.
    database.exec("PRAGMA wal_autocheckpoint = 0; PRAGMA journal_size_limit = 67108864")
    // Takes the lock now. The locking mode keeps it until the file is closed.
    database.exec("BEGIN IMMEDIATE; COMMIT")
    return database
  } catch (error) {
    database.close()
    throw error
  }
}

/** Keeps the head of the last acknowledged write, as the top of this file describes. */
export class AckFile {
  private readonly ports: FilePorts
  private readonly handle: number

  constructor(ports: FilePorts, file: string) {
    this.ports = ports
    this.handle = fs.openSync(file, fs.constants.O_RDWR | fs.constants.O_CREAT, 0o600)
  }

  /** Returns the newest readable head, or `undefined` for a new file. */
  read(): Head | undefined {
    const bytes = Buffer.alloc(2 * ackHalfBytes)
    const length = fs.readSync(this.handle, bytes, 0, bytes.length, 0)
    const heads = [0, ackHalfBytes].flatMap((at) => {
      const size = at + 4 <= length ? bytes.readUInt32LE(at) : 0
      const whole = size > 0 && size <= ackHalfBytes - 4 && at + 4 + size <= length
      const head = whole ? decodeHead("ack", bytes.subarray(at + 4, at + 4 + size)) : undefined
      return head === undefined ? [] : [head]
    })
    return heads.sort((a, b) => b.seq - a.seq)[0]
  }

  /** Call it after the write is durable. Cost: some microseconds, no sync. */
  write(head: Head): void {
    // Omit the corrupted ranges: they are known from the log itself and could be long.
    const body = encodeChecked("ack", { ...head, corrupted: [] })
    const bytes = Buffer.alloc(4 + body.length)
    bytes.writeUInt32LE(body.length, 0)
    bytes.set(body, 4)
    if (bytes.length > ackHalfBytes) {
      throw new Failure({
        _tag: "IoFailed",
        kind: "write",
        detail: `the ack file needs ${bytes.length} bytes of ${ackHalfBytes}`
      })
    }
    this.ports.writeAt(this.handle, bytes, (head.seq % 2) * ackHalfBytes)
  }

  sync(): void {
    fs.fsyncSync(this.handle)
  }

  close(): void {
    fs.closeSync(this.handle)
  }
}
