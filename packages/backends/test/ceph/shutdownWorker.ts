/**
 * A program that `shutdown.ceph.test.ts` ends in an outage. Its arguments are a store's URL and a mode. It prints a line
 * when it is ready, and then waits for one. After that, it prints "begun", and opens its store or commits to it.
 */
import { once } from "node:events"
import { setTimeout as sleep } from "node:timers/promises"
import { isMainThread, parentPort, Worker } from "node:worker_threads"
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import { Effect, Fiber } from "effect"
import * as Backends from "@weft/backends/Backends"
import { DCounter, Store } from "@weft/domain"

const [url, mode] = process.argv.slice(2) as [string, "open" | "commit" | "thread"]
const visits = DCounter.make("visits")

const outage = Effect.promise(() => {
  console.log("ready")
  return once(process.stdin, "data")
})

const begin = <A, E, R>(work: Effect.Effect<A, E, R>) =>
  Effect.gen(function* () {
    yield* outage
    const fiber = yield* Effect.forkChild(work)
    // Gives the call the time to reach librados.
    yield* Effect.sleep(200)
    console.log("begun")
    return fiber
  })

const inStore = Effect.provide(Store.layer(Backends.layer(url), { commitGracePeriod: "500 millis" }))
const commit = Effect.andThen(visits.add(1), begin(visits.add(1)))

if (mode === "open") NodeRuntime.runMain(Effect.flatMap(begin(inStore(Effect.never)), Fiber.join))
else if (mode === "commit") NodeRuntime.runMain(inStore(Effect.flatMap(commit, Fiber.join)))
else if (isMainThread) {
  const worker = new Worker(new URL(import.meta.url), { argv: [url, mode], stdin: true })
  process.stdin.pipe(worker.stdin!)
  await once(worker, "message")
  await worker.terminate()
  // Outlives each call that the thread may have left in flight.
  await sleep(3000)
} else {
  await Effect.runPromise(inStore(Effect.flatMap(commit, Fiber.interrupt)))
  parentPort!.postMessage("closed")
}
