/**
 * Records in a store's SQLite file that it may have commits that were acknowledged without a sync. Such a commit
 * survives a crash of the process, because it is in the page cache. A power cut or a failed sync may lose it.
 *
 * The table `relaxed` is that record. It is synced before the first such commit, and a clean close deletes it. A
 * write-ahead log that is left over when nobody has the file open means that the last process did not close it. Nobody
 * can tell a crash from a power cut then, so these commits count as lost.
 */
import type { DatabaseSync } from "node:sqlite"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import * as Version from "@weft/domain/core/commits/Version"

/**
 * The version from which a store continues after it may have lost commits: the next epoch. After the last epoch, it
 * skips the versions of lost commits instead. The caller must then truncate the whole log, so that change streams get a
 * `Gap`.
 */
export const versionAfterLoss = (version: Version.Version): Version.Version =>
  Version.epochOf(version) === Version.maxEpoch
    ? version + Version.maxLostCommits
    : Version.nextEpoch(version, Date.now())

/** Returns `undefined` if all commits are synced. `isLost` says whether the unsynced ones count as lost. */
export const stateOf = (db: DatabaseSync): { readonly isLost: boolean } | undefined => {
  if (db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'relaxed'").get() === undefined) return undefined
  return { isLost: db.prepare("SELECT 1 FROM relaxed WHERE lost = 1").get() !== undefined }
}

/** Records that unsynced commits may follow. This must be on the disk before the first of them. */
export const allowUnsynced = (db: DatabaseSync): void => {
  if (stateOf(db) === undefined) db.exec("CREATE TABLE relaxed (lost INTEGER NOT NULL); INSERT INTO relaxed VALUES (0)")
}

/**
 * Records that earlier unsynced commits may be lost, so that the next `FileStore` begins a new epoch of version
 * numbers, which tells clients of the loss. Call it only while no other process has the file open.
 */
export const markLost = (db: DatabaseSync): void => {
  if (stateOf(db)?.isLost === false) db.exec("UPDATE relaxed SET lost = 1")
}

/** Records that all commits are synced, or that the new epoch has begun. */
export const markSynced = (db: DatabaseSync): void => db.exec("DROP TABLE IF EXISTS relaxed")

/**
 * Whether a request can be acknowledged without a sync: it is relaxed, or writes nothing. A seal, which fixes the
 * outcome of an id as rejected, needs a sync, because that outcome must last.
 */
export const needsNoSync = ({ durability, seal, writes }: CommitRequest): boolean =>
  durability === "relaxed" || (writes.length === 0 && seal !== true)
