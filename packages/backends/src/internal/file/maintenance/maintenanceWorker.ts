/**
 * The worker thread that checks or salvages the file of a store. `Maintainer.ts` starts it. It runs one task,
 * then ends.
 */
import { parentPort, workerData } from "node:worker_threads"
import { Database } from "../Database.ts"
import * as Maintenance from "./maintenance.ts"
import type { Order, Outcome } from "./Maintainer.ts"
import { refuseBadPath } from "../openFile.ts"
import { salvage } from "./salvage.ts"
import * as SqliteError from "../sqliteError.ts"

/** How long the thread may wait for the file's lock, in milliseconds. */
const lockMillis = 10_000

const taskDescriptions = { integrity: "be checked", salvage: "be salvaged" }

const run = ({ partEnd, task }: Order): Maintenance.Integrity => {
  if (task._tag === "salvage") return salvage(task.path, task.to, partEnd)
  refuseBadPath(task.path, { mustExist: true })
  const database = new Database({ path: task.path, journal: task.journal, pageBytes: 4096, version: 0, lockMillis })
  try {
    return Maintenance.integrity(database)
  } finally {
    database.close()
  }
}

const order = workerData as Order
const { task } = order
let outcome: Outcome
try {
  outcome = { _tag: "Done", integrity: run(order) }
} catch (error) {
  const { reason } = SqliteError.toStoreError(task.path, taskDescriptions[task._tag], error)
  outcome = { _tag: "Failed", reason: { ...reason, _tag: reason._tag, message: reason.message } }
}
parentPort!.postMessage(outcome)
