/**
 * Checks, backs up, restores and compacts the file of a store. All but compaction run in a worker thread with a
 * connection of their own. Synchronous.
 */
import * as fs from "node:fs"
import type { DatabaseSync } from "node:sqlite"
import * as Limits from "@weft/domain/core/commits/Limits"
import * as Version from "@weft/domain/core/commits/Version"
import * as StoreError from "@weft/domain/StoreError"
import { Database } from "../Database.ts"
import { defaultMaxLogBytes, FileStore } from "../FileStore.ts"
import { decodeBatch } from "../../shared/logCodec.ts"
import { applicationId, locate, refuseBadPath } from "../openFile.ts"
import { likeOriginal } from "../permissions.ts"
import { isInUse } from "../Presence.ts"
import * as FileChecksums from "../fileChecksums.ts"
import { connect } from "../sqlite.ts"
import * as SqliteError from "../sqliteError.ts"
import { removeAbandoned } from "./unfinishedCopies.ts"
import { flushCellsDefault, UnflushedCells } from "../UnflushedCells.ts"
import * as UnsyncedCommits from "../unsyncedCommits.ts"

/** The result of an integrity check. */
export interface Integrity {
  readonly cells: number
  readonly logRows: number
  readonly version: Version.Version
  /** A description of each damage, at most `maxDamages`. Empty if the file is sound. */
  readonly damages: ReadonlyArray<string>
}

/** Maximum number of damages that one check reports. */
export const maxDamages = 100

/** Checks SQLite's structure, every cell and every row of the log. */
export const integrity = (database: Database): Integrity => {
  const damages: Array<string> = []
  let cells = 0
  let logRows = 0
  let version = Version.none
  const addDamage = (damage: string): boolean => damages.push(damage) < maxDamages
  for (const row of database.db.prepare(`PRAGMA integrity_check(${maxDamages})`).all()) {
    const found = String(Object.values(row)[0])
    if (found !== "ok") addDamage(found)
  }
  const tryOrAddDamage = <A>(next: () => A | undefined): A | undefined => {
    try {
      return next()
    } catch (error) {
      addDamage(error instanceof Error ? error.message : String(error))
      return undefined
    }
  }
  database.begin()
  try {
    let after: Uint8Array = Buffer.alloc(0)
    for (;;) {
      const key = tryOrAddDamage(
        () => database.firstRow("SELECT key FROM cells WHERE key > ? ORDER BY key LIMIT 1", after)?.[0]
      )
      if (!(key instanceof Uint8Array) || damages.length >= maxDamages) break
      tryOrAddDamage(() => database.cell(Buffer.from(key).toString("latin1")))
      after = key
      cells++
    }
    const unflushed = new UnflushedCells(flushCellsDefault)
    const flushedTo = database.flushedTo()
    for (let seq = 0; damages.length < maxDamages;) {
      const at = tryOrAddDamage(() => database.firstRow("SELECT min(seq) FROM batches WHERE seq > ?", seq)?.[0])
      if (typeof at !== "number") break
      const row = tryOrAddDamage(() => database.logAfter(at - 1, 1)[0])
      if (row !== undefined) {
        const batch = tryOrAddDamage(() => decodeBatch(row.body))
        if (row.seq > flushedTo)
          for (const { changes } of batch?.commits ?? []) for (const change of changes) unflushed.apply(change)
        if (row.version < version)
          addDamage(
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
  return { cells, logRows, version, damages }
}

/**
 * Copies the store, as it is after one commit, to a new file and checks the copy. Other processes may read and write
 * meanwhile. `partEnd` ends the name of the unfinished copy.
 */
export const backup = (database: Database, to: string, partEnd: string): Integrity => {
  refuseExisting(to)
  const part = locate(to) + partEnd
  removeAbandoned(locate(to))
  const copyTo = () => {
    createLike(part, database.path)
    database.prepare("VACUUM INTO ?").run(part)
  }
  const found = makeCopy(part, copyTo, (copy) => {
    const checked = integrity(copy)
    if (checked.damages.length > 0) {
      const what = `No backup was made, because the copy of the store in ${database.path} is damaged. Keep the earlier backups`
      throw damaged(what, checked, part, database.path)
    }
    FileChecksums.write(copy.db, part)
    return checked
  })
  replaceFile(part, to)
  return found
}

/** Creates an empty file that is as private as another one. SQLite would let all users read it. */
export const createLike = (file: string, other: string): void =>
  fs.writeFileSync(file, "", { mode: fs.statSync(other).mode & 0o777 })

/** Gives a copy its final name. An earlier file of this name may have left a log behind. */
export const replaceFile = (part: string, to: string): void => {
  removeDatabase(to, sideFiles)
  fs.renameSync(part, to)
  if (fs.existsSync(`${part}-sums`)) fs.renameSync(`${part}-sums`, `${to}-sums`)
  syncFile(to)
}

export const refuseExisting = (to: string): void => {
  if (!fs.existsSync(to)) return
  const message = `The file ${to} exists already. No backup was made. Choose another path.`
  throw StoreError.make(new StoreError.InvalidInput({ message }))
}

/** Copies a store that no process has open. It may have a log. It stays as it is, and may be on a read-only disk. */
export const copyFiles = (from: string, to: string): void => {
  for (const end of ["", "-wal", "-journal"]) {
    if (!fs.existsSync(from + end)) continue
    fs.copyFileSync(from + end, to + end)
    fs.chmodSync(to + end, fs.statSync(to + end).mode | 0o600)
  }
}

/**
 * Replaces a store by a backup and begins a new epoch, higher than both had. Fails if a process has the store open.
 * Commits after the backup are lost. Clients that rely on them notice the new epoch.
 */
export const restore = (backup: string, store: string, partEnd: string): Integrity => {
  refuseBadPath(backup, { isOnlyRead: true, mustExist: true })
  // A link to the store stays a link.
  const [from, to] = [fs.realpathSync(backup), locate(store)]
  refuseInUse(from)
  refuseInUse(to)
  const part = to + partEnd
  removeAbandoned(to)
  FileChecksums.verify(from)
  const copyTo = () => {
    copyFiles(from, part)
    refuseOtherFile(from, part)
  }
  const found = makeCopy(part, copyTo, (copy) => {
    const checked = integrity(copy)
    if (checked.damages.length > 0)
      throw damaged(`The backup ${from} is damaged. Nothing was changed. Use another one`, checked, part, from)
    // This ends the store's write-ahead log. If the backup is damaged, the store still needs it to notice lost commits.
    const lost = versionOf(to)
    const options = { cacheBytes: 0, maxLogBytes: defaultMaxLogBytes, flushCells: flushCellsDefault }
    const restored = new FileStore(copy, { ...options, limits: Limits.make() })
    restored.raiseEpoch(undefined, lost)
    return { ...checked, version: restored.version }
  })
  if (isInUse(to)) {
    removeDatabase(part)
    throw inUse(to)
  }
  likeOriginal(part, to)
  replaceFile(part, to)
  return found
}

/** Throws if a backup is some other file. Reads the copy of it, because `from` may be open in this process. */
const refuseOtherFile = (from: string, copy: string): void => {
  const header = Buffer.alloc(100)
  const fd = fs.openSync(copy, "r")
  fs.readSync(fd, header)
  fs.closeSync(fd)
  // The id of a new store may still be in its log. SQLite checks it then.
  const isOurs = header.readInt32BE(68) === applicationId || fs.existsSync(`${copy}-wal`)
  if (header.toString("latin1").startsWith("SQLite format 3") && isOurs) return
  const message = `The file ${from} is not a backup of a Weft store, or its header is damaged. Nothing was changed. Use another backup.`
  throw StoreError.make(new StoreError.Corrupt({ message }))
}

/** Ends of the names of the files that belong to a database. SQLite would apply a journal to whatever file is beside it. */
const sideFiles = ["-journal", "-wal", "-shm", "-sums"]

export const removeDatabase = (file: string, ends: ReadonlyArray<string> = ["", ...sideFiles]): void => {
  for (const end of ends) fs.rmSync(file + end, { force: true })
}

/** Copies a store to `part`, checks or changes the copy, and syncs it. Removes the copy if that fails. */
export const makeCopy = (part: string, copyTo: () => void, change: (copy: Database) => Integrity): Integrity => {
  try {
    copyTo()
    const copy = new Database({ path: part, journal: "rollback", pageBytes: 4096, version: Version.none })
    // No other process knows this file.
    copy.presence.leave()
    let found: Integrity
    try {
      found = change(copy)
    } finally {
      copy.db.close()
    }
    fs.rmSync(`${part}-journal`, { force: true })
    syncFile(part)
    return found
  } catch (error) {
    removeDatabase(part)
    throw error
  }
}

/**
 * Returns up to `pages` free pages to the file system, and truncates the write-ahead log after the last one. Returns
 * how many free pages are left.
 */
export const compactStep = (database: Database, pages: number): number => {
  database.runSync(() => database.db.exec(`PRAGMA incremental_vacuum(${pages})`))
  const left = Number(database.firstRow("PRAGMA freelist_count")?.[0] ?? 0)
  if (left === 0 && database.journal === "wal") {
    database.runSync(() => database.db.exec("PRAGMA wal_checkpoint(TRUNCATE)"))
  }
  return left
}

/** Returns the version of a store, or 0 if there is none or it cannot be read. Throws if a process has it open. */
const versionOf = (file: string): Version.Version => {
  if (!fs.existsSync(file)) return 0
  refuseInUse(file)
  let db: DatabaseSync | undefined
  try {
    db = connect(file, { timeout: 0 })
    // This ends the log of a process that has died. If the store is not replaced after all, it must still begin an epoch.
    UnsyncedCommits.markLost(db)
    const mode = Object.values(db.prepare("PRAGMA journal_mode = DELETE").get() ?? {})[0]
    if (mode !== "delete") throw inUse(file)
    const row = db.prepare("SELECT version FROM batches ORDER BY seq DESC LIMIT 1").get()
    return Number(row?.["version"] ?? 0)
  } catch (error) {
    if (error instanceof StoreError.StoreError || SqliteError.isFull(error)) throw error
    if (error instanceof Error && error.message.includes("locked")) throw inUse(file)
    // The file is too damaged to tell. The new epoch is then only higher than the backup's.
    return 0
  } finally {
    db?.close()
  }
}

export const refuseInUse = (file: string): void => {
  if (isInUse(file)) throw inUse(file)
}

const inUse = (file: string): StoreError.StoreError =>
  StoreError.make(
    new StoreError.Unavailable({
      message: `The store in ${file} is open in a process. Nothing was changed. End all processes that use it, then try again.`
    })
  )

/** `part` is removed, so the damages name the original instead. */
const damaged = (what: string, { damages }: Integrity, part: string, original: string): StoreError.StoreError => {
  const first = damages.slice(0, 3).join(" ").replaceAll(part, original)
  const rest = damages.length > 3 ? ` And ${damages.length - 3} more.` : ""
  return StoreError.make(new StoreError.Corrupt({ message: `${what}: ${first}${rest}` }))
}

/** Syncs a file and its directory. */
const syncFile = (file: string): void => {
  for (const [name, flag] of [
    [file, "r+"],
    [file.slice(0, file.lastIndexOf("/") + 1) || ".", "r"]
  ] as const) {
    const fd = fs.openSync(name, flag)
    fs.fsyncSync(fd)
    fs.closeSync(fd)
  }
}
