/**
 * Replaces the file of a store by a new one in one step, for `FileMaintenance.replace`. The old one may be corrupt, or
 * missing. The caller fills a new store at `tempFile`, raises its epoch above `lostVersion`, and calls `finish`.
 * Synchronous.
 */
import * as fs from "node:fs"
import type { DatabaseSync } from "node:sqlite"
import type { Version } from "@weft/domain/core/commits/Version"
import { unavailable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import * as DirtyFlag from "../dirtyFlag.ts"
import { locate } from "../openFile.ts"
import { createPrivate, copyPermissions } from "../permissions.ts"
import { connect } from "../sqlite.ts"
import * as SqliteError from "../sqliteError.ts"
import * as UnsyncedCommits from "../unsyncedCommits.ts"
import { inUseError, refuseInUse, removeDatabase, replaceFile, syncFile } from "./maintenance.ts"
import { newTempSuffix, removeAbandoned } from "./unfinishedCopies.ts"

export class Replacement {
  /** The path of the new store until it is complete. */
  readonly tempFile: string
  /** The path of the old store, with symbolic links resolved, so that a link is not replaced by a file. */
  private readonly file: string

  /** Creates an empty file. It gets `mode` if there is no old store. Throws if a process has the old store open. */
  constructor(path: string, mode?: number) {
    this.file = locate(path)
    this.tempFile = this.file + newTempSuffix()
    refuseInUse(this.file)
    removeAbandoned(this.file)
    createPrivate(this.tempFile, fs.existsSync(this.file) ? undefined : mode)
  }

  /** Returns the version of the old store, if there is one that can be read. Throws if a process has it open. */
  lostVersion(): Version | undefined {
    const file = this.file
    if (!fs.existsSync(file)) return undefined
    refuseInUse(file)
    let db: DatabaseSync | undefined
    try {
      // An ordinary connection would create the missing log. If the replacement is then abandoned, the old store would
      // open as if nothing were lost.
      if (DirtyFlag.isLogMissing(file)) db = DirtyFlag.connectWithoutLog(file)
      else {
        db = connect(file, { timeout: 0 })
        // This merges and deletes the write-ahead log of a crashed process. If the replacement is then abandoned, the
        // old store must still begin a new epoch, so its unsynced commits are marked as lost.
        DirtyFlag.lockAndClear(db)
        UnsyncedCommits.markLost(db)
        const mode = Object.values(db.prepare("PRAGMA journal_mode = DELETE").get() ?? {})[0]
        if (mode !== "delete") throw inUseError(file)
      }
      return Number(db.prepare("SELECT version FROM batches ORDER BY seq DESC LIMIT 1").get()?.["version"] ?? 0)
    } catch (error) {
      if (StoreError.is(error) || SqliteError.isFull(error)) throw error
      if (SqliteError.isBusy(error)) throw inUseError(file)
      // The file is too corrupt to tell.
      return undefined
    } finally {
      if (db !== undefined) DirtyFlag.disconnect(db, file)
    }
  }

  /** Moves the new store, which must be closed, to the path of the old one. */
  finish(): void {
    const { tempFile } = this
    if (fs.existsSync(`${tempFile}-wal`)) {
      const message = `The new store for ${this.file} could not be written completely. Nothing was changed. Check that the disk has space.`
      throw unavailable(message)
    }
    syncFile(tempFile)
    refuseInUse(this.file)
    copyPermissions(tempFile, this.file)
    replaceFile(tempFile, this.file)
  }

  /** Removes what is left of the new store. */
  discard(): void {
    removeDatabase(this.tempFile)
    for (const end of ["-wake", "-lease", "-open", "-rollback"])
      fs.rmSync(this.tempFile + end, { recursive: true, force: true })
  }
}
