/**
 * Checks or salvages a file store in a worker thread, so that this does not block the event loop.
 * `FileMaintenance.integrity` and `FileMaintenance.salvage` call it. `maintenanceTask.ts` does the work.
 */
import { Worker } from "node:worker_threads"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { storeError } from "@weft/domain/internal/errors"
import * as StoreError from "@weft/domain/StoreError"
import { locate } from "../openFile.ts"
import { type Integrity, removeDatabase } from "./maintenance.ts"
import { type Order, type Outcome, outcomeOf, type Task } from "./maintenanceTask.ts"
import { workerCode } from "./maintenanceWorkerCode.ts"
import { leaveThread } from "../Presence.ts"
import { corruptedSuffix, newTempSuffix } from "./unfinishedCopies.ts"

/**
 * Runs a task in its own thread. Interruption ends the thread. Only if the process dies may an unfinished copy be left.
 * The next copy to the same file removes it. With `isShort`, it runs in this thread.
 */
export const runTask = (task: Task, isShort = false): Effect.Effect<Integrity, StoreError.StoreError> =>
  Effect.callback<Integrity, StoreError.StoreError>((resume) => {
    const input: Order = { task, tempSuffix: newTempSuffix() }
    const finish = (outcome: Outcome) =>
      resume(outcome._tag === "Done" ? Effect.succeed(outcome.integrity) : Effect.fail(rebuildError(outcome.reason)))
    // A bundle may lack the code of the thread.
    if (isShort || workerCode === undefined) return finish(outcomeOf(input))
    const options = { eval: typeof workerCode === "string", workerData: input, name: `weft-file-${task._tag}` }
    const worker = new Worker(workerCode, options)
    const { threadId } = worker
    worker.once("message", finish)
    worker.once("error", (error: Error) =>
      resume(Effect.fail(rebuildError({ _tag: "Unavailable", message: error.message })))
    )
    return Effect.promise(async () => {
      await worker.terminate()
      cleanUp(input, threadId)
    })
  })

/** Cleans up after a terminated thread, which could not do so itself. */
const cleanUp = ({ tempSuffix, task }: Order, threadId: number): void => {
  try {
    leaveThread(locate(task.path), threadId)
    if (task._tag === "integrity") return
    const tempFile = locate(task.to) + tempSuffix
    removeDatabase(tempFile)
    removeDatabase(tempFile + corruptedSuffix)
  } catch {
    // The path is not that of a store, so the thread has opened nothing.
  }
}

const decodeReason = Schema.decodeUnknownExit(StoreError.Reason)

/** Messages between threads lose their classes, so the reason is built again. */
const rebuildError = (reason: { readonly _tag: string; readonly message: string }): StoreError.StoreError => {
  const exit = decodeReason(reason)
  return storeError(exit._tag === "Success" ? exit.value : new StoreError.Unavailable({ message: reason.message }))
}
