/** A worker with one handler, which prints each start. With "die", it kills itself when it probably holds work. */
import { writeSync } from "node:fs"
import { Effect, Layer, Logger } from "effect"
import { Backends } from "@weft/backends"
import { Sessions, Store } from "@weft/domain"
import { kinds } from "./work.ts"

const [url, kind, fate] = process.argv.slice(2) as [string, string, "live" | "die"]

/** How many handlers have started in this turn of the event loop. Only prefetched work needs no response in between. */
let burst = 0
let longest = 0

const handler = (n: number, number: number) =>
  Effect.sync(() => {
    if (burst++ === 0) setImmediate(() => (burst = 0))
    writeSync(3, `${JSON.stringify({ n, number, isPrefetched: burst > 1 })}\n`)
    if (fate === "die" && longest > 4 && burst === 2) process.kill(process.pid, "SIGKILL")
    longest = Math.max(longest, burst)
  })

const lease = Layer.succeed(Sessions.Lease, fate === "die" ? "2 seconds" : "10 seconds")
const layer = Layer.provideMerge(Store.layer(Backends.layer(url)), Layer.merge(lease, Logger.layer([])))
await Effect.runPromise(Effect.provide(kinds[kind]!.worker(handler) as Effect.Effect<unknown, unknown>, layer))
