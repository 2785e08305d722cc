/**
 * Replaces the file of a store by a new one in one step, for `FileBackend.replace`. The old one may be corrupt, or
 * missing. The caller fills a new store at `part`, raises its epoch above `lostVersion`, and calls `finish`.
 * Synchronous.
 */
import * as fs from "node:fs"
import type { DatabaseSync } from "node:sqlite"
import type { Version } from "@weft/domain/core/commits/Version"
import { unavailable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import * as LogMark from "../logMark.ts"
import { locate } from "../openFile.ts"
import { createPrivate, likeOriginal } from "../permissions.ts"
import { connect } from "../sqlite.ts"
import * as SqliteError from "../sqliteError.ts"
import * as UnsyncedCommits from "../unsyncedCommits.ts"
import { inUse, refuseInUse, removeDatabase, replaceFile, syncFile } from "./maintenance.ts"
import { newPartEnd, removeAbandoned } from "./unfinishedCopies.ts"

export class Replacement {
  /** The path of the new store until it is complete. */
  readonly part: string
  /** The path of the old store. A link to it stays a link. */
  private readonly file: string

  /** Creates an empty file. It gets `mode` if there is no old store. Throws if a process has the old store open. */
  constructor(path: string, mode?: number) {
    this.file = locate(path)
    this.part = this.file + newPartEnd()
    refuseInUse(this.file)
    removeAbandoned(this.file)
    createPrivate(this.part, fs.existsSync(this.file) ? undefined : mode)
  }

  /** Returns the version of the old store, if there is one that can be read. Throws if a process has it open. */
  lostVersion(): Version | undefined {
    const file = this.file
    if (!fs.existsSync(file)) return undefined
    refuseInUse(file)
    let db: DatabaseSync | undefined
    try {
      // If the store is not replaced after all, a file without its log must still be refused.
      if (LogMark.isLogMissing(file)) db = LogMark.connectWithoutLog(file)
      else {
        db = connect(file, { timeout: 0 })
        // This ends the log of a process that has died. If the store is not replaced after all, it must still begin an epoch.
        LogMark.lockAndUnmark(db)
        UnsyncedCommits.markLost(db)
        const mode = Object.values(db.prepare("PRAGMA journal_mode = DELETE").get() ?? {})[0]
        if (mode !== "delete") throw inUse(file)
      }
      return Number(db.prepare("SELECT version FROM batches ORDER BY seq DESC LIMIT 1").get()?.["version"] ?? 0)
    } catch (error) {
      if (StoreError.is(error) || SqliteError.isFull(error)) throw error
      if (SqliteError.isBusy(error)) throw inUse(file)
      // The file is too corrupt to tell.
      return undefined
    } finally {
      if (db !== undefined) LogMark.disconnect(db, file)
    }
  }

  /** Moves the new store, which must be closed, to the path of the old one. */
  finish(): void {
    const { part } = this
    if (fs.existsSync(`${part}-wal`)) {
      const message = `The new store for ${this.file} could not be written completely. Nothing was changed. Check that the disk has space.`
      throw unavailable(message)
    }
    syncFile(part)
    refuseInUse(this.file)
    likeOriginal(part, this.file)
    replaceFile(part, this.file)
  }

  /** Removes what is left of the new store. */
  discard(): void {
    removeDatabase(this.part)
    for (const end of ["-wake", "-lease", "-open", "-rollback"])
      fs.rmSync(this.part + end, { recursive: true, force: true })
  }
}
