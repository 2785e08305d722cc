/**
 * Notices that the file of a store has lost its write-ahead log, as when only the file is moved after a crash. SQLite
 * would open it without the last commits.
 *
 * The view `needs_log` is the *log mark*. It reaches the file itself before a process commits anything, and leaves it before
 * the log is deleted. Both changes go through the log. So no crash leaves a marked file without a log.
 *
 * SQLite deletes the log when the last connection closes, and knows nothing of the mark. Node closes connections without
 * asking, for example those of a terminated thread. So a connection either keeps the log (`keepLog`), or has removed the
 * mark (`lockAndUnmark`).
 */
import * as fs from "node:fs"
import type { DatabaseSync } from "node:sqlite"
import { invalidInput } from "@weft/domain/internal/errors"
import { createPrivate, likeStore } from "./permissions.ts"
import { connect } from "./sqlite.ts"
import * as SqliteError from "./sqliteError.ts"
import * as UnsyncedCommits from "./unsyncedCommits.ts"

/** `pathToFileURL` would give a share of Windows a host, which SQLite refuses. */
const uriOf = (file: string): string =>
  `file:${file.replace(/[%?#']/g, (sign) => `%${sign.charCodeAt(0).toString(16)}`)}`

/** Each mark has another text. */
export const markOf = (db: DatabaseSync): string | undefined =>
  db.prepare("SELECT sql FROM sqlite_schema WHERE name = 'needs_log'").get()?.["sql"]?.toString()

/** Opens the file without its log, and without locks. Any other connection would create a missing log. */
export const connectWithoutLog = (file: string): DatabaseSync =>
  connect(`${uriOf(file)}?immutable=1`, { readOnly: true })

/** The mark in the file itself. `undefined` if the file is unreadable without its log, as during a checkpoint. */
const readFileAlone = (file: string): { readonly mark: string | undefined } | undefined => {
  const db = connectWithoutLog(file)
  try {
    return { mark: markOf(db) }
  } catch (error) {
    if (SqliteError.isCorruption(error)) return undefined
    throw error
  } finally {
    db.close()
  }
}

export const isLogMissing = (file: string): boolean => {
  const hasLog = () => fs.existsSync(`${file}-wal`)
  if (hasLog() || !fs.existsSync(file)) return false
  // Other processes may open and close the store meanwhile. So the same mark must be there before and after the look.
  const mark = readFileAlone(file)?.mark
  return mark !== undefined && !hasLog() && readFileAlone(file)?.mark === mark
}

/** An operator creates this file. An option would stay in the settings, and accept each later loss, too. */
const acceptanceOf = (file: string): string => `${file}-accept`

/** Throws if the log is missing, unless an operator has accepted that. Changes nothing. */
export const refuseMissingLog = (file: string): void => {
  if (fs.existsSync(acceptanceOf(file)) || !isLogMissing(file)) return
  throw invalidInput(
    `The store in ${file} was not closed, and its log ${file}-wal is missing. So it may lack acknowledged commits. Nothing was opened. Put the log back, and always move or mount the whole folder. If the log is lost, or another SQLite program has merged it into the file, accept the file as it is: create the empty file ${acceptanceOf(file)}`
  )
}

/** If an operator has accepted the file, lets the store begin a new epoch, so that no version is used twice. */
export const useAcceptance = (db: DatabaseSync, file: string): void => {
  if (!fs.existsSync(acceptanceOf(file))) return
  db.exec("BEGIN IMMEDIATE")
  UnsyncedCommits.allowUnsynced(db)
  UnsyncedCommits.markLost(db)
  db.exec("COMMIT")
  fs.rmSync(acceptanceOf(file), { force: true })
}

/**
 * Lets the log outlive this connection, as it would outlive a crash. `node:sqlite` lacks SQLite's switch for that. So this
 * attaches the file once more, read-only. SQLite closes that handle last, and can't run a checkpoint with it.
 *
 * From now on, a pragma that applies to all attached files must name `main`.
 */
export const keepLog = (db: DatabaseSync, file: string): void => db.exec(`ATTACH '${uriOf(file)}?mode=ro' AS keeper`)

export const addMark = (db: DatabaseSync): void =>
  db.exec(`CREATE VIEW IF NOT EXISTS needs_log AS SELECT '${crypto.randomUUID()}' AS id`)

/** Marks the file, after `keepLog`. Throws SQLITE_BUSY if other processes prevent that for `lockMillis`. */
export const markFile = (db: DatabaseSync, file: string, lockMillis: number): void => {
  // If the log is newer than the second handle, that handle opens it only with its next read.
  db.exec("SELECT count(*) FROM keeper.sqlite_schema")
  if (markOf(db) === undefined) addMark(db)
  const lacksMark = (found = readFileAlone(file)) => found !== undefined && found.mark === undefined
  const deadline = performance.now() + lockMillis
  while (lacksMark() && db.prepare("PRAGMA main.wal_checkpoint(FULL)").get()?.["busy"] !== 0)
    if (performance.now() >= deadline) throw SqliteError.busy()
}

/**
 * Locks the file exclusively, ends `keepLog`, and removes the mark. Throws SQLITE_BUSY if another process has the log open.
 * This is one call of SQLite, because a thread can be terminated between two.
 */
export const lockAndUnmark = (db: DatabaseSync): void =>
  db.exec(`
    ${db.location("keeper") === null ? "" : "DETACH keeper;"}
    PRAGMA main.locking_mode = EXCLUSIVE; PRAGMA synchronous = FULL;
    BEGIN IMMEDIATE; DROP VIEW IF EXISTS needs_log; COMMIT`)

export const unlock = (db: DatabaseSync): void => db.exec("PRAGMA main.locking_mode = NORMAL; BEGIN IMMEDIATE; COMMIT")

/**
 * Closes a connection. If a full or failing disk has refused to remove the mark, SQLite may still merge the log into the
 * file and delete it. Nothing is lost then, so an empty log takes its place.
 */
export const disconnect = (db: DatabaseSync, file: string): void => {
  const hadLog = fs.existsSync(`${file}-wal`)
  db.close()
  try {
    if (!hadLog || !isLogMissing(file)) return
    createPrivate(`${file}-wal`)
    likeStore(`${file}-wal`, file)
  } catch {
    // The next process that opens the file says what to do.
  }
}
