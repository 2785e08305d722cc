/** `node updateWorker.ts URL`: for each kind of Schema on its input, makes the updates of `lostUpdateLaw`, and prints a line. */
import { createInterface } from "node:readline"
import { ManagedRuntime } from "effect"
import { Backends } from "@weft/backends"
import { makeUpdates } from "@weft/domain/test/collections/lostUpdateLaw"
import { longLeaseStore } from "@weft/domain/test/timeouts"

const runtime = ManagedRuntime.make(longLeaseStore(Backends.layer(process.argv[2]!)))
for await (const kind of createInterface(process.stdin)) {
  await runtime.runPromise(makeUpdates(kind))
  console.log("done")
}
await runtime.dispose()
