/**
 * Runs a full garbage collection. `queryObjects` does so, too, but its snapshot of the heap takes seconds in a shared
 * worker.
 */
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"

setFlagsFromString("--expose-gc")

export const collectGarbage: () => void = runInNewContext("gc")
