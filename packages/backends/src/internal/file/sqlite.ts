/** Opens SQLite databases. `node:sqlite` is loaded at the first use, so that other stores work in a runtime without it. */
import type * as Sqlite from "node:sqlite"
import { invalidInput } from "@weft/domain/internal/errors"

/** Opens a database. Throws a `StoreError` if the runtime has no `node:sqlite` with the calls that Weft needs. */
export const connect = (file: string, options: Sqlite.DatabaseSyncOptions): Sqlite.DatabaseSync => {
  const sqlite = process.getBuiltinModule("node:sqlite") as typeof Sqlite | undefined
  if (sqlite !== undefined && "setReturnArrays" in sqlite.StatementSync.prototype) {
    const database = new sqlite.DatabaseSync(file, options)
    // On macOS, a plain sync leaves the data in the disk's cache, where a power cut loses it. Other systems ignore this.
    database.exec("PRAGMA fullfsync = ON")
    return database
  }
  throw invalidInput(
    `The file store needs Node 26 or later. This is Node ${process.versions.node}. Nothing was opened. Use a newer Node.`
  )
}

/** The first patch with the fix, for the minor versions of SQLite 3 before 52 that got one. */
const firstFixedPatch: Readonly<Record<number, number>> = { 44: 6, 50: 7, 51: 3 }

/**
 * Throws a `StoreError` if SQLite has the WAL-reset bug (https://www.sqlite.org/wal.html#walresetbug): a checkpoint
 * beside the commit of another connection can corrupt the file. Node's version does not tell, because a distribution's
 * Node may link another SQLite.
 */
export const refuseWalResetBug = (file: string): void => {
  const database = connect(":memory:", {})
  const version = String(database.prepare("SELECT sqlite_version() AS version").get()!["version"])
  database.close()
  const [major = 0, minor = 0, patch = 0] = version.split(".").map(Number)
  if (major > 3 || minor > 51 || patch >= (firstFixedPatch[minor] ?? Infinity)) return
  throw invalidInput(
    `This Node has SQLite ${version}, whose WAL-reset bug can corrupt a file that several processes use. The store in ${file} was not opened. ` +
      `Use a Node with SQLite 3.51.3 or later, such as an official build of Node 26. Or stop all its processes, and give each the setting journal=rollback, which is slower. Both keep the data.`
  )
}
