/**
 * Opens the SQLite file of a Raft log when its node starts: creates it if it is new, reads all of it, repairs what it
 * can without losing anything, and reports the corruption. Synchronous I/O; throws `Failure`.
 *
 * The *head* is the row with term, vote, and the first and last index. `sqliteFile.ts` describes the files.
 */
import { randomUUID } from "node:crypto"
import * as fs from "node:fs"
import type { CorruptedRange, Entry } from "../core/Types.ts"
import { encodeChecked, type Head, firstLostIndex } from "./headCodec.ts"
import { removeRange, addRange } from "./logExtent.ts"
import { encodeEntries } from "./sqliteCommands.ts"
import * as SqliteFile from "./sqliteFile.ts"
import { type DatabasePort, type FilePorts, replaceFile } from "./sqlitePorts.ts"
import { type FoundSnapshot, scan, type ScannedLog } from "./sqliteScan.ts"

/** An open log, and what was read from it. */
export interface OpenedLog {
  readonly database: DatabasePort
  /** The file with the head of the last acknowledged write (`sqliteFile.ts`). */
  readonly ackFile: SqliteFile.AckFile
  readonly head: Head
  readonly entries: ReadonlyArray<Entry>
  readonly corrupted: ReadonlyArray<CorruptedRange>
  /** The snapshot that the log continues. */
  readonly currentSnapshot: FoundSnapshot | undefined
  /** Snapshots that were being received or made when the node stopped. */
  readonly staged: ReadonlyArray<FoundSnapshot>
}

const newHead = (): Head => ({
  log: randomUUID(),
  seq: 0,
  hardState: { term: 0, vote: undefined, commit: 0, recoverTo: 0 },
  first: 1,
  last: 0,
  tail: null,
  snapshot: { row: 0, index: 0 },
  corrupted: [],
  truncations: []
})

const scanOrFail = (database: DatabasePort): ScannedLog => {
  try {
    if (SqliteFile.hasSchema(database)) return scan(database)
    throw new SqliteFile.Failure({ _tag: "HardStateCorrupted", detail: "the description of the tables is corrupted" })
  } catch (error) {
    if (!SqliteFile.isCorrupt(error)) throw error
    throw new SqliteFile.Failure(
      { _tag: "HardStateCorrupted", detail: "SQLite cannot read the file at all" },
      { cause: error }
    )
  }
}

const openDatabase = (ports: FilePorts, file: string): DatabasePort => {
  try {
    return SqliteFile.openExclusive(ports, file)
  } catch (error) {
    if (!SqliteFile.isCorrupt(error)) throw SqliteFile.failureOf(error, "open")
    throw new SqliteFile.Failure(
      { _tag: "HardStateCorrupted", detail: "SQLite cannot open the file" },
      { cause: error }
    )
  }
}

/** Copies everything readable into a new file. The old file is kept next to it for inspection. */
const rebuild = (ports: FilePorts, file: string, old: DatabasePort, found: ScannedLog): DatabasePort => {
  const fresh = SqliteFile.createFile(ports, file, (database) => {
    SqliteFile.writeHead(database, { ...found.head, corrupted: found.corrupted })
    const insert = database.prepare("INSERT INTO batch (first, body) VALUES (?, ?)")
    for (const { body, first } of encodeEntries(found.entries)) insert.run(first, body)
    if (found.currentSnapshot !== undefined) copySnapshot(old, database, found.currentSnapshot)
  })
  old.close()
  const kept = `${file}.corrupted-${found.head.seq}`
  fs.copyFileSync(file, kept, fs.constants.COPYFILE_FICLONE)
  // `close` normally removes the write-ahead log. If it is still there, move it away, or SQLite would replay it into
  // the new file. The process may end between this rename and `replaceFile`. The ack file then shows at the next
  // opening that writes are missing, and they are reported as corrupted.
  if (fs.existsSync(`${file}-wal`)) fs.renameSync(`${file}-wal`, `${kept}-wal`)
  replaceFile(fresh, file)
  return openDatabase(ports, file)
}

const copySnapshot = (from: DatabasePort, to: DatabasePort, { meta, row, isComplete }: FoundSnapshot): void => {
  to.prepare("INSERT INTO snapshot (id, stage, body) VALUES (?, ?, ?)").run(
    row,
    SqliteFile.currentStage,
    encodeChecked("snapshot", meta)
  )
  to.prepare("INSERT INTO snapshot_copy (id, body) VALUES (?, ?)").run(row, encodeChecked("snapshotCopy", meta))
  if (!isComplete) return
  const read = from.prepare("SELECT length, crc, body FROM chunk WHERE snapshot = ? AND start = ?")
  const insert = to.prepare("INSERT INTO chunk (snapshot, start, length, crc, body) VALUES (?, ?, ?, ?, ?)")
  for (let start = 0; start < meta.bytes;) {
    const chunk = read.get(row, start)!
    insert.run(row, start, chunk["length"]!, chunk["crc"]!, chunk["body"]!)
    start += Number(chunk["length"])
  }
}

/**
 * The ack file has a newer write than the log, so acknowledged writes are lost (a corrupted write-ahead log, or an old
 * copy of the SQLite file). Takes term and vote from `acked`. Reports the missing entries as corrupted, up to its last
 * index.
 */
const withLostWrites = (found: ScannedLog, acked: Head): ScannedLog => {
  const from = firstLostIndex(found.head, acked)
  const last = Math.max(acked.last, found.head.first - 1)
  const kept = removeRange(found.corrupted, Math.min(from, last + 1), Number.MAX_SAFE_INTEGER)
  const head: Head = {
    ...found.head,
    seq: acked.seq,
    hardState: acked.hardState,
    last,
    tail: acked.tail,
    truncations: acked.truncations
  }
  return {
    ...found,
    head,
    entries: found.entries.filter(({ index }) => index < from && index <= last),
    corrupted: addRange(kept, from, last)
  }
}

/** Updates the file to match the recovered state, in one transaction. Rows that were truncated or lost are removed. */
const writeRecovered = (database: DatabasePort, found: ScannedLog): Head => {
  const head: Head = { ...found.head, seq: found.head.seq + 1, corrupted: found.corrupted }
  database.exec("BEGIN IMMEDIATE")
  database.exec("DELETE FROM batch")
  const insert = database.prepare("INSERT INTO batch (first, body) VALUES (?, ?)")
  for (const { body, first } of encodeEntries(found.entries)) insert.run(first, body)
  SqliteFile.writeHead(database, head)
  database.exec("COMMIT")
  return head
}

const openExisting = (ports: FilePorts, file: string, ackFile: SqliteFile.AckFile): OpenedLog => {
  let database = openDatabase(ports, file)
  try {
    let found = scanOrFail(database)
    if (found.isStructureCorrupted) {
      database = rebuild(ports, file, database, found)
      found = { ...found, staged: [], isStructureCorrupted: false }
    }
    const ackedHead = ackFile.read()
    if (ackedHead !== undefined && ackedHead.log !== found.head.log) {
      throw new SqliteFile.Failure({ _tag: "NotALog", detail: `${file} and its ack file belong to two different logs` })
    }
    const isDataLost = ackedHead !== undefined && ackedHead.seq > found.head.seq
    if (isDataLost) found = withLostWrites(found, ackedHead)
    const head =
      isDataLost || found.headRebuilt ? writeRecovered(database, found) : { ...found.head, corrupted: found.corrupted }
    ackFile.write(head)
    ackFile.sync()
    const { corrupted, entries, currentSnapshot, staged } = found
    return { database, ackFile, head, entries, corrupted, currentSnapshot, staged }
  } catch (error) {
    database.close()
    throw error
  }
}

/** Opens the log in `file`, or creates it. */
export const openLog = (ports: FilePorts, file: string): OpenedLog => {
  try {
    const missing = SqliteFile.checkHeader(file) === "missing"
    const ackFile = new SqliteFile.AckFile(ports, `${file}-ack`)
    try {
      const ackedHead = ackFile.read()
      if (missing && ackedHead !== undefined) {
        const detail = `${file} is missing, but its ack file shows that it voted in term ${ackedHead.hardState.term}`
        throw new SqliteFile.Failure({ _tag: "HardStateCorrupted", detail })
      }
      if (missing && fs.existsSync(`${file}-wal`)) {
        throw new SqliteFile.Failure({
          _tag: "HardStateCorrupted",
          detail: `${file} is missing, but its write-ahead log still exists`
        })
      }
      if (missing) SqliteFile.createLog(ports, file, newHead())
      return openExisting(ports, file, ackFile)
    } catch (error) {
      ackFile.close()
      throw error
    }
  } catch (error) {
    throw SqliteFile.failureOf(error, "open")
  }
}
