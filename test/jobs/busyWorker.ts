/**
 * A worker that gets stuck in its first job, and notifies its parent just before: `busyWorker.ts URL`. With the address
 * of a server, it is a client without a store.
 */
import { Effect, Schema } from "effect"
import { Backends } from "@weft/backends"
import { DJobs, Sessions, Store } from "@weft/domain"
import { generousMillis } from "@weft/domain/test/timeouts"

export const leaseMillis = 3_000
export const collections = { pdfs: DJobs.make("pdfs", { value: Schema.Int, keepCompleted: "1 day" }) }

/** Blocks the event loop without using the CPU. */
const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, generousMillis)
const getStuck = () => Effect.callback<void>(() => void process.send!("started", block))

const run = (worker: Effect.Effect<never, unknown>) =>
  Effect.runPromise(Effect.provideService(worker, Sessions.Lease, leaseMillis))

if (process.argv[1] === import.meta.filename) {
  process.on("disconnect", () => process.exit(0))
  const address = process.argv[2]!
  if (address.startsWith("weft:")) {
    const [Client, Collections] = await Promise.all([import("@weft/server/Client"), import("@weft/server/Collections")])
    await run(Effect.provide(Collections.remote(collections).pdfs.worker(getStuck), Client.layer(collections, address)))
  } else await run(Effect.provide(collections.pdfs.worker(getStuck), Store.layer(Backends.layer(address))))
}
