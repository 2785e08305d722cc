/** Uses every feature that works in the background, in a file or in memory, and leaves the store open. */
import { Effect, ManagedRuntime, Schema } from "effect"
import * as DMap from "@weft/domain/DMap"
import * as DQueue from "@weft/domain/DQueue"
import * as Lock from "@weft/domain/Lock"
import { Store } from "@weft/domain/Store"
import * as FileBackend from "../../../src/FileBackend.ts"

const [path] = process.argv.slice(2)
const holds = DMap.make("holds", { key: Schema.String, value: Schema.Int })
const jobs = DQueue.make("jobs", { value: Schema.String })

const program = Effect.gen(function* () {
  // Something waits for the lock, for an item and for an expiry. In the end nothing waits.
  const lock = Lock.write("/a").withLock(Effect.sleep(5))
  yield* Effect.all([lock, lock], { concurrency: 2 })
  yield* Effect.all([jobs.process(() => Effect.void), jobs.offer("a", { delay: 5 })], { concurrency: 2 })
  yield* holds.set("a", 1, { timeToLive: "1 hour" })
})

const store = path === undefined ? Store.layerMemory : Store.layer(FileBackend.layer({ path }))
await ManagedRuntime.make(store).runPromise(program)
console.log("idle")
