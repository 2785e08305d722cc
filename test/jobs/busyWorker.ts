/**
 * A process whose handlers compute, until it is killed: `busyWorker.ts ADDRESS [LEASE_MILLIS]`. It tells its parent of each
 * run. With the address of a server, it is a client without a store.
 */
import { writeSync } from "node:fs"
import { Worker } from "node:worker_threads"
import * as NodeWorker from "@effect/platform-node/NodeWorker"
import { Effect, Schema } from "effect"
import { Backends } from "@weft/backends"
import { DJobs, JobThreads, Sessions, Store } from "@weft/domain"
import type { Remote } from "@weft/server/Collections"
import { compute, orders } from "./thread.ts"

const Work = Schema.Struct({ waitMillis: Schema.Number, millis: Schema.Number, usesCpu: Schema.Boolean })
export const collections = { orders, pdfs: DJobs.make("pdfs", { value: Work, keepCompleted: "1 day" }) }

const report = ({ id }: DJobs.JobRef) => Effect.sync(() => writeSync(1, `started ${id}\n`))

const render = ({ millis, usesCpu, waitMillis }: typeof Work.Type, run: DJobs.JobRef) =>
  Effect.all([report(run), waitMillis > 0 ? Effect.sleep(waitMillis) : Effect.void, compute(millis, usesCpu)])

type Queues<R> = {
  readonly [K in keyof typeof collections]: {
    readonly worker: (
      handler: (value: any, run: JobThreads.ThreadRun<R, any>) => Effect.Effect<any, unknown, R>,
      options: DJobs.WorkerOptions
    ) => Effect.Effect<never, unknown, R>
  }
}

const work = <R>(queues: Queues<R>) =>
  Effect.gen(function* () {
    const threads = NodeWorker.layer(() => new Worker(new URL("thread.ts", import.meta.url)))
    const inThread = yield* Effect.provide(JobThreads.handler(orders), threads)
    const long = queues.orders.worker((order, run) => Effect.andThen(report(run), inThread(order, run)), {
      concurrency: 5
    })
    yield* Effect.all([long, queues.pdfs.worker(render, { concurrency: 16 })], { concurrency: 2 })
  }).pipe(
    Effect.scoped,
    Effect.provideService(Sessions.Lease, process.argv[3] === undefined ? undefined : Number(process.argv[3]))
  )

if (process.argv[1] === import.meta.filename) {
  process.on("disconnect", () => process.exit(0))
  const address = process.argv[2]!
  if (address.startsWith("weft:")) {
    const [Client, Collections] = await Promise.all([import("@weft/server/Client"), import("@weft/server/Collections")])
    await Effect.runPromise(
      Effect.provide(work<Remote>(Collections.remote(collections)), Client.layer(collections, address))
    )
  } else await Effect.runPromise(Effect.provide(work<Store>(collections), Store.layer(Backends.layer(address))))
}
