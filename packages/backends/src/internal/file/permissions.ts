/**
 * Gives the files beside a store the permissions of its main file, as SQLite does with its log. Otherwise users who share
 * a store could lock each other out.
 */
import * as fs from "node:fs"

/** Creates an empty file, unless there is one. SQLite would let every account read it. */
export const createPrivate = (file: string, mode = 0o600): void => {
  try {
    fs.writeFileSync(file, "", { flag: "wx", mode })
  } catch (error) {
    if (Object(error).code === "EEXIST") return
    throw error
  }
  // The umask of the process may have taken bits away.
  if (mode !== 0o600) fs.chmodSync(file, mode)
}

/** Gives a file the permissions of another one, and also its owner if an administrator runs this. */
export const copyPermissions = (file: string, original: string): void => {
  const { gid, mode, uid } = fs.statSync(original, { throwIfNoEntry: false }) ?? fs.statSync(file)
  // Whoever may read a directory must also be able to enter it.
  const executeBits = fs.statSync(file).isDirectory() ? (mode & 0o444) >> 2 : 0
  fs.chmodSync(file, (mode & 0o777) | executeBits)
  if (process.getuid?.() === 0) fs.chownSync(file, uid, gid)
}

/**
 * Like `copyPermissions`, but never throws. The file may belong to another user, whose process has set its permissions.
 */
export const tryCopyPermissions = (file: string, store: string): void => {
  try {
    copyPermissions(file, store)
  } catch {
    // Only the owner may change it.
  }
}
