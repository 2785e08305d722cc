/**
 * Opens SQLite databases. `node:sqlite` is loaded at the first use, because Node 20 does not have it: importing this
 * package works there, and only opening a file store fails.
 */
import type * as Sqlite from "node:sqlite"
import { invalidInput } from "@weft/domain/internal/errors"

/**
 * Opens a database. Throws a `StoreError` if this Node has no `node:sqlite`, or one without the calls that Weft needs.
 */
export const connect = (file: string, options: Sqlite.DatabaseSyncOptions): Sqlite.DatabaseSync => {
  const sqlite = process.getBuiltinModule("node:sqlite") as typeof Sqlite | undefined
  if (sqlite !== undefined && "setReturnArrays" in sqlite.StatementSync.prototype) {
    const database = new sqlite.DatabaseSync(file, options)
    // On macOS, a plain sync leaves the data in the disk's cache, where a power cut loses it. Other systems ignore this.
    database.exec("PRAGMA fullfsync = ON")
    return database
  }
  throw invalidInput(
    `The file store needs Node 22.19 or later, but not Node 23. This is Node ${process.versions.node}. The store in ${file} was not opened. Use a newer Node.`
  )
}
