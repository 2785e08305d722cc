/**
 * Makes the file of a store small, in short steps between which other processes commit. Synchronous.
 *
 * After many cells were deleted, SQLite has few free pages. The log still has the deleted values, and most pages keep a
 * cell or two. So the log is trimmed and the blocks are packed first.
 */
import type { Key } from "@weft/domain/core/keys/Key"
import { afterAllKeys } from "../Block.ts"
import { packBlocks } from "../blockWrites.ts"
import type { FileStore } from "../FileStore.ts"
import { shrinkLog } from "../dirtyFlag.ts"

/** This much of the log is kept, in bytes. Then change streams that keep up with the store notice nothing. */
const keptLogBytes = 1024 * 1024

/** About how much of the file one step changes, in bytes. */
const stepBytes = 1024 * 1024

/** Each step is a transaction. If it throws SQLITE_BUSY, call it again. Call it until it returns false. */
type Step = () => boolean

/** Returns the steps that `FileMaintenance.compact` runs, in their order. */
export const compactionSteps = (store: FileStore): ReadonlyArray<Step> => {
  const { database, log } = store
  /** The log is trimmed up to this row. Otherwise busy writers could keep the trimming going forever. */
  let firstToKeep = 0
  let packedTo: Key = ""

  const flush = (): boolean => {
    store.flush()
    firstToKeep = database.write(() => {
      store.refresh()
      return Math.min(log.firstWithin(keptLogBytes), database.flushedTo())
    })
    return false
  }

  const trimLog = (): boolean =>
    database.write(() => {
      store.refresh()
      log.noticeTrim()
      const seq = Math.max(log.firstWithin(log.bytesFrom(log.first) - stepBytes), log.first.seq + 1)
      database.trimLog(Math.min(seq, firstToKeep))
      return seq < firstToKeep
    })

  const pack = (): boolean => {
    packedTo = database.write(() => packBlocks(database, packedTo, stepBytes))
    return packedTo !== afterAllKeys
  }

  const vacuumFreePages = (): boolean =>
    database.write(() => {
      database.db.exec(`PRAGMA incremental_vacuum(${Math.ceil(stepBytes / database.pageBytes)})`)
      return database.firstRow("PRAGMA freelist_count")?.[0] !== 0
    })

  /** The file shrinks only with a checkpoint. */
  const truncate = (): boolean => {
    if (database.journal === "wal") database.runSync(() => shrinkLog(database.db))
    return false
  }

  return [flush, trimLog, pack, vacuumFreePages, truncate].map((step) => () => {
    database.refuseFailed()
    // Checkpoints before each step. No other process counts the pages that compaction writes, so the write-ahead log
    // would otherwise become as large as the file.
    if (database.journal === "wal") database.checkpoint()
    return step()
  })
}
