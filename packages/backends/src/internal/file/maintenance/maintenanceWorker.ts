/**
 * The worker thread that checks or salvages the file of a store. `Maintainer.ts` starts it. It runs one task,
 * then ends.
 */
import { parentPort, workerData } from "node:worker_threads"
import { outcomeOf } from "./maintenanceTask.ts"

parentPort!.postMessage(outcomeOf(workerData))
