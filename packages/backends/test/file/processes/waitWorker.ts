/**
 * A process that only waits for a change of a store: `waitWorker.ts FILE`. Nothing else keeps it alive. It prints a
 * line before it waits, and one with the change.
 */
import { Effect } from "effect"
import { Store } from "@weft/domain/Store"
import * as Cells from "@weft/domain/testing/internal/Cells"
import * as Tx from "@weft/domain/Tx"
import * as FileBackend from "../../../src/FileBackend.ts"

if (process.argv[1] === import.meta.filename) {
  const seen = Tx.transact(
    Effect.gen(function* () {
      const value = yield* Cells.get("k")
      if (value !== undefined) return value
      yield* Effect.sync(() => process.stdout.write("waits\n"))
      return yield* Tx.retry
    })
  )
  // Polls only once an hour. So only an event can wake the process, and only its wait keeps it alive.
  const layer = Store.layer(FileBackend.layer({ path: process.argv[2]!, pollInterval: 3_600_000 }))
  process.stdout.write(`saw ${String(await Effect.runPromise(Effect.provide(seen, layer)))}\n`)
}
