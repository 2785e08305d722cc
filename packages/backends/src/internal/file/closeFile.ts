/**
 * What the last process does when it closes a store's file. It leaves one file in rollback mode, which needs no files
 * beside it. The next process switches it back to a write-ahead log.
 *
 * SQLite has no checksums for its pages. A flipped bit can hide the last rows of the commit log, while all other rows
 * look intact. So the view `closed` records the number of the last row at each close, and a log that ends earlier
 * counts as corrupted.
 */
import type { DatabaseSync } from "node:sqlite"
import * as DirtyFlag from "./dirtyFlag.ts"
import { isInUse } from "./Presence.ts"
import * as SqliteError from "./sqliteError.ts"
import * as UnsyncedCommits from "./unsyncedCommits.ts"

/** Records the last row of the log in the view `closed`. Unlike a table, a view needs no page of its own. */
export const recordClosedAt = (db: DatabaseSync, seq: number): void =>
  db.exec(`DROP VIEW IF EXISTS closed; CREATE VIEW closed AS SELECT ${seq} AS seq`)

export const closedAt = (db: DatabaseSync): number => Number(db.prepare("SELECT seq FROM closed").get()!["seq"])

/** Does nothing if another process may have the file open. Throws if a sync fails. */
export const finishIfLast = (db: DatabaseSync, file: string): void => {
  if (isInUse(file)) return
  try {
    db.exec("PRAGMA busy_timeout = 0; PRAGMA main.wal_checkpoint(RESTART)")
    if (!lockIfLast(db, file)) return
    const mode = db.prepare("PRAGMA journal_mode = DELETE").get()
    if (mode === undefined || Object.values(mode)[0] !== "delete") return
    db.exec("BEGIN EXCLUSIVE")
    // The checkpoint has synced all commits.
    UnsyncedCommits.markSynced(db)
    const seq = Number(db.prepare("SELECT max(seq) AS seq FROM batches").get()!["seq"])
    if (seq > closedAt(db)) recordClosedAt(db, seq)
    db.exec("COMMIT")
  } catch (error) {
    // Another process has the file open, or the disk is full. The file is sound without these steps.
    if (db.isTransaction) db.exec("ROLLBACK")
    if (SqliteError.isSyncFailure(error)) throw error
  }
}

/**
 * Returns whether this process is the last one. It then has the file locked exclusively, and has removed the dirty flag
 * (`dirtyFlag.ts`). Otherwise the flag and the write-ahead log are kept.
 */
const lockIfLast = (db: DatabaseSync, file: string): boolean => {
  const wasDirty = DirtyFlag.flagOf(db) !== undefined
  try {
    DirtyFlag.lockAndClear(db)
    // A process may have the file open although it has lost its locks (`Presence.ts`).
    if (!isInUse(file)) return true
    if (wasDirty) DirtyFlag.addFlag(db)
    DirtyFlag.unlock(db)
  } catch (error) {
    if (!SqliteError.isBusy(error)) throw error
  }
  DirtyFlag.keepLog(db, file)
  return false
}

const atExit = new Set<() => void>()
const closeAll = (): void => atExit.forEach((close) => close())

/** A program may end without closing its store, and should still leave one complete file. Returns how to cancel this. */
export const closeAtExit = (close: () => void): (() => void) => {
  if (atExit.size === 0) process.on("exit", closeAll)
  atExit.add(close)
  return () => {
    atExit.delete(close)
    if (atExit.size === 0) process.off("exit", closeAll)
  }
}
