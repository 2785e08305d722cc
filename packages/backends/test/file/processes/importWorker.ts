/**
 * A process that imports rows in a job until it is killed: `importWorker.ts FILE LIMIT`. At the row `LIMIT` it waits, so
 * that the import never outruns the kills. The parent also uses the collections.
 */
import { Effect, Option, Schema } from "effect"
import * as DJobs from "@weft/domain/DJobs"
import * as DList from "@weft/domain/DList"
import * as Sessions from "@weft/domain/Sessions"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as FileBackend from "../../../src/FileBackend.ts"

export const imports = DJobs.make("imports", {
  value: Schema.Struct({ count: Schema.Int, rowsPerStep: Schema.Int }),
  checkpoint: Schema.Struct({ next: Schema.Int }),
  result: Schema.Int
})
/** A list, in which a row that is stored twice shows. */
export const rows = DList.make("rows", { value: Schema.Int })

if (process.argv[1] === import.meta.filename) {
  const [, , path, limit] = process.argv as [string, string, string, string]
  process.on("disconnect", () => process.exit(0))
  const worker = imports.worker(
    Effect.fnUntraced(function* ({ count, rowsPerStep }, run) {
      // The handler trusts its own cursor after the first read, so a checkpoint that lags would store rows twice.
      let { next } = Option.getOrElse(yield* run.checkpoint, () => ({ next: 0 }))
      for (; next < count; next += rowsPerStep) {
        if (next >= Number(limit)) return yield* Effect.never
        const step = Array.from({ length: rowsPerStep }, (_, i) => next + i)
        yield* Tx.transact(Effect.andThen(rows.appendAll(step), run.saveCheckpoint({ next: next + rowsPerStep })))
      }
      return run.attempts
    })
  )
  await worker.pipe(
    Effect.provide(Store.layer(FileBackend.layer({ path }))),
    Effect.provideService(Sessions.Lease, "1 second"),
    Effect.runPromise
  )
}
