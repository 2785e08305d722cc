/** A process of `many-consumers` that takes from a queue: `consumersChild.ts FILE FIBERS SECONDS`. */
import * as Schema from "effect/Schema"
import * as DQueue from "@weft/domain/DQueue"
import { onFile } from "../support/disk.ts"
import { measureTogether } from "../support/processes.ts"

export const queue = DQueue.make("shared", { value: Schema.Int })

if (process.argv[1] === import.meta.filename) {
  const [, , file, fibers, seconds] = process.argv as [string, string, string, string, string]
  await onFile(file, measureTogether(queue.take, { fibers: Number(fibers), seconds: Number(seconds) }))
  process.disconnect!()
}
