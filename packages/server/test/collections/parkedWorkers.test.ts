/** The worker of a typed client parks when it has no work, and the client's session then closes. In simulated time. */
import { Clock, Effect, Layer, Logger, Schema, type Scope } from "effect"
import { expect, it } from "vitest"
import { DJobs, DQueue, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { InspectProcesses } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import * as Collections from "../../src/Collections.ts"
import { OpenPort } from "../../src/serve/net/listen.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { layerConnection } from "../client/simulation/connection.ts"
import { Network } from "../client/simulation/Network.ts"
import { World } from "../client/simulation/World.ts"

const collections = {
  mails: DJobs.make("mails", { value: Schema.String }),
  uploads: DQueue.make("uploads", { value: Schema.String })
}
const { mails, uploads } = Collections.remote(collections)

const connect = Effect.fnUntraced(function* (sim: Sim) {
  const world = new World(sim, new Prng(1), yield* Effect.context<never>())
  const network = new Network(world, { delay: 0, loss: 0 })
  const store = yield* Layer.build(Store.layer(Layer.succeed(Backend, MemoryBackend.make()), { reportInterval: 0 }))
  const locally = Effect.provideContext(store)
  const host = world.addHost("server")
  const server = locally(Layer.build(StoreServer.layerWith(collections, {})))
  yield* Effect.provideService(server, OpenPort, () => network.listen(host))
  const calls: Array<string> = []
  const connection = layerConnection(network, world.addHost("client"), ["server"], ({ tag }) => calls.push(tag))
  const client = yield* Layer.build(Layer.provide(Collections.layerRemote(collections), connection))
  const sessions = Effect.map(locally(InspectProcesses.sessions), ({ length }) => length)
  return { calls, locally, sessions, remotely: Effect.provideContext(client) }
})

type Site = Effect.Success<ReturnType<typeof connect>>

const test = (name: string, body: (site: Site) => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  it(name, () => {
    const sim = new Sim()
    const tested = Effect.flatMap(connect(sim), (site) => Effect.gen(() => body(site)))
    return sim.run(Effect.provide(Effect.scoped(tested), Logger.layer([])))
  })

const untilIdle = Effect.sleep("100 seconds")

test("a client's worker parks without a session, and wakes for jobs", function* ({
  calls,
  locally,
  remotely,
  sessions
}) {
  const starts = new Map<string, number>()
  const note = (name: string) => Effect.map(Clock.currentTimeMillis, (now) => void starts.set(name, now))
  yield* Effect.forkScoped(remotely(mails.worker(note, { concurrency: 2 })))
  yield* Effect.sleep("1 second")
  expect(yield* sessions).toBe(0)
  const since = yield* Clock.currentTimeMillis
  yield* locally(collections.mails.addMany([{ value: "now" }, { value: "later", delay: "150 seconds" }]))
  yield* untilIdle
  calls.length = 0
  yield* Effect.sleep("40 seconds")
  expect([yield* sessions, calls]).toEqual([0, []])
  yield* Effect.sleep("11 seconds")
  expect(Array.from(starts.values(), (millis) => Math.floor((millis - since) / 500) / 2)).toEqual([0, 150])
})

test("a client keeps its session while it holds an item", function* ({ locally, remotely, sessions }) {
  yield* locally(collections.uploads.offer("a"))
  const held = Effect.flatMap(uploads.takeLeased, ({ done }) =>
    Effect.tap(Effect.delay(locally(collections.uploads.size), "1 minute"), done)
  )
  expect(yield* remotely(Effect.scoped(held))).toBe(0)
  yield* Effect.sleep("20 seconds")
  expect([yield* sessions, yield* locally(collections.uploads.size)]).toEqual([0, 0])
})
