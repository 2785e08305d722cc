/**
 * A worker on the raw store of a server must poll the inbox, because the jobs that SQL adds ("rows") appear in no
 * change stream. In simulated time. `test/jobs/inbox.laws.test.ts` does the same on PostgreSQL.
 */
import { Clock, Context, Deferred, Effect, Fiber, Layer, Logger, Schema, type Scope, Stream } from "effect"
import { expect, it } from "vitest"
import { DJobs, Migrations, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import type { Change } from "@weft/domain/core/commits/Commit"
import * as InboxCells from "@weft/domain/core/InboxCells"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import { Operation } from "@weft/domain/unstable"
import * as RemoteBackend from "../../src/client/RemoteBackend.ts"
import { OpenPort } from "../../src/serve/net/listen.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { layerConnection } from "./simulation/connection.ts"
import { Network } from "./simulation/Network.ts"
import { World } from "./simulation/World.ts"

const mails = DJobs.make("mails", { value: Schema.String })
const newer = DJobs.make("mails", { value: Schema.Int, migrations: [Migrations.migration(Schema.String, Number)] })
const rowKey = InboxCells.rowKey("mails", "waiting", encodePart(1))

const insertRow = Operation.make(Store, "insertRow", (tx) => {
  tx.set(rowKey, InboxCells.rowValue(JSON.stringify({ id: "row", addedMillis: 0, options: {}, value: "hello" })))
})

/** As on PostgreSQL, a new row is in no stream of changes. */
const withoutNewRow = (change: Change): Change =>
  change._tag === "Commit" && change.changes.every(({ key }) => key === rowKey)
    ? { _tag: "Progress", version: change.version }
    : change

const connect = Effect.fnUntraced(function* (sim: Sim, hasInbox: boolean) {
  const world = new World(sim, new Prng(1), yield* Effect.context<never>())
  const network = new Network(world, { delay: 0, loss: 0 })
  const memory = MemoryBackend.make()
  const capabilities = { ...memory.capabilities, hasInbox, followsMoves: true }
  const changes: typeof memory.changes = (request) => Stream.map(memory.changes(request), withoutNewRow)
  const served = Layer.succeed(Backend, { ...memory, capabilities, changes, sync: undefined })
  const server = Layer.provide(StoreServer.layer({}), served)
  yield* Effect.provideService(Layer.build(server), OpenPort, () => network.listen(world.addHost("server")))

  const calls: Array<string> = []
  const connection = layerConnection(network, world.addHost("client"), ["server"], ({ tag }) => calls.push(tag))
  const client = yield* Layer.build(
    Store.layer(Layer.provide(RemoteBackend.layer(), connection), { reportInterval: 0 })
  )
  const sql = yield* Layer.build(Store.layer(Layer.succeed(Backend, memory), { reportInterval: 0 }))
  const started = yield* Deferred.make<number>()
  return {
    calls,
    client,
    sql,
    handler: () => Effect.flatMap(Clock.currentTimeMillis, (now) => Effect.asVoid(Deferred.succeed(started, now))),
    /** Adds a row, and returns after how many milliseconds its handler has started. */
    delayOfRow: Effect.gen(function* () {
      const since = yield* Clock.currentTimeMillis
      yield* Effect.provideContext(insertRow, sql)
      return (yield* Effect.timeout(Deferred.await(started), "1 minute")) - since
    }),
    moveTo: (place: { readonly hasInbox: boolean }) => {
      capabilities.hasInbox = place.hasInbox
      return Effect.suspend(() => memory.raiseEpoch!(memory.sync!.version))
    }
  }
})

type Site = Effect.Success<ReturnType<typeof connect>>

const test = (name: string, hasInbox: boolean, body: (site: Site) => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  it(name, () => {
    const sim = new Sim()
    const tested = Effect.flatMap(connect(sim, hasInbox), (site) => Effect.gen(() => body(site)))
    return sim.run(Effect.provide(Effect.scoped(tested), Logger.layer([])))
  })

const untilIdle = Effect.sleep("100 seconds")

const callsIn30Seconds = Effect.fnUntraced(function* (calls: Array<string>) {
  calls.length = 0
  yield* Effect.sleep("30 seconds")
  return calls.length
})

test(
  "a parked worker finds a row by polling every 3 seconds",
  true,
  function* ({ calls, client, delayOfRow, handler }) {
    yield* Effect.forkScoped(Effect.provideContext(mails.worker(handler), client))
    yield* untilIdle
    expect(yield* callsIn30Seconds(calls)).toBe(10)
    expect(yield* delayOfRow).toBeLessThanOrEqual(3_000)
  }
)

test("a waiting `process` finds a row within 3 seconds", true, function* ({ client, delayOfRow, handler }) {
  yield* Effect.forkScoped(Effect.provideContext(mails.process(handler), client))
  yield* untilIdle
  expect(yield* delayOfRow).toBeLessThanOrEqual(3_000)
})

test("a parked worker polls only while the store of its server has an inbox", false, function* (site) {
  const { calls, client, delayOfRow, handler, moveTo } = site
  yield* Effect.forkScoped(Effect.provideContext(mails.worker(handler), client))
  yield* untilIdle
  expect(yield* callsIn30Seconds(calls)).toBe(0)

  yield* Effect.andThen(moveTo({ hasInbox: true }), untilIdle)
  expect(Context.get(client, Store).capabilities.hasInbox).toBe(true)
  expect(yield* delayOfRow).toBeLessThanOrEqual(3_000)

  yield* Effect.andThen(moveTo({ hasInbox: false }), untilIdle)
  expect(yield* callsIn30Seconds(calls)).toBe(0)
})

test("a parked worker starts polling after a commit reveals a move to a store with an inbox", false, function* (site) {
  const { client, delayOfRow, handler, moveTo } = site
  const write = Operation.make(Store, "write", (tx) => tx.set(encodePart("other"), InboxCells.idValue()))
  yield* Effect.forkScoped(Effect.provideContext(mails.worker(handler), client))
  yield* Effect.andThen(untilIdle, Effect.provideContext(write, client))
  yield* Effect.andThen(moveTo({ hasInbox: true }), Effect.provideContext(write, client))
  yield* untilIdle
  expect(yield* delayOfRow).toBeLessThanOrEqual(3_000)
})

test("a `process` still finds a row after it has lost the lease of its first job", true, function* (site) {
  const { client, delayOfRow, handler, moveTo, sql } = site
  yield* Effect.provideContext(mails.add("first"), sql)
  const process = mails.process((mail) => (mail === "first" ? Effect.never : handler()))
  yield* Effect.andThen(Effect.forkScoped(Effect.provideContext(process, client)), Effect.sleep("1 second"))
  // A new epoch ends the lease.
  yield* moveTo({ hasInbox: true })
  yield* Effect.provideContext(mails.process(Effect.succeed), sql)
  yield* untilIdle
  expect(yield* delayOfRow).toBeLessThanOrEqual(3_000)
})

/** Lets a call of the old release wait, migrates its queue, and adds a row. */
const rowAfterMigration = Effect.fnUntraced(function* <E>({ client, sql }: Site, wait: Effect.Effect<void, E, Store>) {
  yield* Effect.provideContext(Effect.flatMap(mails.add("1"), mails.remove), client)
  const waiting = yield* Effect.forkScoped(Effect.provideContext(wait, client))
  yield* Effect.andThen(untilIdle, Effect.provideContext(Migrations.migrate(newer), sql))
  yield* Effect.andThen(untilIdle, Effect.provideContext(insertRow, sql))
  return waiting
})

test("a parked worker that can't relay a row after a migration fails with SchemaMismatch", true, function* (site) {
  const worker = yield* rowAfterMigration(site, mails.worker(site.handler))
  const error = yield* Effect.timeout(Effect.flip(Fiber.join(worker)), "1 minute")
  expect(error.reason._tag).toBe("SchemaMismatch")
})

test("a waiting `process` that can't relay after a migration warns, and retries once a minute", true, function* (site) {
  const logs: Array<string> = []
  const logger = Logger.layer([Logger.make(({ message }) => logs.push(String(message)))])
  yield* rowAfterMigration(site, Effect.provide(mails.process(site.handler), logger))
  yield* Effect.sleep("10 seconds")
  expect(yield* callsIn30Seconds(site.calls)).toBe(0)
  yield* Effect.sleep("1 minute")
  expect(logs).toEqual(Array(2).fill(expect.stringContaining("can't add the jobs from SQL")))
})
