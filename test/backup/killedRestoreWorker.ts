/**
 * Restores a backup, and dies when it has written a part: `node killedRestoreWorker.ts STORE FILE`. A signal from another
 * process could come too late.
 */
import { readFileSync } from "node:fs"
import { Effect, Stream } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Backup, Store } from "@weft/domain"

const [store, file] = process.argv.slice(2) as [string, string]
const backup = readFileSync(file)

const onProgress = ({ bytes, phase }: Backup.Progress) =>
  Effect.sync(() => {
    if (phase === "write" && bytes > backup.length / 4) process.kill(process.pid, "SIGKILL")
  })

await Backup.restore(Stream.make(backup), { replace: true, onProgress }).pipe(
  Effect.provide(Store.layer(Backends.layer(store))),
  Effect.runPromise
)
