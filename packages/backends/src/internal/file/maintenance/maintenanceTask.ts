/**
 * Runs one maintenance task on the thread of the caller: it checks or salvages the file of a store. The caller is
 * usually the worker thread that `Maintainer.ts` starts, so a task and its outcome are plain data.
 */
import { Database } from "../Database.ts"
import * as Maintenance from "./maintenance.ts"
import type { Journal } from "../Presence.ts"
import { refuseBadPath } from "../openFile.ts"
import { salvage } from "./salvage.ts"
import * as SqliteError from "../sqliteError.ts"

export type Task =
  | { readonly _tag: "integrity"; readonly path: string; readonly journal: Journal }
  | { readonly _tag: "salvage"; readonly path: string; readonly to: string }

/** The input of the worker thread. */
export interface Order {
  readonly task: Task
  /** File name suffix of the unfinished copy (`unfinishedCopies.ts`). */
  readonly tempSuffix: string
}

export type Outcome =
  | { readonly _tag: "Done"; readonly integrity: Maintenance.Integrity }
  | { readonly _tag: "Failed"; readonly reason: { readonly _tag: string; readonly message: string } }

/** How long the thread may wait for the file's lock, in milliseconds. */
const lockMillis = 10_000

const taskDescriptions = { integrity: "be checked", salvage: "be salvaged" }

const run = ({ tempSuffix, task }: Order): Maintenance.Integrity => {
  if (task._tag === "salvage") return salvage(task.path, task.to, tempSuffix)
  refuseBadPath(task.path, { mustExist: true })
  const database = new Database({ path: task.path, journal: task.journal, pageBytes: 4096, version: 0, lockMillis })
  try {
    return Maintenance.integrity(database)
  } finally {
    database.close()
  }
}

/** Runs a task to its end. Never throws. */
export const outcomeOf = (input: Order): Outcome => {
  try {
    return { _tag: "Done", integrity: run(input) }
  } catch (error) {
    const { reason } = SqliteError.toStoreError(input.task.path, taskDescriptions[input.task._tag], error)
    return { _tag: "Failed", reason: { ...reason, _tag: reason._tag, message: reason.message } }
  }
}
