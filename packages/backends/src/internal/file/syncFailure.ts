/**
 * Reports a failed sync to all processes that have a store's file open. The kernel returns the error only to the
 * process that has called fsync, but may drop the unsynced pages from the page cache that all share. So no process may
 * rely on that data or run a checkpoint.
 *
 * The process that notices the failure sets a byte in the file `-wake` beside the store, and all of them stop. The next
 * process that has the store to itself clears the byte. The byte is not synced, because only running processes need it.
 */
import * as fs from "node:fs"
import { tryCopyPermissions } from "./permissions.ts"

/** Position of the byte in `-wake`: after the byte that signals commits, four bytes before the writer queue. */
export const failureOffset = 4

const writeFlag = (path: string, flag: number): void => {
  const fd = fs.openSync(`${path}-wake`, fs.constants.O_RDWR | fs.constants.O_CREAT, 0o600)
  tryCopyPermissions(`${path}-wake`, path)
  try {
    fs.writeSync(fd, Uint8Array.of(flag), 0, 1, failureOffset)
  } finally {
    fs.closeSync(fd)
  }
}

/** Reports a failed sync to all processes that have the file open. */
export const report = (path: string): void => {
  try {
    writeFlag(path, 1)
  } catch {
    // The other processes then notice the failure at their own next sync, because the kernel reports it once to each
    // open descriptor.
  }
}

/** Whether a failed sync was reported and not cleared since. Opens the file and reads one byte. */
export const isReported = (path: string): boolean => {
  const flag = Buffer.alloc(1)
  let fd: number | undefined
  try {
    fd = fs.openSync(`${path}-wake`, "r")
    return fs.readSync(fd, flag, 0, 1, failureOffset) === 1 && flag[0] === 1
  } catch {
    return false
  } finally {
    if (fd !== undefined) fs.closeSync(fd)
  }
}

/** Clears the report. Call it when the log is recovered and no other process has the file open. */
export const clear = (path: string): void => {
  if (isReported(path)) writeFlag(path, 0)
}
