/**
 * A call to a server can't join a transaction of its client. Every kind of remote call is refused inside a transaction.
 */
import { expect, it } from "@effect/vitest"
import { Effect, Layer, Schema, Stream } from "effect"
import { SocketServer } from "effect/socket"
import { Coordination, DJobs, DQueue, DTopic, Store, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Collections } from "@weft/server"
import * as Client from "@weft/server/Client"
import * as ServerQuery from "@weft/server/ServerQuery"
import * as StoreServer from "@weft/server/StoreServer"

const value = Schema.Int
const queue = DQueue.make("queue", { value })
const offered = {
  queue,
  jobs: DJobs.make("jobs", { value }),
  topic: DTopic.make("topic", { value }),
  mutex: Coordination.mutex("mutex"),
  size: ServerQuery.make("size", { payload: {}, success: value, run: () => queue.size })
}
const remote = Collections.remote(offered)

const calls: Record<string, Effect.Effect<unknown, unknown, Collections.Remote>> = {
  size: remote.queue.size,
  offer: remote.queue.offer(1),
  take: remote.queue.take,
  changes: Stream.runHead(remote.queue.changes()),
  "worker of a queue": remote.queue.worker(Effect.succeed),
  "process of a queue": remote.queue.process(Effect.succeed),
  subscribe: remote.topic.subscribe("reader"),
  messages: Stream.runHead(remote.topic.messages()),
  live: Stream.runHead(remote.size.live({})),
  withLock: remote.mutex.withLock(Effect.void),
  process: remote.jobs.process(Effect.succeed),
  worker: remote.jobs.worker(Effect.succeed),
  batchWorker: remote.jobs.batchWorker(() => Effect.succeed([]), { size: 2 })
}

const connected = Layer.unwrap(
  Effect.map(SocketServer.SocketServer, ({ address }) =>
    Client.layer(offered, `weft://127.0.0.1:${(address as { port: number }).port}`)
  )
).pipe(
  Layer.provide(StoreServer.layerWith(offered, { port: 0 })),
  Layer.provide(Store.layer(MemoryBackend.layer())),
  Layer.merge(Store.layerMemory)
)

for (const [name, call] of Object.entries(calls))
  it.live(`a remote ${name} is refused inside a transaction`, () =>
    Effect.gen(function* () {
      // The types refuse such a call, unless it has its services already.
      const provided = Effect.provideContext(call, yield* Effect.context<Collections.Remote>())
      const end = yield* Effect.exit(Tx.transact(Effect.timeout(provided, "30 seconds")))
      expect(String(end)).toMatch(/Move the operation out of it|can't run inside a transaction/)
    }).pipe(Effect.provide(connected))
  )
