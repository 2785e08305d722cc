/**
 * A process (the bystander) receives almost no bytes about other processes' writes to data that it does not read, and
 * still misses no change that it follows. Runs on each store that is reached over a network.
 */
import * as net from "node:net"
import { Transform } from "node:stream"
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Layer, Option, Queue, Schema, type Scope, Stream } from "effect"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import * as RedisBackend from "@weft/backends/RedisBackend"
import { DJobs, DMap, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as Prng from "@weft/domain/testing/Prng"
import * as RemoteStore from "@weft/server/RemoteStore"
import { isFullScale } from "@weft/domain/testing/scale"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import { onPgBouncer, onPostgres, type OnPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { serve } from "../../packages/server/test/support/served.ts"

/** An empty store: its address, and how a process opens it by any address. */
interface StoreLocation {
  readonly url: string
  readonly layer: (url: string) => Layer.Layer<Backend, unknown>
}

/** Forwards bytes in their order, each chunk after some milliseconds. */
const delayed = (millis: () => number) =>
  new Transform({
    transform: (chunk, _, done) => {
      const delay = millis()
      if (delay === 0) done(null, chunk)
      else setTimeout(done, delay, null, chunk)
    }
  })

/** Starts a process with connections of its own. `received` has all that the store has sent it, as latin1. */
const openProcess = Effect.fnUntraced(function* ({ layer, url }: StoreLocation, delayMillis: () => number = () => 0) {
  const address = new URL(url)
  const port = Number(address.port)
  const sockets = new Set<net.Socket>()
  const line = { received: "", cut: () => sockets.forEach((socket) => socket.destroy()) }
  const proxy = net.createServer({ noDelay: true }, (client) => {
    const server = net.connect({ port, host: "127.0.0.1", noDelay: true })
    sockets.add(client)
    for (const socket of [client, server])
      socket.on("error", () => {}).on("close", () => [client, server].forEach((each) => each.destroy()))
    server.on("data", (bytes) => (line.received += bytes.toString("latin1")))
    client.pipe(delayed(delayMillis)).pipe(server).pipe(delayed(delayMillis)).pipe(client)
  })
  yield* Effect.acquireRelease(
    Effect.callback<void>((resume) => void proxy.listen(0, "127.0.0.1", () => resume(Effect.void))),
    () => Effect.sync(() => proxy.close())
  )
  // A server on TCP has an address with a port.
  address.port = String((proxy.address() as net.AddressInfo).port)
  const context = yield* Layer.build(longLeaseStore(layer(address.href)))
  const cache = Context.get(context, Store).engine.backend.readCache!
  return Object.assign(line, { cache, run: Effect.provideContext(context) })
})

const flags = DMap.make("flags", { key: Schema.String, value: Schema.String })
const foreign = DMap.make("foreign", { key: Schema.Int, value: Schema.String })
const mails = DJobs.make("mails", { value: Schema.Int })

/** Makes this many commits, 100 at a time. */
const writeForeign = (commits: number) =>
  Effect.forEach(Array(commits).keys(), (i) => foreign.set(i % 1000, "x".repeat(100)), {
    concurrency: 100,
    discard: true
  })

const seed = Prng.chooseSeed()
const rounds = isFullScale ? 400 : 8

const toQueue = Stream.toQueue({ capacity: "unbounded" })

const register = (location: Effect.Effect<StoreLocation, unknown, Scope.Scope>, isPolled = false): void => {
  it.live("a read-only transaction gets the old values that it reads, and nothing of 40 MB elsewhere", () =>
    Effect.gen(function* () {
      const shared = yield* location
      const [writer, reader] = [yield* openProcess(shared), yield* openProcess(shared)]
      const upload = Effect.forEach(Array(200).keys(), (id) => foreign.set(id, "x".repeat(100_000)))
      const setFlags = (value: string) => flags.setMany(["first", "second"].map((key) => [key, value]))
      yield* writer.run(Effect.all([upload, setFlags("the old value")]))
      const meanwhile = Tx.outside(writer.run(Effect.all([upload, setFlags("a passing value"), setFlags("new")])))
      const report = Effect.all([flags.get("first"), meanwhile, flags.get("second")])
      const [first, , second] = yield* reader.run(Tx.transactWith(report, { readOnly: true }))
      assert.deepStrictEqual([first, second], [Option.some("the old value"), Option.some("the old value")])
      assert.notInclude(reader.received, "xxxxx")
      assert.isBelow(reader.received.length, 1e6)
      // The intermediate value has arrived as the old value of the last commit, and not also as a new value.
      assert.lengthOf(reader.received.match(/a passing value/g)!, 2)
    })
  )

  it.live("a live query, a change stream and an idle worker get nothing of another collection, and miss nothing", () =>
    Effect.gen(function* () {
      const shared = yield* location
      const [writer, reader] = [yield* openProcess(shared), yield* openProcess(shared)]
      const { version } = yield* writer.run(Tx.versioned(flags.set("step", "0")))
      const results = yield* reader.run(toQueue(Tx.live(flags.get("step"))))
      const changes = yield* reader.run(toQueue(flags.changes({ from: version })))
      assert.deepStrictEqual(yield* Queue.take(results), Option.some("0"))
      const step = Effect.fnUntraced(function* (value: string) {
        yield* writer.run(flags.set("step", value))
        assert.deepStrictEqual(yield* Queue.take(results), Option.some(value))
        assert.include(yield* Queue.take(changes), { _tag: "Updated", value })
      })
      yield* step("1")
      const worker = yield* openProcess(shared)
      const ran = yield* Queue.unbounded<number>()
      yield* Effect.forkScoped(worker.run(mails.worker((n) => Queue.offer(ran, n))))
      yield* writer.run(mails.add(1))
      yield* Queue.take(ran)

      // More than the log keeps.
      const commits = 10_000
      reader.received = ""
      yield* writer.run(writeForeign(commits))
      assert.notInclude(reader.received, "foreign")
      // Polls cost bytes for each second, however many commits it has.
      if (!isPolled) assert.isAtMost(reader.received.length / commits, 5)
      yield* step("2")
      assert.notInclude(worker.received, "foreign")
      assert.notInclude(worker.received, "xxxxx")

      reader.cut()
      worker.cut()
      yield* step("3")
      yield* writer.run(mails.add(2))
      assert.strictEqual(yield* Queue.take(ran), 2)
    })
  )

  it.live("a process that reads and writes keeps its cache, and gets no keys of another collection", () =>
    Effect.gen(function* () {
      const shared = yield* location
      const [writer, reader] = [yield* openProcess(shared), yield* openProcess(shared)]
      const append = flags.modify("own", (text) => `${text}x`)
      yield* reader.run(Effect.andThen(flags.set("own", "cached "), flags.get("shared")))
      reader.received = ""
      for (let round = 0; round < 4; round++) {
        yield* writer.run(writeForeign(50))
        yield* writer.run(flags.set("shared", `${round}`))
        yield* reader.run(append)
        // The response to that commit has invalidated the other key in the cache.
        assert.strictEqual(reader.cache.cell(encode(["flags", true, "shared"])), "unknown")
        assert.deepStrictEqual(yield* reader.run(flags.get("shared")), Option.some(`${round}`))
      }
      assert.notInclude(reader.received, "foreign")
      assert.notInclude(reader.received, "cached ")
    })
  )

  it.live("a live query receives only the values that it reads, and no others of the same collection", () =>
    Effect.gen(function* () {
      const shared = yield* location
      const [writer, reader] = [yield* openProcess(shared), yield* openProcess(shared)]
      const results = yield* reader.run(toQueue(Tx.live(flags.get("step"))))
      yield* Queue.take(results)
      for (const value of ["first", "second"]) {
        yield* writer.run(Effect.andThen(flags.set("other", "unwanted"), flags.set("step", value)))
        assert.deepStrictEqual(yield* Queue.take(results), Option.some(value))
      }
      assert.notInclude(reader.received, "unwanted")
    })
  )

  it.live(`no change is missed while streams start and end on slow connections that break (WEFT_SEED=${seed})`, () =>
    Effect.gen(function* () {
      const shared = yield* location
      const draw = new Prng.Prng(seed)
      const writer = yield* openProcess(shared)
      const reader = yield* openProcess(shared, () => (draw.chance(0.3) ? draw.below(10) : 0))
      const values = Array.from({ length: 8 }, (_, n) => n)
      const soon = <A, E, R>(effect: Effect.Effect<A, E, R>) => Effect.delay(effect, draw.below(40))
      /** Follows a new collection in three ways. Each begins at any moment among its commits. */
      const round = Effect.fnUntraced(function* (name: number) {
        const map = DMap.make(`round ${name}`, { key: Schema.Int, value: Schema.Int })
        const { version } = yield* writer.run(Tx.versioned(map.set(0, -1)))
        const write = (n: number) => Tx.transact(Effect.andThen(map.set(0, n), foreign.set(name, `${n}`)))
        const isLast = Option.contains(values.at(-1)!)
        const [changes] = yield* Effect.all(
          [
            soon(reader.run(Stream.runCollect(Stream.take(map.changes({ from: version }), values.length)))),
            soon(reader.run(Stream.runDrain(Stream.takeUntil(Tx.live(map.get(0)), isLast)))),
            soon(reader.run(Tx.transact(Effect.flatMap(map.get(0), (value) => Tx.check(isLast(value)))))),
            writer.run(Effect.forEach(values, (n) => Effect.delay(write(n), draw.below(8)))),
            name % 4 === 1 ? soon(Effect.sync(reader.cut)) : Effect.void
          ],
          { concurrency: "unbounded" }
        )
        assert.deepStrictEqual<unknown>(
          changes.map((change) => (change._tag === "Updated" ? change.value : change)),
          values
        )
      })
      yield* Effect.forEach(Array(rounds).keys(), round, { concurrency: 4, discard: true })
    })
  )
}

const onPostgresAt = ({ fresh }: OnPostgres, isPooled: boolean) =>
  Effect.sync((): StoreLocation => {
    const { schema, url } = fresh()
    return { url, layer: (at) => PostgresBackend.layer({ url: at, schema, ...(isPooled && { pollInterval: 10 }) }) }
  })

onRedis("bystanders on Redis", ({ fresh }) =>
  register(
    Effect.sync(() => {
      const { namespace, url } = fresh()
      return { url, layer: (at) => RedisBackend.layer({ url: at, namespace }) }
    })
  )
)

onPostgres("bystanders on PostgreSQL", (on) => register(onPostgresAt(on, false)))

onPgBouncer("bystanders behind PgBouncer", (on) => register(onPostgresAt(on, true), true))

describe("bystanders on a server", () =>
  register(
    Effect.map(serve({}), (port) => ({
      url: `weft://127.0.0.1:${port}`,
      layer: (url) => RemoteStore.layer({ url })
    }))
  ))
