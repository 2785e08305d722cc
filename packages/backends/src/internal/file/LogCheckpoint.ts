/**
 * Runs the checkpoints of a file store for `Database.ts`. A checkpoint copies SQLite's write-ahead log into the file,
 * as far as readers allow, so that its space can be reused. SQLite would do this within a commit and hide a failed
 * sync. Here a checkpoint runs between commits, and a failed sync throws.
 *
 * SQLite resets the write-ahead log only at a moment without readers. If the reads of several processes always overlap,
 * that moment never comes, and the log would fill the disk. So a checkpoint of a long log waits for the readers.
 */
import type { DatabaseSync } from "node:sqlite"
import { shrinkLog } from "./dirtyFlag.ts"

/** A log is long with this many times the pages that trigger a checkpoint. */
const longLogFactor = 16

/** Longest wait for readers, in milliseconds. It blocks the event loop. */
const maxReaderWaitMillis = 100

export class LogCheckpoint {
  private readonly db: DatabaseSync
  private readonly longLogPages: number
  /** From this many pages on, the next checkpoint waits for readers. */
  private waitThresholdPages: number

  constructor(db: DatabaseSync, walPages: number) {
    this.db = db
    this.longLogPages = this.waitThresholdPages = longLogFactor * walPages
  }

  run(): void {
    const pages = Number(this.db.prepare("PRAGMA main.wal_checkpoint(PASSIVE)").get()?.["log"])
    if (pages < this.waitThresholdPages) return
    this.db.exec(`PRAGMA busy_timeout = ${maxReaderWaitMillis}`)
    try {
      // One read may last for minutes, such as that of a backup. If the wait has failed, the next one therefore comes
      // only when the log has doubled.
      this.waitThresholdPages = shrinkLog(this.db) ? this.longLogPages : 2 * pages
    } finally {
      this.db.exec("PRAGMA busy_timeout = 0")
    }
  }
}
