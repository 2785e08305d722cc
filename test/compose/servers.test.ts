/**
 * How servers compose with an application's Layers. A server serves the store that its Layer is given, and two server
 * Layers in one program share nothing.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { Cause, Context, Effect, Fiber, Layer, Logger, Redacted, References, Schema } from "effect"
import { HttpRouter, HttpServer } from "effect/http"
import { Rpc, RpcClient, RpcGroup, RpcServer } from "effect/rpc"
import { SocketServer } from "effect/socket"
import { expect, it, onTestFinished } from "vitest"
import { DCounter, DJobs, DQueue, Lock, Sessions, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { requeueInBackground } from "@weft/domain/internal"
import { unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import { Client, Collections, ServerFunction } from "@weft/server"
import * as Monitoring from "@weft/server/Monitoring"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as Permissions from "@weft/server/Permissions"
import * as StoreServer from "@weft/server/StoreServer"
import * as Tcp from "@weft/server/Tcp"
import { loadModule } from "../../packages/server/src/cli/servers/userModule.ts"
import { run } from "../../packages/server/test/support/served.ts"
import { http, portOf } from "./ports.ts"

class Billing extends Store.named<Billing>()("billing") {}

const visits = DCounter.make("visits")
const shop = { visits }
const visit = Collections.remote(shop).visits.addAndGet(1)
const newStore = () => Store.layer(MemoryBackend.layer())

const Own = RpcGroup.make(Rpc.make("ping", { success: Schema.Int }))

/** Each call returns 1 if its server uses a store of its own. */
const kinds: Record<
  string,
  {
    server: () => Layer.Layer<SocketServer.SocketServer, unknown>
    call: (port: number) => Effect.Effect<number, unknown>
  }
> = {
  layer: {
    server: () => Layer.provide(StoreServer.layer({ port: 0 }), MemoryBackend.layer()),
    call: (port) =>
      Effect.provide(visits.addAndGet(1), Store.layer(RemoteStore.layer({ url: `weft://127.0.0.1:${port}` })))
  },
  layerWith: {
    server: () => Layer.provide(StoreServer.layerWith(shop, { port: 0 }), newStore()),
    call: (port) => Effect.provide(visit, Client.layer(shop, `weft://127.0.0.1:${port}`))
  },
  "Tcp.layerServer": {
    server: () =>
      RpcServer.layer(Own).pipe(
        Layer.provide(Own.toLayer({ ping: () => Effect.succeed(1) })),
        Layer.provideMerge(Tcp.layerServer({ port: 0 }))
      ),
    call: (port) =>
      Effect.flatMap(RpcClient.make(Own), (client) => client.ping()).pipe(
        Effect.scoped,
        Effect.provide(Tcp.layerClient({ port }))
      )
  }
}

it("two servers of the same kind each use their own store", () =>
  run(
    Effect.gen(function* () {
      const calls: Array<Effect.Effect<number, unknown>> = []
      const servers = [...Object.values(kinds), ...Object.values(kinds)].map(({ call, server }) =>
        Layer.tap(server(), (context) =>
          Effect.sync(() => calls.push(call(portOf(Context.get(context, SocketServer.SocketServer)))))
        )
      )
      // The servers are built in sequence, so each would find any state that an earlier server has shared.
      yield* Layer.build(servers.reduce((all, server) => Layer.provide(server, all)))
      expect(yield* Effect.all(calls)).toEqual([1, 1, 1, 1, 1, 1])
    })
  ))

it("two monitoring Layers each respond on their own port", () =>
  run(
    Effect.gen(function* () {
      const ports: Array<number> = []
      const monitoring = () =>
        Layer.provide(Monitoring.layer({ port: 0 }), MemoryBackend.layer()).pipe(
          Layer.tap((context) => Effect.sync(() => ports.push(portOf(Context.get(context, HttpServer.HttpServer)))))
        )
      yield* Layer.build(Layer.provide(monitoring(), monitoring()))
      for (const port of ports)
        expect((yield* Effect.promise(() => fetch(`http://127.0.0.1:${port}/readyz`))).status).toBe(200)
    })
  ))

const options = { path: "/weft", allowAnyone: true } as const

it.for(Object.entries({ Store, Billing }))("a route refuses a request that carries another store: %s", ([, key]) =>
  Effect.gen(function* () {
    const api = { visits, bills: DCounter.make("bills", { store: Billing }) }
    const ofTenant = (key as typeof Store).layer(MemoryBackend.layer())
    const host = yield* http(HttpRouter.provideRequest(ofTenant)(StoreServer.layerRoute(api, options)))
    const call = Collections.remote(api).visits.add(1)
    const { reason } = yield* Effect.flip(Effect.provide(call, Client.layer(api, `ws://${host}/weft`)))
    expect(reason._tag).toBe("Denied")
    expect(reason.message).toMatchSnapshot()
    expect(yield* visits.get).toBe(0)
  }).pipe(Effect.provide([newStore(), Billing.layer(MemoryBackend.layer())]), run)
)

it("a route can have another store than the application, if it is wired as the error advises", () =>
  Effect.gen(function* () {
    const visitAt = (host: string) => Effect.provide(visit, Client.layer(shop, `ws://${host}/weft`))
    const [route, store] = [StoreServer.layerRoute(shop, options), newStore()]
    const { message } = yield* Effect.flip(visitAt(yield* http(Layer.provide(route, store))))
    expect(message).toContain("route.pipe(HttpRouter.provideRequest(store), Layer.provide(store))")
    expect(yield* visitAt(yield* http(route.pipe(HttpRouter.provideRequest(store), Layer.provide(store))))).toBe(1)
    expect(yield* visits.get).toBe(0)
  }).pipe(Effect.provide(newStore()), run))

it("a mounted server probes its store only while it has a client", () =>
  Effect.gen(function* () {
    const probes = { mounted: 0, listening: 0 }
    const counting = (name: keyof typeof probes) => {
      const backend = MemoryBackend.make()
      const commit: typeof backend.commit = (requests) => {
        if (requests[0]?.writes.length === 0) probes[name]++
        return backend.commit(requests)
      }
      return Store.layer(Layer.succeed(Backend, { ...backend, commit }))
    }
    const failoverTimeout = 200
    const route = StoreServer.layerRoute(shop, { ...options, failoverTimeout })
    const host = yield* http(Layer.provide(route, counting("mounted")))
    // The probes of this server, which has a client, are the test's clock.
    const listening = Layer.provide(StoreServer.layerWith(shop, { port: 0, failoverTimeout }), counting("listening"))
    const { address } = Context.get(yield* Layer.build(listening), SocketServer.SocketServer)
    yield* Effect.provideContext(visit, yield* Layer.build(Client.layer(shop, `weft://${address}`)))
    yield* until(() => probes.listening >= 3)
    expect(probes.mounted).toBe(0)
    const client = yield* Layer.build(Client.layer(shop, `ws://${host}/weft`))
    yield* Effect.provideContext(visit, client)
    yield* until(() => probes.mounted > 0)
  }).pipe(run))

const tokens = { ada: Redacted.make("ada"), bob: Redacted.make("bob") }
const letters = DQueue.make("letters", { value: Schema.Int })
let takers = 0
/** Its take runs outside a transaction, where fibers could share one commit. */
const takeLater = ServerFunction.make("takeLater", {
  payload: {},
  success: Schema.Void,
  run: () =>
    Tx.onCommit(
      Effect.andThen(
        Effect.sync(() => takers++),
        Effect.orDie(letters.take)
      )
    )
})
let requeues = 0
/** The first try of its requeue fails, so the store retries it in the background. */
const requeueLater = ServerFunction.make("requeueLater", {
  payload: {},
  success: Schema.Void,
  run: () =>
    Tx.onCommit(
      requeueInBackground(
        Store,
        Effect.suspend(() => (requeues++ === 0 ? Effect.fail(unavailable("The store is away")) : letters.offer(1)))
      )
    )
})
const office = { visits, letters, takeLater, requeueLater }

/** Serves `office` from the `Store` of the context. Returns a function that runs an effect as a user. */
const serveOffice = Effect.fnUntraced(function* (audit: boolean) {
  for (const user of ["ada", "bob"])
    yield* Permissions.permissions.set(user, { write: ["*"], functions: ["takeLater", "requeueLater"] })
  const server = yield* Layer.build(StoreServer.layerWith(office, { port: 0, users: tokens, audit }))
  const url = `weft://${Context.get(server, SocketServer.SocketServer).address}`
  return (user: keyof typeof tokens) => Effect.provide(Client.layer(office, url, { token: tokens[user] }))
})

const logOf = (collection: string) =>
  Effect.map(Permissions.audit.values({ limit: 100 }), (all) =>
    all.filter(({ collections }) => collections.includes(collection))
  )

const stores = {
  "in memory": newStore,
  "that is asynchronous": () =>
    Store.layer(
      Layer.provide(
        Layer.effect(
          Backend,
          Effect.map(Backend, ({ sync: _, ...rest }) => rest)
        ),
        MemoryBackend.layer()
      )
    )
}

it.for(Object.entries(stores))("the audit log of a store %s records only audited callers, by name", ([, store]) =>
  Effect.gen(function* () {
    const [as, unaudited] = [yield* serveOffice(true), yield* serveOffice(false)]
    const remote = Collections.remote(office)
    yield* remote.visits.add(1).pipe(as("ada"))
    yield* remote.visits.add(1).pipe(unaudited("ada"))
    yield* visits.add(1)
    yield* remote.visits.add(1).pipe(as("bob"))
    expect((yield* logOf("visits")).map(({ user }) => user)).toEqual(["ada", "bob"])

    takers = 0
    const takes = (["ada", "bob", "ada", "bob"] as const).map((user) => remote.takeLater({}).pipe(as(user)))
    const all = yield* Effect.forkChild(Effect.all(takes, { concurrency: "unbounded" }))
    yield* until(() => takers === 4)
    yield* letters.offerAll([1, 2, 3, 4])
    yield* Fiber.join(all)
    expect((yield* logOf("letters")).map(({ user }) => user).toSorted()).toEqual(["ada", "ada", "bob", "bob"])

    requeues = 0
    yield* remote.requeueLater({}).pipe(as("ada"))
    yield* letters.take
    expect((yield* logOf("letters")).slice(4).map(({ user }) => user)).toEqual(["ada"])
  }).pipe(Effect.provide(store()), run)
)

it("a client can wait for the job of a function, and hold a lock around its call", () =>
  Effect.gen(function* () {
    const jobs = DJobs.make("jobs", { value: Schema.Int, result: Schema.Int })
    const start = ServerFunction.make("start", { payload: {}, success: Schema.String, run: () => jobs.add(1) })
    const api = { jobs, start, locks: Lock.make("locks") }
    yield* Effect.forkScoped(jobs.worker((n) => Effect.succeed(n + 1), { grace: 0 }))
    const server = yield* Layer.build(StoreServer.layerWith(api, { port: 0 }))
    const remote = Collections.remote(api)
    const result = Effect.flatMap(remote.locks.write("/a").withLock(remote.start({})), (id) =>
      remote.jobs.awaitResult(id)
    )
    const client = Client.layer(api, `weft://${Context.get(server, SocketServer.SocketServer).address}`)
    expect(yield* Effect.provide(result, client)).toBe(2)
  }).pipe(Effect.scoped, Effect.provideService(Sessions.Lease, "10 minutes"), Effect.provide(newStore()), run))

class Missing extends Context.Service<Missing, {}>()("Missing") {}

it.for([
  ["an undeclared error", Effect.fail({ _tag: "SoldOut" }), /its error SoldOut .* Declare it/],
  ["a missing service", Effect.asVoid(Missing), /export a Layer with it.* Service not found: Missing/]
] as const)("the log of a server names %s", ([, body, expected]) => {
  const logs: Array<string> = []
  const logger = Logger.make(
    ({ cause, message }) => void logs.push(`${String(message)} ${String(Cause.squash(cause))}`)
  )
  return Effect.gen(function* () {
    // The cast gets the mistake past the compiler.
    const api = {
      bad: ServerFunction.make("bad", { payload: {}, success: Schema.Void, run: () => body as Effect.Effect<never> })
    }
    const server = yield* Layer.build(StoreServer.layerWith(api, { port: 0 }))
    const client = Client.layer(api, `weft://${Context.get(server, SocketServer.SocketServer).address}`)
    yield* Effect.exit(Effect.provide(Collections.remote(api).bad({}), client))
    expect(logs).toContainEqual(expect.stringMatching(expected))
  }).pipe(
    Effect.provide([newStore(), Logger.layer([logger])]),
    Effect.provideService(References.MinimumLogLevel, "Error"),
    run
  )
})

const bills = DCounter.make("bills", { store: Billing })

it.for([
  ["no layer for a named store", { bills }, '"bills" of'],
  ["a layer with that store", { bills, layer: Billing.layer(MemoryBackend.layer()) }, undefined],
  ["a layer that needs a service", { visits, layer: Layer.effectDiscard(Missing) }, "Service not found: Missing"],
  ["a layer with another backend", { visits, layer: newStore() }, "a Store on a different backend"],
  ["a layer with options of the store", { visits, layer: Store.layer({ reportInterval: 0 }) }, undefined],
  ["a function as its layer", { visits, layer: newStore }, "is not a Layer"]
] as const)("weft serve checks a module with %s", ([name, exports, refusal]) => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-module-"))
  const file = path.join(directory, "module.mjs")
  Object.assign(globalThis, { [name]: exports })
  onTestFinished(() => {
    Reflect.deleteProperty(globalThis, name)
    fs.rmSync(directory, { recursive: true })
  })
  fs.writeFileSync(file, `export const { bills, layer, visits } = globalThis[${JSON.stringify(name)}]`)
  return Effect.flatMap(loadModule(file), ({ layer }) => Layer.build(layer)).pipe(
    Effect.match({ onSuccess: () => undefined, onFailure: ({ message }) => message }),
    Effect.map((message) => expect(message).toEqual(refusal && expect.stringContaining(refusal))),
    Effect.provide(Layer.provideMerge(Store.layer(), MemoryBackend.layer())),
    run
  )
})
