/**
 * The Scope and the log annotations of those handlers that `test/leases/handlers.ts` does not reach: of a batch, a
 * subscription, a thread and an active tuple.
 */
import { Worker as Thread } from "node:worker_threads"
import * as NodeWorker from "@effect/platform-node/NodeWorker"
import { expect, it } from "@effect/vitest"
import { Effect, Exit, Layer, References, Schema } from "effect"
import { SocketServer } from "effect/socket"
import { DJobs, DTopic, JobThreads, Store } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { StoreTupleSpace, Worker, Workers } from "@weft/tuplespace"
import { orders } from "./thread.ts"

const api = {
  jobs: DJobs.make("jobs", { value: Schema.Int }),
  topic: DTopic.make("topic", { value: Schema.Int })
}

const connected = Layer.unwrap(
  Effect.map(SocketServer.SocketServer, ({ address }) => Client.layer(api, `weft://${address}`))
).pipe(Layer.provide(StoreServer.layerWith(api, { port: 0 })), Layer.provideMerge(Store.layerMemory))

/** Adds a finalizer that notes its log annotations in `released`. */
const acquire = (released: Array<unknown>) =>
  Effect.addFinalizer(() => Effect.map(References.CurrentLogAnnotations, (all) => released.push(all)))

// The cast leaves out that a remote handle needs other services. `connected` provides both.
for (const [side, on] of Object.entries({ local: api, remote: Collections.remote(api) as unknown as typeof api })) {
  it.live(`each call of a ${side} batch worker has one Scope, and names its jobs`, () =>
    Effect.gen(function* () {
      const released: Array<unknown> = []
      for (const id of ["a", "b"]) yield* on.jobs.add(1, { id })
      const handler = (jobs: ReadonlyArray<unknown>) =>
        Effect.as(
          acquire(released),
          jobs.map(() => Exit.void)
        )
      yield* Effect.forkScoped(on.jobs.batchWorker(handler, { size: 2, wait: "1 day" }))
      yield* until(Effect.map(api.jobs.counts, ({ active, waiting }) => active + waiting === 0))
      expect(released).toEqual([{ queue: "jobs", job: ["a", "b"], attempt: [1, 1], jobs: 2 }])
    }).pipe(Effect.scoped, Effect.provide(connected))
  )

  it.live(`the handlers of a ${side} subscription have a Scope, and name their message`, () =>
    Effect.gen(function* () {
      const released: Array<unknown> = []
      const subscription = yield* on.topic.subscribe("mailer")
      yield* on.topic.publish(1)
      yield* subscription.process(() => acquire(released))
      yield* on.topic.publish(2)
      yield* Effect.forkChild(subscription.worker(() => acquire(released)))
      yield* until(Effect.sync(() => released.length === 2))
      const ofMessage = { collection: "topic", subscription: "mailer", work: expect.stringMatching(/^message \d+\.0$/) }
      expect(released).toEqual([ofMessage, { ...ofMessage, delivery: 1 }])
    }).pipe(Effect.provide(connected))
  )
}

it.live("a handler in a thread has a Scope, and names its job", () =>
  Effect.gen(function* () {
    const threads = NodeWorker.layer(() => new Thread(new URL("./thread.ts", import.meta.url)))
    const handler = yield* Effect.provide(JobThreads.handler(orders), threads)
    yield* orders.add({ _tag: "Acquire" }, { id: "a" })
    const isReleased = Effect.map(orders.get("a"), (job) =>
      expect(job).toMatchObject({ value: { progress: '{"queue":"orders","job":"a","attempt":1}' } })
    )
    yield* orders.process((order, run) => Effect.tap(handler(order, run), isReleased))
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)

it.live("the worker of an active tuple has a Scope", () =>
  Effect.gen(function* () {
    const released: Array<unknown> = []
    const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.Int]) })
    const worker = Worker.make("square", { input: Schema.Int, run: () => acquire(released) })
    const workers = yield* Workers.make(space, { workers: [worker], failed: () => [1] as const })
    yield* workers.start(worker, 1)
    yield* until(Effect.map(workers.running, (count) => count === 0))
    expect(released).toEqual([{ worker: "square" }])
  }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
)
