/**
 * Loaded by all threads of a node's process, and by no other. While the file `$WEFT_HANG` exists, no commit of the log
 * returns, as if the disk did not answer its sync.
 */
import { existsSync } from "node:fs"
import { DatabaseSync } from "node:sqlite"

const file = process.env["WEFT_HANG"] ?? ""
const { prototype } = DatabaseSync
const { exec } = prototype
const sleeper = new Int32Array(new SharedArrayBuffer(4))

prototype.exec = function (sql) {
  while (sql === "COMMIT" && existsSync(file)) Atomics.wait(sleeper, 0, 0, 10)
  return exec.call(this, sql)
}
