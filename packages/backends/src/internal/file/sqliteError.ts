/**
 * Turns errors of SQLite and the file system into a `StoreError` that says what they mean for the data. Pure.
 *
 * The codes are those of https://www.sqlite.org/rescode.html. `node:sqlite` has the extended code in `errcode`.
 */
import { closed, corrupt, denied, limitExceeded, unavailable } from "@weft/domain/internal/errors"
import * as StoreError from "@weft/domain/StoreError"

/** Whether `node:fs` reports a missing permission. */
const isDeniedByFileSystem = (error: unknown): boolean =>
  typeof error === "object" &&
  error !== null &&
  "code" in error &&
  (error.code === "EACCES" || error.code === "EPERM" || error.code === "EROFS")

/** What to do with the store after an error. */
export type Severity =
  /** Another process has the lock. Try again later. */
  | "busy"
  /** The transaction was rolled back. The store keeps working. */
  | "refused"
  /** The store must stop. The current commits may have taken effect or not. */
  | "fatal"

const primaryCode = (code: number): number => code & 0xff

/** Returns SQLite's extended result code of an error, or 0 if it has none. */
export const codeOf = (error: unknown): number =>
  typeof error === "object" && error !== null && "errcode" in error && typeof error.errcode === "number"
    ? error.errcode
    : 0

/**
 * SQLITE_BUSY, SQLITE_LOCKED and SQLITE_PROTOCOL. The last one means that this process has lost the race for the file's
 * locks for seconds, as it can among many others. No transaction has begun.
 */
export const isBusy = (error: unknown): boolean => [5, 6, 15].includes(primaryCode(codeOf(error)))

/** An error that counts as SQLITE_BUSY. */
export const busy = (): Error => Object.assign(new Error("database is locked"), { errcode: 5 })

/** SQLITE_CORRUPT and SQLITE_NOTADB. */
export const isCorruption = (error: unknown): boolean => [11, 26].includes(primaryCode(codeOf(error)))

/** SQLITE_FULL. SQLite also reports it if a write fails with ENOSPC. */
export const isFull = (error: unknown): boolean => primaryCode(codeOf(error)) === 13

/** SQLITE_IOERR_FSYNC and SQLITE_IOERR_DIR_FSYNC. Data that was to be synced may now be lost from memory, too. */
export const isSyncFailure = (error: unknown): boolean => codeOf(error) === 1034 || codeOf(error) === 1290

export const severityOf = (error: unknown): Severity => {
  if (isBusy(error)) return "busy"
  // A `StoreError` is thrown before the transaction ends: a row is corrupted, or a new one would be too large.
  return isFull(error) || StoreError.StoreError.is(error) ? "refused" : "fatal"
}

const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error))

/** Explains an error of a call that wrote nothing. `doing` completes the sentence "The store could not ...". */
export const toStoreError = (path: string, doing: string, error: unknown): StoreError.StoreError => {
  if (StoreError.StoreError.is(error)) return error
  const code = codeOf(error)
  const detail = `${messageOf(error)}${code === 0 ? "" : `, SQLite code ${code}`}`
  const what = `The store in ${path} could not ${doing}`
  switch (isDeniedByFileSystem(error) ? 3 : primaryCode(code)) {
    case 3:
    case 8:
    case 14:
    case 23:
      return denied(
        `${what}: no access to the file (${detail}). Nothing was written. Check that its directory exists, and that this user may write to both.`
      )
    case 11:
    case 26:
      return corrupt(
        `${what}: the file is corrupted, or is not a database (${detail}). Nothing was returned. Keep a copy, then restore a backup. Without one, \`weft backup --corrupted\` saves what can still be read.`
      )
    case 13:
      return unavailable(
        `${what}: the disk is full (${detail}). Nothing was written, and earlier commits are safe. Free some space. The store then recovers automatically.`
      )
    case 5:
    case 6:
    case 15:
      return unavailable(
        `${what}: another process holds the file's lock (${detail}). Nothing was written. Try again, or stop that process.`
      )
    default:
      return unavailable(
        `${what} (${detail}). Nothing was written or returned. Check the disk, then open the store again.`,
        { cause: error }
      )
  }
}

/** The error of every call after the store has stopped. `data` says what became of the data. */
export const stoppedError = (
  path: string,
  why: string,
  data = "Acknowledged commits are safe."
): StoreError.StoreError => closed(`The store in ${path} has stopped: ${why}. ${data} Open the store again.`)

/** Largest log row that SQLite takes, in bytes. It has the values before and after each change. */
export const maxRowBytes = 1_000_000_000

/** The error of a transaction that changes too much for one log row. */
export const rowTooLarge = (path: string, bytes: number): StoreError.StoreError =>
  limitExceeded(
    `Commits on the store in ${path} change too much at once: ${bytes} bytes, with the values that they replace or delete (maxRowBytes is ${maxRowBytes}). Nothing was written. Change or delete fewer large values at once.`,
    { limit: "maxRowBytes", max: maxRowBytes, actual: bytes }
  )
