/** A process of `../subscriptions.ts`: `subscriptionsChild.ts PLACE MESSAGES`. Prints the cost of one message as JSON. */
import { Array, Deferred, Effect, Layer, Logger, Schema } from "effect"
import { SocketServer } from "effect/socket"
import { DTopic, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "@weft/domain/test/FarStore"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"

const [place, messages] = [process.argv[2], Number(process.argv[3])]
const api = { news: DTopic.make("news", { value: Schema.Int }) }

/** The calls that reach the store behind its read cache. A store in memory has none. */
const calls = { reads: 0, commits: 0 }
const server = MemoryBackend.make()
const counted: typeof server = {
  ...server,
  read: (request) =>
    Effect.tap(
      server.read(request),
      Effect.sync(() => calls.reads++)
    ),
  commit: (requests) =>
    Effect.tap(
      server.commit(requests),
      Effect.sync(() => calls.commits++)
    )
}
const backend =
  place === "memory" ? server : FarStore.remote(counted, { there: Effect.yieldNow, back: Effect.yieldNow })

/** Handles twice the messages as a warm-up. */
const measure = Effect.fnUntraced(function* (subscription: Pick<DTopic.Subscription<number, any>, "worker">) {
  yield* api.news.publishAll(Array.range(0, 3 * messages))
  const done = yield* Deferred.make<object>()
  let [before, cpu] = [calls, process.cpuUsage()]
  const each = (total: number, digits = 2) => Number((total / messages).toFixed(digits))
  const worker = subscription.worker(({ value }) => {
    if (value === 2 * messages) [before, cpu] = [{ ...calls }, process.cpuUsage()]
    if (value < 3 * messages) return Effect.void
    const { system, user } = process.cpuUsage(cpu)
    const [reads, commits] = [each(calls.reads - before.reads, 1), each(calls.commits - before.commits, 1)]
    return Deferred.succeed(done, { cpuMicros: each(system + user), reads, commits })
  })
  return yield* Effect.raceFirst(Deferred.await(done), worker)
})

const inClient = Effect.gen(function* () {
  const served = yield* Layer.build(StoreServer.layerWith(api, { port: 0 }))
  const url = `weft://${(yield* Effect.provide(SocketServer.SocketServer, served)).address}`
  return yield* Effect.provide(
    Effect.flatMap(Collections.remote(api).news.subscribe("mail"), measure),
    Client.layer(api, url)
  )
})

// The cast is right, because each subscription needs only the store or the client that it gets here.
const cost = (
  place === "typed client" ? inClient : Effect.flatMap(api.news.subscribe("mail"), measure)
) as Effect.Effect<object, unknown, Store>

await cost.pipe(
  Effect.tap((found) => Effect.sync(() => console.log(JSON.stringify(found)))),
  Effect.scoped,
  Effect.provide([
    Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend)), Layer.succeed(Backend, backend)),
    Logger.layer([])
  ]),
  Effect.runPromise
)
