/** Queries and `follow` over RPC: results, errors, permissions, and streams that resume at another server. */
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as References from "effect/References"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Latch from "effect/Latch"
import * as Logger from "effect/Logger"
import { DJobs, DMap, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { nextOf } from "@weft/domain/test/collections/liveLaws"
import { until } from "@weft/domain/test/until"
import { administrator, Caller, userNamed } from "../../src/auth/Caller.ts"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { protocol, proxy, serve } from "../support/connection.ts"

class TooMany extends Schema.TaggedError<TooMany>()("TooMany", { count: Schema.Int }) {}

const scores = DMap.indexed("scores", {
  key: Schema.String,
  value: Schema.Int,
  indexes: { points: { key: Schema.Int, of: (points) => [points] } }
})

let runs = 0
const above = ServerQuery.make("above", {
  payload: { points: Schema.Int },
  success: Schema.Array(Schema.String),
  error: TooMany,
  run: Effect.fnUntraced(function* ({ points }) {
    runs++
    const found = yield* scores.by.points.entries({ after: points })
    return found.length > 3 ? yield* new TooMany({ count: found.length }) : found.map(([name]) => name)
  })
})
const writing = ServerQuery.make("writing", { payload: {}, success: Schema.Void, run: () => scores.set("x", 1) })
const broken = ServerQuery.make("broken", { payload: {}, success: Schema.Void, run: () => Effect.die("broken") })

const mails = DJobs.make("mails", { value: Schema.Int })
const backlog = ServerQuery.make("backlog", {
  payload: {},
  success: Schema.Int,
  run: () => Effect.map(mails.counts, ({ waiting }) => waiting)
})

const collections = { scores, above, writing, broken, mails, backlog }
const remote = Collections.remote(collections)

const serveAs = (user?: string) =>
  Effect.provideService(
    serve(Collections.rpcs(collections), Collections.layerHandlers(collections)),
    Caller,
    user === undefined ? administrator : userNamed(user)
  )

const connect = (port: number, timeout = 60_000) =>
  Collections.layerRemote(collections, { retry: Schedule.spaced("5 millis"), timeout }).pipe(
    Layer.provide(protocol(port))
  )

const connected = <A, E, R>(program: Effect.Effect<A, E, R>, user?: string) =>
  Effect.flatMap(serveAs(user), (port) => Effect.provide(Effect.scoped(program), connect(port))).pipe(
    Effect.provideService(References.MinimumLogLevel, "None"),
    Effect.provide(Store.layerMemory)
  )

it.live("a client's live query and its `counts` see a job that becomes due, although no worker runs", () =>
  connected(
    Effect.gen(function* () {
      yield* remote.mails.add(1, { id: "a", delay: "1 day" })
      const next = yield* nextOf(remote.backlog.live({}))
      assert.strictEqual(yield* next, 0)
      yield* remote.mails.change("a", { delay: 20 })
      assert.strictEqual(yield* next, 1)
      assert.include(yield* remote.mails.counts, { waiting: 1, delayed: 0 })
    })
  )
)

it.live("a client runs a query once or as a live query, and gets its typed errors", () =>
  connected(
    Effect.gen(function* () {
      yield* scores.setMany(Object.entries({ a: 1, b: 20 }))
      assert.deepStrictEqual(yield* remote.above({ points: 10 }), ["b"])
      const next = yield* nextOf(remote.above.live({ points: 10 }))
      assert.deepStrictEqual(yield* next, ["b"])
      yield* scores.set("b", 21)
      yield* scores.set("a", 30)
      assert.deepStrictEqual(yield* next, ["b", "a"])
      yield* scores.setMany(Object.entries({ c: 11, d: 12 }))
      assert.deepStrictEqual(yield* Effect.flip(next), new TooMany({ count: 4 }))
      assert.deepStrictEqual(yield* Effect.flip(remote.above({ points: 0 })), new TooMany({ count: 4 }))
    })
  )
)

it.live("a query that writes or has a defect fails, and is not retried", () =>
  connected(
    Effect.gen(function* () {
      const { broken, writing } = remote
      assert.strictEqual((yield* Effect.flip(writing({}))).reason._tag, "InvalidInput")
      assert.strictEqual((yield* Effect.flip(Stream.runHead(writing.live({})))).reason._tag, "InvalidInput")
      for (const call of [Effect.asVoid(broken({})), Stream.runDrain(broken.live({}))])
        assert.instanceOf(yield* Effect.catchDefect(call, Effect.succeed), Collections.ServerDefect)
      assert.strictEqual(yield* scores.size, 0)
      // On the server, a query joins a transaction that writes.
      assert.deepStrictEqual(yield* Tx.transact(Effect.andThen(scores.set("a", 1), above({ points: 0 }))), ["a"])
    })
  )
)

it.live("a slow client gets the newest result, and no backlog", () =>
  connected(
    Effect.gen(function* () {
      const next = yield* nextOf(remote.above.live({ points: 0 }))
      yield* next
      // The server runs the query again only after the client has the previous result.
      for (const name of ["a", "b", "c", "d", "e", "f"]) {
        const before = runs
        yield* Tx.transact(Effect.andThen(scores.clear, scores.set(name, 1)))
        yield* until(() => runs > before)
        yield* remote.scores.size
      }
      assert.oneOf((yield* next)[0], ["e", "f"])
    })
  )
)

it.live("a query does not run without permission to call it, and emits nothing after that is revoked", () =>
  connected(
    Effect.gen(function* () {
      yield* permissions.set("ada", { read: ["*"], write: ["*"] })
      const before = runs
      for (const call of [remote.above({ points: 0 }), Stream.runDrain(remote.above.live({ points: 0 }))])
        assert.include((yield* Effect.flip(Effect.asVoid(call))).message, 'may not call "above"')
      assert.strictEqual(runs, before)

      yield* permissions.set("ada", { read: [], write: [], functions: ["above"] })
      const next = yield* nextOf(remote.above.live({ points: 0 }))
      assert.deepStrictEqual(yield* next, [])
      yield* Tx.transact(Effect.andThen(scores.set("secret", 1), permissions.remove("ada")))
      assert.include(String(yield* Effect.flip(next)), "Denied")
      // Permissions are checked outside of a run, so that commit may have caused one more run. Later commits cause
      // none.
      const denied = runs
      yield* scores.set("secret", 2)
      yield* remote.scores.size.pipe(Effect.ignore)
      assert.strictEqual(runs, denied)
    }),
    "ada"
  )
)

it.live("follow emits a snapshot and then the changes of a key range or an index range", () =>
  connected(
    Effect.gen(function* () {
      yield* scores.setMany(Object.entries({ a: 1, b: 20 }))
      const byKey = yield* nextOf(remote.scores.follow({ prefix: "a" }))
      const byPoints = yield* nextOf(remote.scores.by.points.follow({ from: 10 }))
      assert.deepInclude(yield* byKey, { entries: [["a", 1]] })
      assert.deepInclude(yield* byPoints, { entries: [["b", 20]] })
      yield* scores.set("b", 2)
      yield* scores.set("a", 2)
      assert.include(yield* byKey, { _tag: "Updated", key: "a", value: 2 })
      assert.include(yield* byPoints, { _tag: "Deleted", key: "b", oldValue: 20 })
    })
  )
)

let reads = 0

/**
 * Simulates two replicas of one store by two stores with the same identity. The second lags until the test repeats a
 * write there.
 */
const twoServers = Effect.gen(function* () {
  const startServer = Effect.gen(function* () {
    const memory = MemoryBackend.make()
    const capabilities = { ...memory.capabilities, reads: "local" } as const
    const read: typeof memory.read = (request) => {
      reads++
      return memory.read(request)
    }
    const backend = Layer.succeed(Backend, { ...memory, capabilities, read, location: () => ({ name: "one" }) })
    const store = yield* Layer.build(Store.layer(backend))
    const port = yield* Effect.provideContext(serveAs(), store)
    return { port, set: (name: string, points: number) => Effect.provideContext(scores.set(name, points), store) }
  })
  const [first, second] = [yield* startServer, yield* startServer]
  let { port } = first
  const tcpProxy = yield* proxy(() => port)
  const failOver = Effect.sync(() => {
    port = second.port
    tcpProxy.cut()
  })
  return { first, second, failOver, client: yield* Layer.build(connect(tcpProxy.port)) }
})

it.live("a live query resumes at another server, with monotonic results and no duplicate", () =>
  Effect.gen(function* () {
    const { client, failOver, first, second } = yield* twoServers
    for (const server of [first, second]) yield* server.set("a", 1)
    yield* first.set("b", 2)
    const next = yield* Effect.provideContext(nextOf(remote.above.live({ points: 0 })), client)
    assert.deepStrictEqual(yield* next, ["a", "b"])
    const waiting = yield* Effect.forkChild(next)
    const [readsBefore, before] = [reads, runs]
    yield* failOver
    yield* until(() => reads > readsBefore + 1)
    yield* second.set("b", 2)
    yield* until(() => runs > before)
    yield* Effect.provideContext(remote.scores.size, client)
    yield* second.set("c", 3)
    assert.deepStrictEqual(yield* Fiber.join(waiting), ["a", "b", "c"])
  })
)

it.live("follow resumes at another server with a snapshot", () =>
  Effect.gen(function* () {
    const { client, failOver, second } = yield* twoServers
    const next = yield* Effect.provideContext(nextOf(remote.scores.follow()), client)
    yield* next
    yield* second.set("a", 1)
    yield* failOver
    assert.deepInclude(yield* next, { entries: [["a", 1]] })
  })
)

it.live("a live query that reaches no server logs that after the timeout, and keeps trying", () =>
  Effect.gen(function* () {
    const port = yield* proxy(() => 1)
    const warned = Latch.makeUnsafe()
    const logger = Logger.make(
      ({ message }) => String(message).includes("Calls to the server fail") && warned.openUnsafe()
    )
    const first = Effect.provide(Stream.runHead(remote.above.live({ points: 0 })), connect(port.port, 50))
    const waiting = yield* Effect.forkChild(Effect.provide(first, Logger.layer([logger])))
    yield* warned.await
    assert.isUndefined(waiting.pollUnsafe())
  })
)
