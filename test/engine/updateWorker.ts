/** `node updateWorker.ts URL`: for each kind of Schema on its input, makes the updates of `lostUpdateLaw`, and prints a line. */
import { createInterface } from "node:readline"
import { ManagedRuntime } from "effect"
import { Backends } from "@weft/backends"
import { makeUpdates } from "@weft/domain/test/collections/lostUpdateLaw"
import { patientStore } from "@weft/domain/test/patience"

const runtime = ManagedRuntime.make(patientStore(Backends.layer(process.argv[2]!)))
for await (const kind of createInterface(process.stdin)) {
  await runtime.runPromise(makeUpdates(kind))
  console.log("done")
}
await runtime.dispose()
