/**
 * Saves what can still be read of a corrupted store, for those who have no backup. Copies each cell and each change of
 * the log whose checksum is right to a new file. Synchronous.
 */
import type { Entry } from "@weft/domain/core/commits/Commit"
import * as Version from "@weft/domain/core/commits/Version"
import { Database } from "../Database.ts"
import { decodeBatch, LogWriter } from "../../shared/logCodec.ts"
import * as Maintenance from "./maintenance.ts"
import { locate, refuseBadPath } from "../openFile.ts"
import { corruptedEnd, removeAbandoned } from "./unfinishedCopies.ts"
import { versionAfterLoss } from "../unsyncedCommits.ts"

/**
 * Copies a corrupted store to a new file. `corruptions` says what was not copied. Fails if a process has the store
 * open. `partEnd` ends the name of the unfinished copy.
 */
export const salvage = (store: string, to: string, partEnd: string): Maintenance.Integrity => {
  refuseBadPath(store, { isOnlyRead: true, mustExist: true })
  const [from, part] = [locate(store), locate(to) + partEnd]
  Maintenance.refuseExisting(to)
  Maintenance.refuseInUse(from)
  removeAbandoned(locate(to))
  const old = part + corruptedEnd
  try {
    // Opening the store changes it, so this opens a copy.
    Maintenance.copyFiles(from, old)
    const corrupted = new Database({ path: old, journal: "rollback", pageBytes: 4096, version: Version.none })
    corrupted.presence.leave()
    const start = () => Maintenance.createLike(part, from)
    const found = Maintenance.makeCopy(part, start, (copy) => {
      const corruptions = copyReadable(corrupted, copy).map((corruption) => corruption.replaceAll(old, from))
      corrupted.db.close()
      return { ...Maintenance.integrity(copy), corruptions }
    })
    Maintenance.replaceFile(part, to)
    return found
  } finally {
    Maintenance.removeDatabase(old)
  }
}

/** Returns a description of what could not be read. */
const copyReadable = (corrupted: Database, copy: Database): ReadonlyArray<string> => {
  const corruptions: Array<string> = []
  let version = Version.none
  const read = <A>(work: () => A): A | undefined => {
    try {
      return work()
    } catch (error) {
      if (corruptions.length < Maintenance.maxCorruptions)
        corruptions.push(error instanceof Error ? error.message : String(error))
      return undefined
    }
  }
  const first = (sql: string, ...params: Array<number | Uint8Array>) =>
    read(() => corrupted.firstRow(sql, ...params))?.[0]
  const put = (entry: Entry): void => {
    version = Math.max(version, entry.cell.version)
    copy.flush([entry])
  }
  const copyCell = (bytes: Uint8Array): void => {
    const key = Buffer.from(bytes).toString("latin1")
    const cell = read(() => corrupted.cell(key))
    if (cell !== undefined) put({ key, cell })
  }
  copy.beginImmediate()
  let last: Uint8Array = Buffer.alloc(0)
  const next = () => first("SELECT key FROM cells WHERE key > ? ORDER BY key LIMIT 1", last)
  for (let key = next(); key instanceof Uint8Array; key = next()) {
    last = key
    copyCell(key)
  }
  // A corrupted page has ended this early. So go on from the other end.
  const before = (key: Uint8Array) => first("SELECT key FROM cells WHERE key < ? ORDER BY key DESC LIMIT 1", key)
  for (let key = first("SELECT max(key) FROM cells"); key instanceof Uint8Array; key = before(key)) {
    if (Buffer.compare(key, last) <= 0) break
    copyCell(key)
  }
  // Later changes are only in the log. Without `flushedTo`, some of its changes are older than the cells.
  const flushedTo = read(() => corrupted.flushedTo()) ?? 0
  for (const seq of readableRows(first, flushedTo)) {
    const commits = read(() => decodeBatch(corrupted.logAfter(seq - 1, 1)[0]!.body).commits) ?? []
    for (const { changes, version: at } of commits) {
      for (const { after, key } of changes) {
        if ((copy.cell(key)?.version ?? 0) > at) continue
        if (after === undefined) copy.deleteCell(key)
        else put({ key, cell: after })
      }
    }
  }
  version = Math.max(version, Number(first("SELECT max(version) FROM batches") ?? 0))
  // Nobody can tell which commits are lost. So the copy begins a new epoch, and has no history.
  const seq = copy.lastSeq() + 1
  copy.appendLog({ seq, version: versionAfterLoss(version), flushedTo: seq, body: new LogWriter().encode([]) })
  copy.trimLog(seq)
  copy.commit()
  return corruptions
}

/** The log rows after `seq` from both ends to the first corrupted page, in order. */
const readableRows = (first: (sql: string, seq: number) => unknown, seq: number): ReadonlyArray<number> => {
  const next = (at: number) => first("SELECT min(seq) FROM batches WHERE seq > ?", at)
  const before = (at: number) => first("SELECT max(seq) FROM batches WHERE seq < ?", at)
  const rows: Array<number> = []
  for (let at = next(seq); typeof at === "number"; at = next(at)) rows.push(at)
  const [last, later] = [rows.at(-1) ?? seq, [] as Array<number>]
  for (let at = before(Number.MAX_SAFE_INTEGER); typeof at === "number" && at > last; at = before(at)) later.push(at)
  return [...rows, ...later.reverse()]
}
