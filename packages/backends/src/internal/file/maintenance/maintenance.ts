/**
 * The integrity check of a store's file, and the operations on files that `salvage.ts` and `Replacement.ts` share:
 * making a copy, syncing it, and moving it to its final name. Synchronous.
 */
import * as fs from "node:fs"
import { dirname } from "node:path"
import * as Version from "@weft/domain/core/commits/Version"
import type { Key } from "@weft/domain/core/keys/Key"
import * as KeyDecode from "@weft/domain/core/keys/KeyDecode"
import { invalidInput, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { afterAllKeys } from "../Block.ts"
import { closedAt } from "../closeFile.ts"
import { Database } from "../Database.ts"
import { decodeBatch } from "../../shared/logCodec.ts"
import { isInUse } from "../Presence.ts"
import { defaultFlushCells, UnflushedCells } from "../UnflushedCells.ts"

/** The result of an integrity check. */
export interface Integrity {
  /** The cells that can be read. */
  readonly cells: number
  readonly logRows: number
  readonly version: Version.Version
  /** A description of each corruption, at most `maxCorruptions`. Empty if the file is sound. */
  readonly corruptions: ReadonlyArray<string>
}

/** Maximum number of corruptions that one check reports. */
export const maxCorruptions = 100

/** Checks SQLite's structure, every block of cells and every row of the log. */
export const integrity = (database: Database): Integrity => {
  const corruptions: Array<string> = []
  let cells = 0
  let logRows = 0
  let version = Version.none
  const addCorruption = (corruption: string): boolean => corruptions.push(corruption) < maxCorruptions
  for (const row of database.db.prepare(`PRAGMA main.integrity_check(${maxCorruptions})`).all()) {
    const found = String(Object.values(row)[0])
    if (found !== "ok") addCorruption(found)
  }
  const tryOrAddCorruption = <A>(next: () => A | undefined): A | undefined => {
    try {
      return next()
    } catch (error) {
      addCorruption(error instanceof Error ? error.message : String(error))
      return undefined
    }
  }
  database.begin()
  try {
    // The blocks must cover all keys. After a corrupted one, the index says where the next one starts.
    for (let start: Key | undefined = ""; start !== undefined && start !== afterAllKeys;) {
      const at: Key = start
      const block = tryOrAddCorruption(() => database.blockAt(at))
      if (corruptions.length >= maxCorruptions) break
      if (block !== undefined && block.start !== at) addCorruption(`Two blocks have the key ${KeyDecode.format(at)}.`)
      cells += block?.entries().length ?? 0
      start = block?.end ?? tryOrAddCorruption(() => database.startAfter(at))
    }
    // Replays the unflushed rows of the log, to count the cells that are not in a block yet.
    const unflushed = new UnflushedCells(defaultFlushCells)
    const flushedTo = database.flushedTo()
    const closed = tryOrAddCorruption(() => closedAt(database.db)) ?? 0
    for (let seq = 0; corruptions.length < maxCorruptions;) {
      const at = tryOrAddCorruption(() => database.firstRow("SELECT min(seq) FROM batches WHERE seq > ?", seq)?.[0])
      const isMissing = typeof at === "number" ? seq > 0 && at > seq + 1 : seq < closed
      if (isMissing) tryOrAddCorruption(() => database.refuseLogRow(seq + 1))
      if (typeof at !== "number") break
      const row = tryOrAddCorruption(() => database.logRow(at))
      if (row !== undefined) {
        const batch = tryOrAddCorruption(() => decodeBatch(row.body))
        if (row.seq > flushedTo) {
          for (const { changes } of batch?.commits ?? []) for (const change of changes) unflushed.apply(change)
          if (row.endOfStep !== undefined) unflushed.endStep(row.seq, row.endOfStep)
        }
        if (row.version < version)
          addCorruption(
            `The version of log row ${at} is ${Version.format(row.version)}, lower than ${Version.format(version)} before it.`
          )
        version = row.version
      }
      seq = at
      logRows++
    }
    cells += unflushed.notInTable
  } finally {
    database.rollback()
  }
  return { cells, logRows, version, corruptions }
}

/** Creates an empty file with the permissions of `other`. If SQLite created it, all users could read it. */
export const createWithModeOf = (file: string, other: string): void =>
  fs.writeFileSync(file, "", { mode: fs.statSync(other).mode & 0o777 })

/** Gives a copy its final name. An earlier file of this name may have left a log behind. */
export const replaceFile = (tempFile: string, to: string): void => {
  removeDatabase(to, sideFiles)
  fs.renameSync(tempFile, to)
  syncFile(to)
}

export const refuseExisting = (to: string): void => {
  if (!fs.existsSync(to)) return
  const message = `The file ${to} already exists. No copy was made. Choose another path.`
  throw invalidInput(message)
}

/**
 * Copies the files of a store that no process has open, including its log or journal if it has one. The original is not
 * changed, and may be on a read-only disk.
 */
export const copyFiles = (from: string, to: string): void => {
  for (const suffix of ["", "-wal", "-journal"]) {
    if (!fs.existsSync(from + suffix)) continue
    fs.copyFileSync(from + suffix, to + suffix)
    fs.chmodSync(to + suffix, fs.statSync(to + suffix).mode | 0o600)
  }
}

/**
 * The suffixes of the files that belong to a database. They must be removed with it, because SQLite would apply a
 * leftover journal to the next database of that name.
 */
const sideFiles = ["-journal", "-wal", "-shm"]

export const removeDatabase = (file: string, suffixes: ReadonlyArray<string> = ["", ...sideFiles]): void => {
  for (const suffix of suffixes) fs.rmSync(file + suffix, { force: true })
}

/** Copies a store to `tempFile`, checks or changes the copy, and syncs it. Removes the copy if that fails. */
export const makeCopy = (tempFile: string, copyTo: () => void, change: (copy: Database) => Integrity): Integrity => {
  try {
    copyTo()
    const copy = new Database({ path: tempFile, journal: "rollback", pageBytes: 4096, version: Version.none })
    // No other process knows this file.
    copy.presence.leave()
    let found: Integrity
    try {
      found = change(copy)
    } finally {
      copy.disconnect()
    }
    fs.rmSync(`${tempFile}-journal`, { force: true })
    syncFile(tempFile)
    return found
  } catch (error) {
    removeDatabase(tempFile)
    throw error
  }
}

export const refuseInUse = (file: string): void => {
  if (isInUse(file)) throw inUseError(file)
}

export const inUseError = (file: string): StoreError =>
  unavailable(
    `The store in ${file} is open in a process. Nothing was changed. Stop all processes that use it, then try again.`
  )

/** Syncs a file and its directory. Windows can't sync a directory. */
export const syncFile = (file: string): void => {
  sync(file, "r+")
  if (process.platform !== "win32") sync(dirname(file), "r")
}

const sync = (path: string, flags: string): void => {
  const fd = fs.openSync(path, flags)
  try {
    fs.fsyncSync(fd)
  } finally {
    fs.closeSync(fd)
  }
}
