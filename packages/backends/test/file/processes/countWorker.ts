/** `node countWorker.ts URL` adds 1 to a counter, and prints the sum or the error. It never closes its store. */
import { ManagedRuntime } from "effect"
import { DCounter, Store } from "@weft/domain"
import * as Backends from "../../../src/Backends.ts"

const runtime = ManagedRuntime.make(Store.layer(Backends.layer(process.argv[2]!)))
console.log(await runtime.runPromise(DCounter.make("runs").addAndGet(1)).then(String, String))
