/** The life cycle of a tenant on real stores, and what a removal means for SQL and for a connected browser client. */
import { mkdtempSync, rmSync } from "node:fs"
import { createServer } from "node:http"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Deferred, Effect, Fiber, Layer, Redacted, Schema, Stream } from "effect"
import { HttpRouter, HttpServer, HttpServerResponse } from "effect/http"
import { afterAll, describe, expect, it } from "vitest"
import * as Backends from "@weft/backends/Backends"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { DCounter, Move, Store, Tenants } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { commitUnknown } from "@weft/domain/internal/errors"
import { Api, ServerFunction, ServerQuery } from "@weft/server"
import * as BrowserClient from "@weft/server/BrowserClient"
import * as Dashboard from "@weft/server/Dashboard"
import * as StoreServer from "@weft/server/StoreServer"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { query } from "../../packages/backends/test/services/postgres.ts"
import {
  classOn,
  keysIn,
  mails,
  noSuchTenant,
  openElsewhere,
  Shared,
  tenantSuite,
  tickets,
  withShared
} from "../../packages/domain/test/support/tenantSuite.ts"

const test = (name: string, body: () => Parameters<typeof withShared>[0]) =>
  it(name, () => Effect.runPromise(withShared(body())), 60_000)

/** Commits once for each of `count` new clients, as the openings of a tenant do. */
const commitAsOthers = Effect.fnUntraced(function* (store: Backend["Service"], count: number) {
  for (let from = 0; from < count; from += 100) {
    const { version: base } = yield* store.read({ keys: ["other"], ranges: [] })
    const requests = Array.from({ length: 100 }, (_, i) => ({
      id: { client: `${from + i}`.padEnd(22, "-"), sequence: 0 },
      resolvedBelow: 0,
      base,
      atMillis: 0,
      reads: [],
      ranges: [],
      writes: [{ _tag: "Add", key: "other", delta: 1 } as const]
    }))
    expect((yield* store.commit(requests)).filter(({ _tag }) => _tag !== "Committed")).toEqual([])
  }
})

describe("tenants in files", () => {
  const root = mkdtempSync(join(tmpdir(), "weft-tenants-"))
  afterAll(() => rmSync(root, { recursive: true }))
  const fresh = () => {
    const folder = mkdtempSync(join(root, "test-"))
    return (name: string) => Backends.layer({ _tag: "file", path: join(folder, `${name}.weft`) })
  }
  tenantSuite(fresh)

  test("a tenant follows its move, and is removed only at its new address", () =>
    Effect.gen(function* () {
      const backend = fresh()
      const old = () => Layer.provide(backend("old"), Layer.succeed(Move.Locations, backend))
      yield* classOn(old).create("acme")
      yield* Effect.provide(tickets.set("a", "a"), classOn(old).store("acme"))
      yield* Move.run({ from: backend("old"), to: backend("new"), name: "new" })
      const inAcme = yield* openElsewhere(old, "acme")
      expect(yield* inAcme(tickets.keys())).toEqual(["a"])
      expect((yield* Effect.flip(classOn(old).remove("acme"))).message).toMatch(/^InvalidInput: .*"new"/)
      yield* classOn(() => backend("new")).remove("acme")
      expect(yield* Effect.flip(inAcme(tickets.set("b", "b")))).toMatchObject(noSuchTenant)
    }))
})

onRedis("tenants on Redis", (on) => {
  tenantSuite(() => {
    const { namespace, url } = on.fresh()
    return (name) => Backends.layer({ _tag: "redis", url, namespace: `${namespace} ${name}` })
  })

  test("a tenant's client records take at most 300 kB, and a commit retried after their eviction applies once", () =>
    Effect.gen(function* () {
      const redis = Backends.layer({ _tag: "redis", url: on.server().url, namespace: "records" })
      const visits = DCounter.make("visits")
      let losesResponse = false
      const withLoss = (store: Backend["Service"]): Backend["Service"] => ({
        ...store,
        commit: (requests) =>
          Effect.tap(store.commit(requests), () => {
            if (!losesResponse) return Effect.void
            losesResponse = false
            return Effect.andThen(
              commitAsOthers(store, 1_500),
              commitUnknown("The response is lost.", requests[0]!.id!)
            )
          })
      })
      const Orgs = classOn(() => Layer.provide(Layer.effect(Backend, Effect.map(Backend, withLoss)), redis))
      yield* Orgs.create("a")
      const inTenant = Effect.provideContext(yield* Layer.build(Orgs.store("a")))
      yield* inTenant(visits.add(1))
      losesResponse = true
      expect((yield* Effect.flip(inTenant(visits.add(1)))).reason._tag).toBe("CommitUnknown")
      expect(yield* inTenant(visits.addAndGet(1))).toBe(3)

      const bytesOf = async (key: string) =>
        Number(await on.server().ask("MEMORY", "USAGE", `{weft:records}${key}`, "SAMPLES", 0))
      const bytes = yield* Effect.promise(async () => (await bytesOf("meta")) + (await bytesOf("recency")))
      expect(bytes).toBeGreaterThan(100_000)
      expect(bytes).toBeLessThan(300_000)
      expect((yield* Effect.provide(Backend, redis)).capabilities.limits.clients).toBe(10_000)
    }))
})

onPostgres("tenants on PostgreSQL", ({ url }) => {
  let tests = 0
  const backend = (namespace: string) => Backends.layer({ _tag: "postgres", url: url(), namespace })
  const sql = (text: string) => Effect.tryPromise({ try: () => query(url(), text), catch: String })
  tenantSuite(() => {
    const prefix = `test${++tests}`
    return (name) => backend(`${prefix}-${name}`)
  })

  test("add_job leaves nothing in a removed tenant, not even from a transaction that was open", () =>
    Effect.gen(function* () {
      const Orgs = classOn(backend)
      yield* Orgs.create("sql")
      yield* Effect.provide(mails.add("a"), Orgs.store("sql"))
      const addJob = `weft.add_job('mails', '"b"', namespace => 'sql')`
      yield* sql(`select ${addJob}`)
      // This transaction ends only after the removal has begun to stop `add_job`, and has had time to empty the store.
      const open = yield* Effect.forkChild(
        sql(`do $$ begin perform ${addJob}, pg_advisory_xact_lock(115);
          while not (select has_fence from weft.stores where name = 'sql') loop perform pg_sleep(0.01); end loop;
          perform pg_sleep(0.5); end $$`)
      )
      const locks = sql("select from pg_locks where locktype = 'advisory' and objid = 115")
      yield* Effect.repeat(Effect.delay(locks, 10), { until: (rows) => rows.length > 0 })
      yield* Orgs.remove("sql")
      yield* Fiber.join(open)
      expect(yield* Effect.flip(sql(`select ${addJob}`))).toContain("removed tenant")
      expect(yield* sql("select from weft.inbox where namespace = 'sql'")).toEqual([])
      expect(yield* keysIn(backend("sql"))).toEqual([])
    }))

  test("a process that has missed the removal and drop_store can't write to the store that it recreates", () =>
    Effect.gen(function* () {
      yield* classOn(backend).create("dropped")
      yield* Effect.scoped(
        Effect.gen(function* () {
          // Unlike `get`, this does not watch for the removal.
          const inTenant = Effect.provideContext(yield* Layer.build(classOn(backend).store("dropped")))
          yield* inTenant(tickets.set("a", "a"))
          yield* classOn(backend).remove("dropped")
          yield* sql("select weft.drop_store('dropped')")
          for (const key of ["b", "c"])
            expect((yield* Effect.flip(inTenant(tickets.set(key, key)))).message).toContain("has no tenant marker")
        })
      )
      expect((yield* keysIn(backend("dropped"))).filter((key) => !key.includes("report"))).toEqual([])
    }))

  test("a process that has seen the removal does not recreate the store after drop_store", () =>
    Effect.gen(function* () {
      yield* classOn(backend).create("seen")
      yield* Effect.scoped(
        Effect.gen(function* () {
          const inTenant = yield* openElsewhere(backend, "seen")
          yield* classOn(backend).remove("seen")
          yield* Effect.flip(inTenant(tickets.set("a", "a")))
          yield* Effect.flip(inTenant(Store.use(({ engine }) => Deferred.await(engine.closed))))
          yield* sql("select weft.drop_store('seen')")
          expect(yield* Effect.flip(inTenant(tickets.set("a", "a")))).toMatchObject(noSuchTenant)
        })
      )
      expect(yield* sql("select from weft.stores where name = 'seen'")).toEqual([])
    }))
})

test("a browser client of a removed tenant gets a final error, and its server writes nothing more", () => {
  const api = {
    open: Api.fn("open", { payload: { text: Schema.String }, success: Schema.Void }),
    list: Api.query("list", { payload: {}, success: Schema.Array(Schema.String) })
  }
  const open = ServerFunction.make("open", { ...api.open.options, run: ({ text }) => tickets.set(text, text) })
  const list = ServerQuery.make("list", { ...api.list.options, run: () => tickets.values() })
  const backend = InprocBackend.byName()
  class Orgs extends Tenants.Service<Orgs>()("Tenants", {
    directory: Shared,
    backend,
    layer: Layer.merge(
      StoreServer.layerRoute({ open, list }, { path: "/:tenant/weft", allowAnyone: true }),
      Dashboard.routes({ path: "/acme/dashboard", token: Redacted.make("a token that is long enough for the page") })
    ).pipe(Layer.provideMerge(HttpRouter.layer))
  }) {}
  const serve = Effect.flatMap(HttpRouter.params, ({ tenant = "" }) =>
    Effect.matchEffect(Orgs.contextEffect(tenant), {
      onFailure: () => Effect.succeed(HttpServerResponse.empty({ status: 404 })),
      onSuccess: (services) =>
        Effect.provideContext(
          HttpRouter.HttpRouter.use((router) => router.asHttpEffect()),
          services
        )
    })
  )
  const server = HttpRouter.serve(HttpRouter.add("*", "/:tenant/*", serve), { disableLogger: true }).pipe(
    Layer.provideMerge([NodeHttpServer.layer(createServer, { host: "127.0.0.1", port: 0 }), Orgs.layer])
  )
  const desk = Api.remote(api)
  const page = Effect.gen(function* () {
    yield* desk.open({ text: "before" })
    const isLive = yield* Deferred.make<void>()
    const live = Stream.runForEach(desk.list.live({}), () => Deferred.succeed(isLive, undefined))
    const watching = yield* Effect.forkChild(Effect.flip(live))
    yield* Deferred.await(isLive)
    yield* classOn(backend).remove("acme")
    expect(yield* Effect.flip(desk.open({ text: "after" }))).toMatchObject(noSuchTenant)
    expect(yield* Fiber.join(watching)).toMatchObject(noSuchTenant)
  })
  const visit = Effect.gen(function* () {
    const { port } = (yield* HttpServer.HttpServer).address as { port: number }
    const rpc = `http://127.0.0.1:${port}/acme/dashboard/rpc`
    const status = Effect.promise(async () => (await fetch(rpc, { method: "POST" })).status)
    yield* Orgs.create("acme")
    // The tenant's dashboard responds, and requires a login.
    expect(yield* status).toBe(401)
    yield* Effect.provide(page, BrowserClient.layer(api, `ws://127.0.0.1:${port}/acme/weft`))
    expect(yield* status).toBe(404)
  })
  return Effect.gen(function* () {
    yield* Effect.provide(visit, server)
    expect(yield* keysIn(backend("acme"))).toEqual([])
  })
})
