/**
 * Saves what can still be read of a corrupted store, for those who have no backup. Copies each block of cells and each
 * row of the log whose checksum is right to a new file, and corrects the sizes and indexes of its collections to match
 * the saved data. Synchronous.
 */
import * as fs from "node:fs"
import type { KeyChange } from "@weft/domain/core/commits/Commit"
import * as Version from "@weft/domain/core/commits/Version"
import { rebuildDerived } from "@weft/domain/internal/salvage"
import { type CellWrite, writeCells } from "../blockWrites.ts"
import { Database } from "../Database.ts"
import { decodeBatch, LogWriter } from "../../shared/logCodec.ts"
import { createBlankLog, isLogMissing } from "../dirtyFlag.ts"
import * as Maintenance from "./maintenance.ts"
import { locate, nameLocation, locationNameOf, refuseBadPath } from "../openFile.ts"
import { SalvagedCells } from "./SalvagedCells.ts"
import { corruptedSuffix, removeAbandoned } from "./unfinishedCopies.ts"
import { versionAfterLoss } from "../unsyncedCommits.ts"

/**
 * Copies a corrupted store to a new file. `corruptions` says what was not copied. Fails if a process has the store
 * open. `tempSuffix` ends the name of the unfinished copy.
 */
export const salvage = (store: string, to: string, tempSuffix: string): Maintenance.Integrity => {
  refuseBadPath(store, { isOnlyRead: true, mustExist: true })
  const [from, tempFile] = [locate(store), locate(to) + tempSuffix]
  Maintenance.refuseExisting(to)
  Maintenance.refuseInUse(from)
  removeAbandoned(locate(to))
  const scratchFile = tempFile + corruptedSuffix
  let opened: Database | undefined
  try {
    // Opening the store changes it, so this opens a copy.
    Maintenance.copyFiles(from, scratchFile)
    const missing = [...fillMissingPages(scratchFile), ...fillMissingLog(scratchFile)]
    const corrupted = (opened = new Database({
      path: scratchFile,
      journal: "rollback",
      pageBytes: 4096,
      version: Version.none
    }))
    // No other process knows this copy, so it need not be listed as open.
    corrupted.presence.leave()
    const start = () => Maintenance.createWithModeOf(tempFile, from)
    const found = Maintenance.makeCopy(tempFile, start, (copy) => {
      const corruptions = [...missing, ...copyReadable(corrupted, copy)].map((text) =>
        text.replaceAll(scratchFile, from)
      )
      return { ...Maintenance.integrity(copy), corruptions }
    })
    Maintenance.replaceFile(tempFile, to)
    return found
  } finally {
    opened?.disconnect()
    Maintenance.removeDatabase(scratchFile)
  }
}

/** Where SQLite's header has the size and the number of pages (https://www.sqlite.org/fileformat.html). */
const header = { bytes: 100, pageBytesAt: 16, pagesAt: 28 }

/**
 * If the file is shorter than its header says, SQLite reads nothing of it. So this fills it up with zeros, and returns
 * a description of what was missing.
 */
const fillMissingPages = (file: string): ReadonlyArray<string> => {
  const fd = fs.openSync(file, "r+")
  try {
    const bytes = Buffer.alloc(header.bytes)
    fs.readSync(fd, bytes)
    if (!bytes.toString("latin1").startsWith("SQLite format 3")) return []
    const pageBytes = bytes.readUInt16BE(header.pageBytesAt)
    const length = (pageBytes === 1 ? 65_536 : pageBytes) * bytes.readUInt32BE(header.pagesAt)
    const { size } = fs.fstatSync(fd)
    if (size >= length) return []
    fs.ftruncateSync(fd, length)
    return [`The last ${length - size} bytes of ${file} are missing.`]
  } finally {
    fs.closeSync(fd)
  }
}

const fillMissingLog = (file: string): ReadonlyArray<string> => {
  if (!isLogMissing(file)) return []
  createBlankLog(file)
  return [`The log ${file}-wal is missing. It may have had the latest commits.`]
}

/** Returns a description of what could not be read. */
const copyReadable = (corrupted: Database, copy: Database): ReadonlyArray<string> => {
  const corruptions: Array<string> = []
  let version = Version.none
  const tryRead = <A>(work: () => A): A | undefined => {
    try {
      return work()
    } catch (error) {
      if (corruptions.length < Maintenance.maxCorruptions)
        corruptions.push(error instanceof Error ? error.message : String(error))
      return undefined
    }
  }
  const queryValue = (sql: string, ...params: Array<number | Uint8Array>) =>
    tryRead(() => corrupted.firstRow(sql, ...params))?.[0]
  const put = (writes: ReadonlyArray<CellWrite>): void => {
    for (const { cell } of writes) version = Math.max(version, cell?.version ?? 0)
    writeCells(copy, writes)
  }
  copy.beginImmediate()
  // Goes through the rows of the table, and not through its index, which may be corrupted. The index is not needed,
  // because each block contains its own keys.
  for (const rowid of readableRows(queryValue, "blocks", 0))
    put(tryRead(() => corrupted.blockInRow(rowid).entries()) ?? [])
  // The latest changes may be only in the log. But a change in these rows may also be older than the cell that the
  // blocks have, so only newer changes are applied.
  const flushedTo = tryRead(() => corrupted.flushedTo()) ?? 0
  for (const seq of readableRows(queryValue, "batches", flushedTo)) {
    const commits = tryRead(() => decodeBatch(corrupted.logRow(seq).body).commits) ?? []
    for (const { changes, version: at } of commits) {
      // The log row of a bulk load omits the new values, so `after` is missing. If the blocks have the cell of that
      // load, it is kept. If they have only an older cell, that one is deleted, because it is known to be outdated.
      const isNewer = ({ key }: KeyChange): boolean => (copy.blockAt(key).find(key)?.version ?? 0) < at
      put(changes.filter(isNewer).map(({ after, key }) => ({ key, cell: after })))
    }
  }
  version = Math.max(version, Number(queryValue("SELECT max(version) FROM batches") ?? 0))
  // Nobody can tell which commits are lost. So the copy begins a new epoch, and has no history.
  version = versionAfterLoss(version)
  const cells = new SalvagedCells(copy, version)
  corruptions.push(...rebuildDerived(cells, corruptions.length > 0))
  cells.flush()
  const seq = copy.lastSeq() + 1
  const body = new LogWriter().encode([])
  copy.appendLog({ seq, version, commits: 0, bytesBefore: 0, flushedTo: seq, body })
  copy.trimLog(seq)
  tryRead(() => nameLocation(copy.db, locationNameOf(corrupted.db)))
  copy.commit()
  return corruptions
}

/**
 * Returns the ids of a table's rows after `seq`, in order. It reads forwards up to the first corrupted page, and then
 * backwards from the end of the table up to the last corrupted page.
 */
const readableRows = (
  queryValue: (sql: string, seq: number) => unknown,
  table: "blocks" | "batches",
  seq: number
): ReadonlyArray<number> => {
  // In a corrupted page, the ids may be out of order, and lead in a circle.
  const next = (at: number) => {
    const id = queryValue(`SELECT rowid FROM ${table} WHERE rowid > ? ORDER BY rowid LIMIT 1`, at)
    return Number(id) > at ? id : undefined
  }
  const before = (at: number) => {
    const id = queryValue(`SELECT rowid FROM ${table} WHERE rowid < ? ORDER BY rowid DESC LIMIT 1`, at)
    return Number(id) < at ? id : undefined
  }
  const rows: Array<number> = []
  for (let at = next(seq); typeof at === "number"; at = next(at)) rows.push(at)
  const [last, later] = [rows.at(-1) ?? seq, [] as Array<number>]
  for (let at = before(Number.MAX_SAFE_INTEGER); typeof at === "number" && at > last; at = before(at)) later.push(at)
  return [...rows, ...later.reverse()]
}
