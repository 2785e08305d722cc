/**
 * A process that runs jobs until it is killed: `jobWorker.ts FILE VERSION`. The older version knows no notes, so it can't
 * read jobs that have one. The parent also uses the collections.
 */
import { Effect, Schema } from "effect"
import * as DJobs from "@weft/domain/DJobs"
import * as DMap from "@weft/domain/DMap"
import * as DRef from "@weft/domain/DRef"
import * as Sessions from "@weft/domain/Sessions"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as FileBackend from "../../../src/FileBackend.ts"

const older = DJobs.make("orders", {
  value: Schema.Struct({ id: Schema.Int, note: Schema.optional(Schema.String.check(Schema.isMaxLength(0))) })
})
export const orders = DJobs.make("orders", {
  value: Schema.Struct({ id: Schema.Int, note: Schema.optional(Schema.String) })
})
/** How often the result of each job was recorded. */
export const results = DMap.make("results", { key: Schema.Int, value: Schema.Int })
/** Whether the service that the handlers call is available. */
export const isUp = DRef.make("isUp", { value: Schema.Boolean, initial: true })

const handler = ({ id }: { readonly id: number }, run: DJobs.Run) =>
  Effect.gen(function* () {
    if (!(yield* isUp.get)) return yield* Effect.fail("the service is not available")
    yield* Tx.transact(
      Effect.gen(function* () {
        const times = yield* results.getOrSet(id, () => 0)
        yield* results.set(id, times + 1)
        yield* run.complete()
      })
    )
  })

if (process.argv[1] === import.meta.filename) {
  const [, , path, version] = process.argv as [string, string, string, "older" | "newer"]
  process.on("disconnect", () => process.exit(0))
  const options = { concurrency: 16 }
  const worker = version === "older" ? older.worker(handler, options) : orders.worker(handler, options)
  await worker.pipe(
    Effect.provide(Store.layer(FileBackend.layer({ path }))),
    Effect.provideService(Sessions.Lease, "1 second"),
    Effect.runPromise
  )
}
