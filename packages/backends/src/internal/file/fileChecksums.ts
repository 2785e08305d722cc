/**
 * Checksums of a store's whole SQLite file while no process has it open. SQLite has no checksums for its pages. A
 * flipped bit in a page can hide a key in a way that neither SQLite nor the checksum of a row notices.
 *
 * So the last process to close the file writes checksums to a file with the ending `-sums`, and the next one compares
 * them before it opens the store. While the store is open, each row is checked as it is read.
 *
 * A file with checksums is in rollback mode, and the next process switches it back to WAL. The checksums contain the
 * file's change counter, so outdated ones are ignored.
 */
import * as fs from "node:fs"
import type { DatabaseSync } from "node:sqlite"
import { crc32 } from "node:zlib"
import { corrupt } from "@weft/domain/internal/errors"
import { isInUse } from "./Presence.ts"
import * as UnsyncedCommits from "./unsyncedCommits.ts"
import { likeStore } from "./permissions.ts"
import * as SqliteError from "./sqliteError.ts"

/** What to do if there is no backup. */
export const withoutBackup = "Without one, `weft backup --corrupted` saves what can still be read."

/** How much of the file one checksum covers, in bytes. Errors name the corrupted part this precisely. */
const chunkBytes = 64 * 1024

/** How much to read at a time, in bytes. */
const readBytes = 4 * 1024 * 1024

const checksumFileOf = (file: string): string => `${file}-sums`

interface Checksums {
  readonly format: 1
  readonly bytes: number
  readonly changeCounter: number
  readonly chunkBytes: number
  readonly sums: ReadonlyArray<number>
}

/**
 * Switches the file to rollback mode and writes its checksums. Returns false if another process may have it open.
 * Throws if a sync fails.
 */
export const write = (db: DatabaseSync, file: string): boolean => {
  if (isInUse(file)) return false
  try {
    db.exec("PRAGMA busy_timeout = 0; PRAGMA wal_checkpoint(TRUNCATE)")
    if (!isAlone(db, file)) return false
    const mode = db.prepare("PRAGMA journal_mode = DELETE").get()
    if (mode === undefined || Object.values(mode)[0] !== "delete") return false
    db.exec("BEGIN EXCLUSIVE")
    if (UnsyncedCommits.stateOf(db) !== undefined) {
      // The checkpoint has synced all commits.
      UnsyncedCommits.markSynced(db)
      db.exec("COMMIT; BEGIN EXCLUSIVE")
    }
    const sums: Checksums = { format: 1, ...stateOf(file), chunkBytes, sums: [...chunkSums(file)] }
    const text = JSON.stringify(sums)
    fs.writeFileSync(`${checksumFileOf(file)}.new`, `${crc32(text)}\n${text}`, { mode: 0o600 })
    likeStore(`${checksumFileOf(file)}.new`, file)
    fs.renameSync(`${checksumFileOf(file)}.new`, checksumFileOf(file))
    db.exec("COMMIT")
    return true
  } catch (error) {
    // Another process has the file open, or the disk is full. The file is sound without checksums.
    if (db.isTransaction) db.exec("ROLLBACK")
    if (SqliteError.isSyncFailure(error)) throw error
    return false
  }
}

/**
 * Locks the file exclusively. Returns false if another process has it open although it has lost its locks
 * (`Presence.ts`).
 */
const isAlone = (db: DatabaseSync, file: string): boolean => {
  db.exec("PRAGMA locking_mode = EXCLUSIVE; BEGIN IMMEDIATE; COMMIT")
  if (!isInUse(file)) return true
  db.exec("PRAGMA locking_mode = NORMAL; BEGIN IMMEDIATE; COMMIT")
  return false
}

/** Deletes the checksums. Call it before the file changes. */
export const remove = (file: string): void => fs.rmSync(checksumFileOf(file), { force: true })

/**
 * Compares the file with its checksums, if it has current ones. Throws a `StoreError` (`Corrupt`) that names the
 * corrupted bytes.
 */
export const verify = (file: string): void => {
  // If only the file was deleted, its checksums are still there.
  const sums = fs.existsSync(file) ? readSums(file) : undefined
  if (sums === undefined || !areCurrent(sums, file)) return
  let chunk = 0
  for (const sum of chunkSums(file)) {
    if (sum !== sums.sums[chunk]) {
      // Another process may have opened and changed the file meanwhile.
      if (!areCurrent(sums, file)) return
      const from = chunk * chunkBytes
      const message = `The store in ${file} is corrupted: its bytes ${from} to ${from + chunkBytes - 1} have changed since it was closed. It was not opened or changed. Keep a copy, then restore a backup. ${withoutBackup}`
      throw corrupt(message)
    }
    chunk++
  }
}

const readSums = (file: string): Checksums | undefined => {
  try {
    const [sum, text] = fs.readFileSync(checksumFileOf(file), "latin1").split("\n")
    // Corrupted checksums say nothing about the file.
    return text !== undefined && Number(sum) === crc32(text) ? (JSON.parse(text) as Checksums) : undefined
  } catch {
    return undefined
  }
}

const areCurrent = (sums: Checksums, file: string): boolean => {
  const { bytes, changeCounter } = stateOf(file)
  return sums.bytes === bytes && sums.changeCounter === changeCounter
}

const stateOf = (file: string): { readonly bytes: number; readonly changeCounter: number } => {
  const fd = fs.openSync(file, "r")
  try {
    const head = Buffer.alloc(28)
    fs.readSync(fd, head, 0, 28, 0)
    // Bytes 18 and 19 are 2 in WAL mode. The change counter in bytes 24 to 27 does not change then.
    const counter = head[18] === 1 ? head.readUInt32BE(24) : -1
    return { bytes: fs.fstatSync(fd).size, changeCounter: counter }
  } finally {
    fs.closeSync(fd)
  }
}

function* chunkSums(file: string): Generator<number> {
  const fd = fs.openSync(file, "r")
  try {
    const buffer = Buffer.allocUnsafe(readBytes)
    for (let at = 0; ;) {
      const length = fs.readSync(fd, buffer, 0, readBytes, at)
      for (let from = 0; from < length; from += chunkBytes) {
        yield crc32(buffer.subarray(from, Math.min(from + chunkBytes, length)))
      }
      at += length
      if (length < readBytes) return
    }
  } finally {
    fs.closeSync(fd)
  }
}
