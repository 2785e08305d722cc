/**
 * Real processes lose no update, whatever the Schema. `storeSuites` runs the same check (`lostUpdateLaw`) on every
 * store with a server.
 */
import { spawn } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { Effect } from "effect"
import { Backends } from "@weft/backends"
import { checkUpdates, kindNames } from "@weft/domain/test/collections/lostUpdateLaw"
import { longLeaseStore } from "@weft/domain/test/timeouts"

/** Starts a worker process. Returns a function that makes it run its updates for one kind of Schema. */
const startWorker = Effect.fnUntraced(function* (url: string) {
  const child = spawn(process.execPath, [join(import.meta.dirname, "updateWorker.ts"), url], {
    stdio: ["pipe", "pipe", "inherit"]
  })
  const closed = once(child, "close")
  yield* Effect.addFinalizer(() => {
    child.kill()
    return Effect.promise(() => closed)
  })
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  return async (kind: string) => {
    child.stdin.write(`${kind}\n`)
    for (let line = await lines.next(); line.value !== "done"; line = await lines.next())
      if (line.done === true) throw new Error(`A process has ended during its updates of ${kind}`)
  }
})

export const check = (url: string) =>
  Effect.gen(function* () {
    const workers = yield* Effect.replicateEffect(startWorker(url), 3)
    for (const kind of kindNames) {
      yield* Effect.promise(() => Promise.all(workers.map((update) => update(kind))))
      yield* checkUpdates(kind, workers.length)
    }
  }).pipe(Effect.provide(longLeaseStore(Backends.layer(url))))
