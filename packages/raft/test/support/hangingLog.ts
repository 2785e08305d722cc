/**
 * Simulates a hanging disk under the Raft log. All threads of a node's process preload this file, and no other process
 * does. While the file `$WEFT_HANG` exists, no commit of the log returns, as if the disk never finished its sync.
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
