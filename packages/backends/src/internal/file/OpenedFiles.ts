/**
 * Notices if another process removes or replaces the files of an open store: the main file, or the write-ahead log. For
 * example, SQLite in another process can delete the log if this process has lost its POSIX file locks (`Presence.ts`).
 *
 * The store calls `areInPlace` before each commit, so it must be cheap. It calls `stat` for the directory, and for the
 * files only if the directory has changed. A `stat` of the log before each commit would make the sync a third slower:
 * since Linux 6.13, the next write to the log then changes its timestamp, and the sync must store that, too.
 */
import * as fs from "node:fs"
import * as path from "node:path"

/** Two changes of a directory within this time may get the same timestamp. In milliseconds. */
const timestampGranularityMillis = 1000

const inodeOf = (file: string): number | undefined => fs.statSync(file, { throwIfNoEntry: false })?.ino

export class OpenedFiles {
  private readonly directory: string
  private readonly inodes: ReadonlyArray<readonly [file: string, inode: number | undefined]>
  /** Inode and change time of the directory when all files were last seen in place. */
  private seenInode = 0
  private seenMillis = 0

  /** The files must exist and be in one directory. */
  constructor(files: readonly [main: string, ...others: Array<string>]) {
    this.directory = path.dirname(files[0])
    this.inodes = files.map((file) => [file, inodeOf(file)])
  }

  /** Whether all files are still in place. Costs one `stat` while nothing in the directory was created or removed. */
  areInPlace(): boolean {
    const directory = fs.statSync(this.directory, { throwIfNoEntry: false })
    if (directory === undefined) return false
    const { ctimeMs, ino } = directory
    if (ino === this.seenInode && ctimeMs === this.seenMillis) return true
    const areThere = this.inodes.every(([file, inode]) => inodeOf(file) === inode)
    // Another change so soon might not show in the timestamp.
    if (areThere && Date.now() - ctimeMs > timestampGranularityMillis) {
      this.seenInode = ino
      this.seenMillis = ctimeMs
    }
    return areThere
  }
}
