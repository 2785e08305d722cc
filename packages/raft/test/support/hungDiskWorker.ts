/**
 * A process that closes its log while the disk hangs: `node --import hangingLog.ts hungDiskWorker.ts LOG`. Prints what it
 * logs. After the close has timed out, the disk continues, because a process can't exit while one of its threads is
 * blocked.
 */
import * as fs from "node:fs"
import { Effect } from "effect"
import { LogStorageFactory } from "../../src/LogStorage.ts"
import { layer } from "../../src/SqliteLogStorage.ts"
import { entry, persistWork } from "../../testing/logStorage/support.ts"

const hangFile = process.env["WEFT_HANG"]!

const program = Effect.gen(function* () {
  const log = yield* (yield* LogStorageFactory).open
  fs.writeFileSync(hangFile, "")
  log.persist([persistWork({ entries: [entry(1)] })], () => console.log("answered"))
})

await program.pipe(
  Effect.scoped,
  Effect.provide(layer({ path: process.argv[2]!, closeTimeout: 50 })),
  Effect.runPromise
)
console.log("given up")
fs.rmSync(hangFile)
