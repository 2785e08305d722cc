/**
 * Two calls of a function that returns a Layer give independent instances, although Effect memoizes Layers. Give each
 * new such function a row here.
 */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, describe, expect, it } from "@effect/vitest"
import { Context, Effect, Layer, Schema, type Scope } from "effect"
import { Runner, RunnerAddress, RunnerStorage } from "effect/cluster"
import { CircuitBreaker, KeyValueStore, PersistedQueue, Persistence, RateLimiter } from "effect/persistence"
import { Rpc, RpcClient, RpcGroup, RpcServer } from "effect/rpc"
import { SocketServer } from "effect/socket"
import { Activity, Workflow } from "effect/workflow"
import { Backends, FileBackend } from "@weft/backends"
import { DCounter, DMap, Migrations, RetryPolicy, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as WeftCircuitBreaker from "@weft/domain/effect/WeftCircuitBreaker"
import * as WeftCluster from "@weft/domain/effect/WeftCluster"
import * as WeftKeyValueStore from "@weft/domain/effect/WeftKeyValueStore"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import * as WeftPersistence from "@weft/domain/effect/WeftPersistence"
import * as WeftRateLimiter from "@weft/domain/effect/WeftRateLimiter"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { LocalNetwork } from "@weft/raft/LocalNetwork"
import * as MemoryLogStorage from "@weft/raft/MemoryLogStorage"
import * as Objects from "@weft/raft/Objects"
import * as Replicated from "@weft/raft/Replicated"
import { Client, Collections } from "@weft/server"
import * as Api from "@weft/server/Api"
import * as BrowserClient from "@weft/server/BrowserClient"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as StoreServer from "@weft/server/StoreServer"
import * as Tcp from "@weft/server/Tcp"
import { ignoringStalls } from "../../packages/raft/test/support/stalls.ts"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"
import { memory, open } from "./twiceKit.ts"

const directory = mkdtempSync(join(tmpdir(), "weft-twice-"))
afterAll(() => rmSync(directory, { recursive: true, force: true }))

const visits = DCounter.make("visits")
const visit = visits.addAndGet(1)
const shop = { visits }
const remoteVisit = Collections.remote(shop).visits.addAndGet(1)

/**
 * Builds `make(0)` and `make(1)` in one program. `count` increments a counter in the instance that it runs on. It runs
 * twice on the first instance and once on the second, so independent instances give 1, 2, 1.
 */
const row =
  <S, E, E2>(make: (at: number) => Layer.Layer<S, E>, count: Effect.Effect<number, E2, NoInfer<S> | Scope.Scope>) =>
  (expected = [1, 2, 1]) =>
    Effect.gen(function* () {
      const [memoMap, scope] = [yield* Layer.makeMemoMap, yield* Effect.scope]
      const [first, second] = yield* Effect.forEach([0, 1], (at) => Layer.buildWithMemoMap(make(at), memoMap, scope))
      const counts = yield* Effect.forEach([first!, first!, second!], (it) => Effect.provideContext(count, it))
      expect(counts).toEqual(expected)
    })

const onStore = <S, E>(layer: Layer.Layer<S, E, Store | Backend>) =>
  layer.pipe(Layer.provideMerge(Store.layer()), Layer.provide(MemoryBackend.layer()))

const clientAt = <S, E>(make: (host: string) => Layer.Layer<S, E>) =>
  Layer.unwrap(SocketServer.SocketServer.useSync(({ address }) => make(String(address))))

const portOf = (host: string) => Number(host.split(":").at(-1))
const typedServer = () => onStore(StoreServer.layerWith(shop, { port: 0, rawStore: true, ...longQueueTime }))
const rawClient = () => clientAt((host) => Store.layer(RemoteStore.layer({ url: `weft://${host}` })))

let runs = 0
const Visit = Workflow.make("Visit", {
  payload: { id: Schema.Int },
  success: Schema.Int,
  idempotencyKey: ({ id }) => `${id}`
})
const visitLayer = () =>
  Visit.toLayer(() => Activity.make({ name: "visit", success: Schema.Int, execute: Effect.orDie(visit) }))

const Own = RpcGroup.make(Rpc.make("visit", { success: Schema.Int }))
const ownServer = () =>
  RpcServer.layer(Own).pipe(
    Layer.provide(
      Own.toLayer(Store.useSync((store) => ({ visit: () => Effect.orDie(Effect.provideService(visit, Store, store)) })))
    ),
    Layer.provideMerge(Tcp.layerServer({ port: 0 }))
  )

const objects = { visits: Objects.counter }
class Cluster extends Context.Service<Cluster, Replicated.Replicated<typeof objects>>()("Cluster") {}

const sharedStoreLayer = Store.layer()

const rows = {
  "MemoryBackend.layer": row(() => Store.layer(MemoryBackend.layer()), visit),
  "Backends.layer": row(() => Store.layer(Backends.layer("memory")), visit),
  "FileBackend.layer": row((at) => Store.layer(FileBackend.layer({ path: join(directory, `${at}.weft`) })), visit),
  "one Store.layer() on two backends": row(() => Layer.provide(sharedStoreLayer, MemoryBackend.layer()), visit),
  "Layer.fresh(Store.layerMemory)": row(() => Layer.fresh(Store.layerMemory), visit),
  "WeftKeyValueStore.layer": row(
    () => onStore(WeftKeyValueStore.layer()),
    KeyValueStore.KeyValueStore.use((it) => Effect.andThen(it.set(`${runs++}`, "x"), it.size))
  ),
  "WeftPersistence.layerBacking": row(
    () => onStore(WeftPersistence.layerBacking()),
    Effect.gen(function* () {
      const store = yield* (yield* Persistence.BackingPersistence).make("p")
      const count = (((yield* store.get("k")) as { count: number } | undefined)?.count ?? 0) + 1
      return yield* Effect.as(store.set("k", { count }, undefined), count)
    })
  ),
  "WeftCircuitBreaker.layerStore": row(
    () =>
      onStore(
        Layer.provide(
          CircuitBreaker.layer({ tripPolicy: CircuitBreaker.consecutive(1), openDuration: 0 }),
          WeftCircuitBreaker.layerStore()
        )
      ),
    CircuitBreaker.CircuitBreaker.use(({ execute, state }) =>
      Effect.map(Effect.andThen(Effect.flip(execute(Effect.fail("down"), { key: "k" })), state("k")), (it) =>
        it._tag === "Open" ? it.consecutiveOpenings : 0
      )
    )
  ),
  // `RateLimiter.layer` and `PersistedQueue.layer` are constants of Effect, so a second one needs `Layer.fresh`.
  "WeftRateLimiter.layerStore": row(
    () => onStore(Layer.provide(Layer.fresh(RateLimiter.layer), WeftRateLimiter.layerStore())),
    RateLimiter.RateLimiter.use((it) =>
      Effect.map(it.consume({ key: "k", limit: 9, window: "9 days" }), ({ remaining }) => 9 - remaining)
    )
  ),
  "WeftPersistedQueue.layerStore": row(
    () => onStore(Layer.provide(Layer.fresh(PersistedQueue.layer), WeftPersistedQueue.layerStore())),
    // A transaction can be joined only by a queue of its own store.
    Effect.flatMap(PersistedQueue.make({ name: "q", schema: Schema.Int }), (it) =>
      Tx.transact(Effect.andThen(it.offer(1), visit))
    )
  ),
  "WeftWorkflow.layer": row(
    () => onStore(Layer.provideMerge(visitLayer(), WeftWorkflow.layer())),
    Effect.suspend(() => Visit.execute({ id: runs++ }))
  ),
  "WeftCluster.layer": row(
    () => onStore(WeftCluster.layer()),
    RunnerStorage.RunnerStorage.use((it) =>
      Effect.andThen(
        it.register(Runner.make({ address: RunnerAddress.make("host", ++runs), groups: ["default"], weight: 1 }), true),
        Effect.map(it.getRunners, (all) => all.length)
      )
    )
  ),
  "Replicated.layer": row(
    () => {
      const storage = MemoryLogStorage.layer(new MemoryLogStorage.MemoryDisk())
      return Replicated.layer(Cluster, {
        id: "a",
        members: { a: "a" },
        transport: new LocalNetwork(),
        storage,
        objects
      })
    },
    Cluster.use((it) => it.objects.visits.add(1))
  ),
  "StoreServer.layer and RemoteStore.layer": row(
    () => Layer.provide(rawClient(), onStore(StoreServer.layer({ port: 0, ...longQueueTime }))),
    visit
  ),
  "StoreServer.layerWith and RemoteStore.layer": row(() => Layer.provide(rawClient(), typedServer()), visit),
  "StoreServer.layerWith and Client.layer": row(
    () =>
      Layer.provide(
        clientAt((host) => Client.layer(shop, `weft://${host}`)),
        typedServer()
      ),
    remoteVisit
  ),
  "BrowserClient.layer": row(
    () =>
      Layer.provide(
        clientAt((host) => BrowserClient.layer(Api.of(shop), `ws://${host}`)),
        typedServer()
      ),
    remoteVisit
  ),
  "Tcp.layerServer and Tcp.layerClient": row(
    () =>
      Layer.provide(
        clientAt((host) => Tcp.layerClient({ port: portOf(host) })),
        onStore(ownServer())
      ),
    Effect.scoped(Effect.flatMap(RpcClient.make(Own), (client) => client.visit()))
  )
}

describe("two Layers in one program share no state", () => {
  for (const [name, check] of Object.entries(rows))
    it.live(name, () => ignoringStalls(check() as Effect.Effect<void, unknown, Scope.Scope>))

  it.live("Migrations.layerCheck checks both stores", () =>
    Effect.gen(function* () {
      const bad = memory()
      yield* (yield* open(bad))(DMap.make("users", { key: Schema.String, value: Schema.String }).set("k", "text"))
      const users = DMap.make("users", { key: Schema.String, value: Schema.Int })
      const check = (backend: typeof bad) => Layer.provide(Migrations.layerCheck([users]), Store.layer(backend))
      expect(yield* Effect.isSuccess(Layer.build(Layer.merge(check(memory()), check(memory()))))).toBe(true)
      expect(yield* Effect.isSuccess(Layer.build(Layer.merge(check(memory()), check(bad))))).toBe(false)
    })
  )
})

describe("Effect builds a constant Layer once", () => {
  it.live("Store.layerMemory is one store", () => row(() => Store.layerMemory, visit)([1, 2, 3]))

  it.live("a named store in memory shares no data with the default one", () => {
    class Billing extends Store.named<Billing>()("billing") {}
    const ofBilling = DCounter.make("visits", { store: Billing }).addAndGet(1)
    return Effect.map(
      Effect.provide(Effect.all([visit, visit, ofBilling]), [Store.layerMemory, Billing.layerMemory]),
      (counts) => expect(counts).toEqual([1, 2, 1])
    )
  })

  it.live("a service's Layer that is reused stays on its first store, unless wrapped in Layer.fresh", () => {
    const layer = WeftKeyValueStore.layer()
    const count = KeyValueStore.KeyValueStore.use((it) => Effect.andThen(it.set(`${runs++}`, "x"), it.size))
    return Effect.andThen(row(() => onStore(layer), count)([1, 2, 3]), row(() => onStore(Layer.fresh(layer)), count)())
  })

  it.live("a RetryPolicy on a store's Layer holds for all its users, unless they have their own", () => {
    const hasRetried = Effect.suspend(() => {
      let attempts = 0
      const body = visits.get.pipe(
        Effect.andThen(() => (attempts++ === 0 ? Tx.outside(visit) : Effect.void)),
        Effect.andThen(visit)
      )
      return Effect.isSuccess(Tx.transact(body))
    })
    const store = Store.layer(MemoryBackend.layer())
    const firstUser = Layer.provide(Layer.empty, Layer.provide(store, RetryPolicy.layer(RetryPolicy.times(0))))
    const both = Effect.all([hasRetried, Effect.provide(hasRetried, RetryPolicy.layer(RetryPolicy.times(9)))])
    return Effect.map(Effect.provide(both, Layer.provide(store, firstUser)), (all) =>
      expect(all).toEqual([false, true])
    )
  })
})
