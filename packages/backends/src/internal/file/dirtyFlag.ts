/**
 * Notices that the file of a store has lost its write-ahead log, as when only the file is moved after a crash. SQLite
 * would open it without the last commits.
 *
 * The view `needs_log` serves as a dirty flag. It is checkpointed into the main file before a process commits anything,
 * and cleared there before the log is deleted. Both changes go through the log. So no crash leaves a dirty file without
 * a log.
 *
 * SQLite deletes the log when the last connection closes, and knows nothing of the flag. Node closes connections
 * without asking, for example those of a terminated thread. So a connection either keeps the log (`keepLog`), or has
 * removed the flag (`lockAndClear`).
 *
 * Any SQLite program that opens the file creates an empty log, which would hide the loss. So an empty log counts as
 * missing, and Weft never empties the log of a dirty file (`shrinkLog`).
 */
import * as fs from "node:fs"
import type { DatabaseSync } from "node:sqlite"
import { invalidInput } from "@weft/domain/internal/errors"
import { createPrivate, tryCopyPermissions } from "./permissions.ts"
import { isInUse } from "./Presence.ts"
import { connect } from "./sqlite.ts"
import * as SqliteError from "./sqliteError.ts"
import * as UnsyncedCommits from "./unsyncedCommits.ts"

/**
 * Returns the URI of a file for SQLite. `pathToFileURL` won't do: for a network share of Windows it returns a URL with
 * a host, which SQLite refuses.
 */
const uriOf = (file: string): string =>
  `file:${file.replace(/[%?#']/g, (sign) => `%${sign.charCodeAt(0).toString(16)}`)}`

/** Returns the text of the dirty flag, or `undefined` if the file has none. Each new flag has another text. */
export const flagOf = (db: DatabaseSync): string | undefined =>
  db.prepare("SELECT sql FROM sqlite_schema WHERE name = 'needs_log'").get()?.["sql"]?.toString()

/** Opens the file without its log, and without locks. Any other connection would create a missing log. */
export const connectWithoutLog = (file: string): DatabaseSync =>
  connect(`${uriOf(file)}?immutable=1`, { readOnly: true })

/** The flag in the file itself. `undefined` if the file is unreadable without its log, as during a checkpoint. */
const readFlagWithoutLog = (file: string): { readonly flag: string | undefined } | undefined => {
  const db = connectWithoutLog(file)
  try {
    return { flag: flagOf(db) }
  } catch (error) {
    if (SqliteError.isCorruption(error)) return undefined
    throw error
  } finally {
    db.close()
  }
}

/**
 * Whether the file has a log. An empty log counts only while a process has the store open. In that case another SQLite
 * program has emptied it by a checkpoint, which loses nothing.
 */
const hasLog = (file: string): boolean => {
  const log = fs.statSync(`${file}-wal`, { throwIfNoEntry: false })
  return log !== undefined && (log.size > 0 || isInUse(file))
}

export const isLogMissing = (file: string): boolean => {
  if (hasLog(file) || !fs.existsSync(file)) return false
  // Other processes may open and close the store meanwhile, which adds and removes both the flag and the log. So the
  // log counts as missing only if the file has the same flag before and after a second check for the log.
  const flag = readFlagWithoutLog(file)?.flag
  return flag !== undefined && !hasLog(file) && readFlagWithoutLog(file)?.flag === flag
}

/**
 * The marker file that an operator creates to allow opening a store whose log is lost. It is used once. An option would
 * stay in the settings, and silently accept each later loss, too.
 */
const acceptMarkerOf = (file: string): string => `${file}-accept`

/** Throws if the log is missing, unless an operator has accepted that. Changes nothing. */
export const refuseMissingLog = (file: string): void => {
  if (fs.existsSync(acceptMarkerOf(file)) || !isLogMissing(file)) return
  throw invalidInput(
    `The store in ${file} was not closed, and its log ${file}-wal is missing or empty. So it may lack acknowledged commits. Nothing was opened. Put the log back, and always move or mount the whole folder. If the log is lost, or another SQLite program has merged it into the file, accept the file as it is: create the empty file ${acceptMarkerOf(file)}`
  )
}

/**
 * If the operator's marker file exists, deletes it, and makes the store begin a new epoch, so that no version is used
 * twice.
 */
export const consumeAcceptMarker = (db: DatabaseSync, file: string): void => {
  if (!fs.existsSync(acceptMarkerOf(file))) return
  db.exec("BEGIN IMMEDIATE")
  UnsyncedCommits.allowUnsynced(db)
  UnsyncedCommits.markLost(db)
  db.exec("COMMIT")
  fs.rmSync(acceptMarkerOf(file), { force: true })
}

/**
 * Lets the log outlive this connection, as it would outlive a crash. `node:sqlite` lacks SQLite's switch for that. So this
 * attaches the file once more, read-only. SQLite closes that handle last, and can't run a checkpoint with it.
 *
 * From now on, a pragma that applies to all attached files must name `main`.
 */
export const keepLog = (db: DatabaseSync, file: string): void => db.exec(`ATTACH '${uriOf(file)}?mode=ro' AS keeper`)

export const addFlag = (db: DatabaseSync): void =>
  db.exec(`CREATE VIEW IF NOT EXISTS needs_log AS SELECT '${crypto.randomUUID()}' AS id`)

/**
 * Sets the dirty flag, and checkpoints it into the main file. Call it after `keepLog`. Throws SQLITE_BUSY if other
 * processes prevent that for `lockMillis`.
 */
export const setDirtyFlag = (db: DatabaseSync, file: string, lockMillis: number): void => {
  // This read makes the handle of `keepLog` open the log. If the log was created after that handle, the handle would
  // not have it open until its next read.
  db.exec("SELECT count(*) FROM keeper.sqlite_schema")
  if (flagOf(db) === undefined) addFlag(db)
  // The flag is only in the log so far. A checkpoint copies it into the file itself.
  const lacksFlag = (found = readFlagWithoutLog(file)) => found !== undefined && found.flag === undefined
  const deadline = performance.now() + lockMillis
  while (lacksFlag() && db.prepare("PRAGMA main.wal_checkpoint(FULL)").get()?.["busy"] !== 0)
    if (performance.now() >= deadline) throw SqliteError.busy()
}

/**
 * Locks the file exclusively, undoes `keepLog`, and removes the flag. Throws SQLITE_BUSY if another process has the log
 * open. All of this is one call of SQLite, because a worker thread can be terminated between two calls.
 */
export const lockAndClear = (db: DatabaseSync): void =>
  db.exec(`
    ${db.location("keeper") === null ? "" : "DETACH keeper;"}
    PRAGMA main.locking_mode = EXCLUSIVE; PRAGMA synchronous = FULL;
    BEGIN IMMEDIATE; DROP VIEW IF EXISTS needs_log; COMMIT`)

export const unlock = (db: DatabaseSync): void => db.exec("PRAGMA main.locking_mode = NORMAL; BEGIN IMMEDIATE; COMMIT")

/**
 * Copies the whole log into the file, and frees the log's disk space. Returns false if other processes prevent that.
 * `wal_checkpoint(TRUNCATE)` would leave an empty log, which counts as missing. So this sets the log's size limit to 0,
 * and commits a write that changes nothing. SQLite then cuts the log off after that commit.
 */
export const shrinkLog = (db: DatabaseSync): boolean => {
  if (db.prepare("PRAGMA main.wal_checkpoint(RESTART)").get()?.["busy"] !== 0) return false
  try {
    const format = Number(db.prepare("PRAGMA user_version").get()!["user_version"])
    db.exec(`PRAGMA main.journal_size_limit = 0; PRAGMA user_version = ${format}`)
  } catch (error) {
    // Another process is writing. Its commit resets the log, so the space is reused.
    if (!SqliteError.isBusy(error)) throw error
  } finally {
    db.exec("PRAGMA main.journal_size_limit = -1")
  }
  return true
}

/** Creates a log without commits that does not count as missing. SQLite ignores a log that is shorter than its header. */
export const createBlankLog = (file: string): void => {
  createPrivate(`${file}-wal`)
  // Another process may have begun the log meanwhile. A byte at its end does no harm.
  fs.appendFileSync(`${file}-wal`, Buffer.alloc(1))
  tryCopyPermissions(`${file}-wal`, file)
}

/**
 * Closes a connection. On a full or failing disk, removing the flag may have failed, and SQLite may still merge the log
 * into the file and delete it. Nothing is lost then, but the file would look as if its log were missing. So this
 * creates a blank log in its place.
 */
export const disconnect = (db: DatabaseSync, file: string): void => {
  const hadLog = hasLog(file)
  db.close()
  try {
    if (hadLog && isLogMissing(file)) createBlankLog(file)
  } catch {
    // The next process that opens the file reports the missing log, with advice.
  }
}
