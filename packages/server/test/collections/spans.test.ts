/**
 * Tests the tracing spans of calls to a store and to a server. Each request has a span, and none records keys or
 * values.
 */
import { inspect } from "node:util"
import { Effect, Fiber, Layer, Option, Schema, Stream, Tracer } from "effect"
import { TestClock } from "effect/testing"
import { describe, expect, it } from "vitest"
import { Coordination, DJobs, DMap, DQueue, Store, Tx, View } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { denied } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Tenants from "@weft/domain/Tenants"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { layerOf, serveApi } from "../support/clients.ts"
import { run } from "../support/served.ts"

const stock = DMap.make("stock", { key: Schema.String, value: Schema.String })
const orders = DQueue.make("orders", { value: Schema.Int })
const mails = DJobs.make("mails", { value: Schema.Int })
const api = { stock }
const remote = Collections.remote(api)
const together = { concurrency: "unbounded" } as const

const recording = () => {
  const spans: Array<Tracer.NativeSpan> = []
  const tracer = Tracer.make({ span: (options) => spans[spans.push(new Tracer.NativeSpan(options)) - 1]! })
  const childrenOf = (span: Tracer.AnySpan) =>
    spans.filter(({ parent }) => Option.getOrUndefined(parent)?.spanId === span.spanId)
  /** Runs a call in a span, and returns the children of that span. */
  const spansOf = <A, E, R>(call: Effect.Effect<A, E, R>) =>
    Effect.exit(call).pipe(Effect.andThen(Effect.currentSpan), Effect.map(childrenOf), Effect.withSpan("request"))
  const namesOf = <A, E, R>(call: Effect.Effect<A, E, R>) => Effect.map(spansOf(call), names)
  const text = () => inspect(spans, { depth: 12 })
  return { spans, childrenOf, spansOf, namesOf, text, traced: Effect.withTracer(tracer) }
}

const names = (spans: ReadonlyArray<Tracer.Span>) => spans.map(({ name }) => name)
const attributesOf = (span: Tracer.Span | undefined) => Object.fromEntries(span!.attributes)

const asyncStore = (server: Backend["Service"] = MemoryBackend.make()) =>
  Store.layer(layerOf(FarStore.remote(server, { there: Effect.yieldNow, back: Effect.yieldNow })))

const served = <A, E>(connect: (url: string) => Layer.Layer<A, E>) =>
  Layer.unwrap(Effect.map(serveApi(api, MemoryBackend.make()), ({ port }) => connect(`weft://127.0.0.1:${port}`)))

describe("a store", () => {
  it("has a span for each request of each caller, even if they share round trips", () => {
    const { namesOf, spans, text, traced } = recording()
    return Effect.gen(function* () {
      yield* stock.set("secret", "secret")
      expect(attributesOf(spans.at(-1))).toEqual({
        "db.system.name": "weft",
        "db.operation.name": "commit",
        "db.collection.name": "stock",
        "weft.committed": true
      })
      const keys = ["secret 1", "secret 2", "secret 3"]
      const reads = yield* Effect.forEach(keys, (key) => namesOf(stock.get(key)), together)
      expect(reads).toEqual(keys.map(() => ["read stock"]))
      const writes = yield* Effect.forEach(keys, (key) => namesOf(Tx.transact(stock.getAndSet(key, key))), together)
      expect(writes.map((all) => all.at(-1))).toEqual(keys.map(() => "commit"))
      expect(yield* namesOf(Stream.runDrain(stock.stream()))).toContain("read")
      expect(yield* namesOf(Tx.transactWith(stock.get("other"), { readOnly: true }))).toContain("read")
      expect(spans.filter(({ status }) => status._tag !== "Ended")).toEqual([])
      expect(text()).not.toContain("secret")
    }).pipe(Effect.provide(served((url) => Store.layer(RemoteStore.layer({ url })))), traced, run)
  })

  it("has no span for a read that the cache answers at an older version", () => {
    const { namesOf, traced } = recording()
    const server = MemoryBackend.make()
    let reads = 0
    // Background work reads, too, but outside any span.
    const count = Effect.ignore(Effect.map(Effect.currentSpan, () => reads++))
    const read: typeof server.read = (request) => Effect.tap(server.read(request), count)
    return Effect.gen(function* () {
      yield* stock.set("a", "")
      reads = 0
      const ofWrites = yield* namesOf(Effect.forEach(["b", "c", "c", "c"], (key) => stock.set(key, "")))
      expect(ofWrites).toHaveLength(reads + 4)
      yield* stock.get("absent")
      // Another process commits, and the cache moves past the transaction's snapshot.
      const refresh = Effect.provideService(stock.get("other"), Store, yield* Store)
      const write = Effect.andThen(Effect.provide(stock.set("c", "new"), asyncStore(server)), refresh)
      const between = Effect.promise(() => Effect.runPromise(write))
      reads = 0
      const found = yield* namesOf(Tx.transact(Effect.all([stock.get("new"), between, stock.get("absent")])))
      expect(found).toHaveLength(reads)
    }).pipe(Effect.provide(asyncStore({ ...server, read })), traced, run)
  })

  it("has a span for a take that shares the commit of another consumer", () => {
    const { spansOf, traced } = recording()
    return Effect.gen(function* () {
      yield* orders.offerAll([1, 2, 3])
      const [, , last] = yield* Effect.all([orders.take, orders.take, spansOf(orders.take)], together)
      expect(last).toMatchObject([{ name: "take", status: { _tag: "Ended" } }])
    }).pipe(Effect.provide(asyncStore()), traced, run)
  })

  it("has no spans if it is in memory", () => {
    const { namesOf, traced } = recording()
    return Effect.gen(function* () {
      yield* stock.set("a", "")
      expect(yield* namesOf(Stream.runDrain(stock.stream()))).toEqual([])
    }).pipe(Effect.provide(Store.layerMemory), traced, run)
  })

  it.each(["read", "commit"])("records only the type of a failed %s, also in the span of a Tx.fn", (method) => {
    const { spans, text, traced } = recording()
    const server = { ...MemoryBackend.make() }
    const fill = Tx.fn("fill")(function* () {
      yield* stock.getAndSet("b", "")
    })
    return Effect.gen(function* () {
      yield* stock.set("a", "")
      Object.assign(server, { [method]: () => Effect.fail(denied("secret")) })
      yield* Effect.flip(Tx.transactWith(stock.getAndSet("b", ""), { label: "named" }))
      expect(attributesOf(spans.at(-1))).toMatchObject({ "db.operation.name": method, "error.type": "Denied" })
      yield* Effect.flip(fill())
      expect(attributesOf(spans.findLast(({ name }) => name === "fill"))).toMatchObject({ "error.type": "Denied" })
      expect(text()).not.toContain("secret")
    }).pipe(Effect.provide(asyncStore(server)), traced, run)
  })

  it("has spans in the handler of a job, but none in background work", () => {
    const { childrenOf, spans, traced } = recording()
    const pass = (seconds: number) => Effect.repeat(TestClock.adjust(100), { times: seconds * 10 })
    return Effect.gen(function* () {
      const handler = () => Effect.andThen(stock.get("new"), Effect.sleep("3 seconds"))
      yield* Effect.forkChild(Coordination.mutex("m").withLock(Effect.never))
      yield* stock.set("a", "", { timeToLive: "12 seconds" })
      yield* View.make(stock.size)
      yield* mails.add(1, { delay: "10 seconds" })
      const worker = yield* Effect.forkChild(mails.worker(handler))
      yield* pass(5)
      spans.length = 0
      yield* pass(30)
      expect(names(spans)).toEqual(["process mails", "read stock"])
      expect(childrenOf(spans[0]!)).toEqual([spans[1]])
      yield* Fiber.interrupt(worker)
    }).pipe(
      Effect.scoped,
      Effect.provide(Layer.provideMerge(asyncStore(), TestClock.layer())),
      Effect.withSpan("main"),
      traced,
      run
    )
  })
})

it("a tenant that closes and wakes has only the spans of its job", () => {
  const { childrenOf, spans, traced } = recording()
  const backend = FarStore.remote(MemoryBackend.make(), { there: Effect.yieldNow, back: Effect.yieldNow })
  let openings = 0
  const start = Effect.map(Effect.forkScoped(mails.worker(() => stock.get("new"))), () => openings++)
  class Shops extends Tenants.Service<Shops>()("Shops", {
    directory: Store,
    backend: () => layerOf(backend),
    layer: Layer.effectDiscard(start),
    idleTimeToLive: "1 second"
  }) {}
  return Effect.gen(function* () {
    yield* Shops.create("a")
    yield* Effect.provide(mails.add(1, { delay: "15 seconds" }), Shops.get("a"))
    spans.length = 0
    yield* Effect.repeat(TestClock.adjust(100), { times: 300 })
    expect(openings).toBe(2)
    expect(names(spans)).toEqual(["process mails", ...names(childrenOf(spans[0]!))])
    expect(names(spans)).toContain("read stock")
  }).pipe(
    Effect.provide(Shops.layer.pipe(Layer.provideMerge(asyncStore()), Layer.provideMerge(TestClock.layer()))),
    traced,
    run
  )
})

it("a typed client has a span for each call and stream, and neither side records data", () => {
  const { childrenOf, spansOf, text, traced } = recording()
  return Effect.gen(function* () {
    const [set] = yield* spansOf(remote.stock.set("secret", "secret"))
    expect(attributesOf(set)).toEqual({ "rpc.system.name": "effect_rpc", "rpc.method": "stock.set" })
    expect(names(childrenOf(set!))).toEqual(["stock.set"])
    const [failed] = yield* spansOf(remote.stock.set("secret", ["secret"] as never))
    expect(attributesOf(failed)).toMatchObject({ "error.type": "InvalidInput" })
    expect(yield* spansOf(remote.stock.get("secret"))).toMatchObject([{ name: "stock.get", kind: "client" }])
    expect(yield* spansOf(Stream.runHead(remote.stock.follow()))).toMatchObject([
      { status: { exit: { _tag: "Success" } } }
    ])
    expect(text()).not.toContain("secret")
  }).pipe(Effect.provide(served((url) => Client.layer(api, url))), traced, run)
})

it.each([true, false])("with traces: %s, a server gives a batch a span, and each of its calls", (traces) => {
  const { spans, traced } = recording()
  return Effect.gen(function* () {
    const { port } = yield* traced(serveApi(api, MemoryBackend.make(), { traces }))
    const sets = Effect.forEach("abcdefghijkl", (key) => remote.stock.set(key, ""), together)
    yield* Effect.provide(Effect.andThen(remote.stock.size, sets), Client.layer(api, `weft://127.0.0.1:${port}`))
    const ofSets = spans
      .filter(({ kind, name }) => kind === "server" && (name === "stock.set" || name === "batch"))
      .map(attributesOf)
    const single = { "rpc.system.name": "effect_rpc", "rpc.method": "stock.set" }
    const expected = Array.from({ length: 13 }, (_, i) => (i === 4 ? { ...single, "weft.batch.size": 8 } : single))
    expect(ofSets).toEqual(traces ? expected : [])
  }).pipe(Effect.scoped, run)
})
