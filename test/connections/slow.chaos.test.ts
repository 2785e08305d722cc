/**
 * A process keeps a connection that is only slow, and replaces one that is silent (drops all bytes without closing),
 * even if it looks slow. The tests mostly wait, so they run together.
 */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Fiber, Layer } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Backend } from "@weft/domain/Backend"
import * as Sessions from "@weft/domain/Sessions"
import * as Postgres from "../../packages/backends/test/postgres/operations/support.ts"
import * as Redis from "../../packages/backends/test/redis/support.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { untilTrue } from "../../packages/backends/test/services/kit.ts"
import { startPgBouncer, withoutPgBouncer } from "../../packages/backends/test/services/pgbouncer.ts"
import { type PostgresServer, withoutPostgres } from "../../packages/backends/test/services/postgres.ts"
import { withoutRedis } from "../../packages/backends/test/services/redis.ts"
import { type Network, networkTo } from "./Network.ts"

interface Server {
  readonly port: number
  readonly url: string
}

const openThrough = Effect.fnUntraced(function* (server: Server, query = "") {
  const network = yield* networkTo([server])
  const layer = Layer.provide(Backends.layer(network.through(server.url) + query), network.logger)
  const client = new Redis.Client(Context.get(yield* Layer.build(layer), Backend))
  yield* client.set("first", "1")
  return { network, client, before: yield* client.version, wires: network.open }
})

type Opened = Effect.Success<ReturnType<typeof openThrough>>

const assertKept = ({ network, wires }: Opened): void => {
  assert.isEmpty(network.warnings)
  assert.includeMembers([...network.open], [...wires])
}

/** Waits until the process has sent a text this many times. */
const untilSent = (network: Network, sign: string, times: number) => {
  let count = 0
  network.onRequest = (_, text) => {
    if (text.includes(sign)) count++
    return text
  }
  return untilTrue(`${times} times ${sign}`, () => count >= times || network.warnings.length > 0)
}

/** Commits while `trouble` runs. */
const commitsOnce = Effect.fnUntraced(function* ({ before, client }: Opened, trouble: Effect.Effect<unknown>) {
  const commit = yield* Effect.forkChild(client.commit({ _tag: "Add", key: "counter", delta: 1 }))
  yield* trouble
  assert.deepInclude(yield* Fiber.join(commit), { _tag: "Committed", version: before + 1 })
  assert.strictEqual(yield* client.version, before + 1)
})

const large = "x".repeat(1_000_000)

const largeCalls = Effect.fnUntraced(function* (server: Server) {
  const [writer, reader] = [yield* openThrough(server), yield* openThrough(server)]
  yield* writer.client.set("read", large)
  writer.network.bytesPerSecond = reader.network.bytesPerSecond = large.length / 3
  yield* Effect.all([writer.client.set("written", large), reader.client.get("read")], { concurrency: 2 })
  assertKept(writer)
  assertKept(reader)

  const { client, network } = writer
  network.bytesPerSecond = Infinity
  network.onRequest = (wire, text) => {
    wire.isSilent = network.warnings.length === 0 && text.includes(large.slice(0, 100))
    return text
  }
  yield* client.set("lost", large)
  assert.include(network.warnings[0], "a new connection got one")
})

const largeName = "a large commit or response keeps its connection on a slow link, but not on a silent one"

const shortLeaseName = "a short lease makes the checks of a silent connection more frequent"

/**
 * The time in the warning is a number of checks times their interval, which is a fortieth of the lease. So on any
 * machine, it is a multiple of 97 ms.
 */
const underShortLease = Effect.fnUntraced(function* (server: Server) {
  const opened = yield* Effect.provideService(openThrough(server), Sessions.Lease, 40 * 97)
  for (const wire of opened.wires) wire.isSilent = true
  yield* commitsOnce(opened, Effect.void)
  assert.strictEqual(Number(/within (\d+) ms/.exec(opened.network.warnings[0]!)![1]) % 97, 0)
})

const onRedis = () => {
  it.live(shortLeaseName, () => Effect.flatMap(Redis.serverOf(), underShortLease))

  it.live(largeName, () => Effect.flatMap(Redis.serverOf(), largeCalls))

  it.live.each(["does nothing", "holds back writes"])("a server that %s for a while keeps its connection", (how) =>
    Effect.gen(function* () {
      const server = yield* Redis.serverOf()
      const opened = yield* openThrough(server)
      const { wires } = opened.network
      const count = wires.length
      if (how === "does nothing") yield* Effect.promise(() => server.pause())
      else yield* Redis.ask(server, "CLIENT", "PAUSE", 600_000, "WRITE")
      const trouble = Effect.gen(function* () {
        yield* untilTrue("two probes", () => wires.length >= count + 2)
        server.resume()
        yield* Redis.ask(server, "CLIENT", "UNPAUSE")
      })
      yield* commitsOnce(opened, trouble)
      assertKept(opened)
    })
  )
}

const waitingForStandby = "select pid from pg_stat_activity where wait_event = 'SyncRep' and usename = 'weft'"

const onPostgres = (isPooled: boolean) => () => {
  const start = Effect.gen(function* () {
    const server: PostgresServer = yield* Postgres.startServer()
    const entry: Server = isPooled ? yield* Postgres.scoped(() => startPgBouncer(server)) : server
    return { server, entry }
  })

  it.live(shortLeaseName, () => Effect.flatMap(start, ({ entry }) => underShortLease(entry)))

  it.live(largeName, () => Effect.flatMap(start, ({ entry }) => largeCalls(entry)))

  it.live.each([
    ["the store", "select weft.begin_epoch('default', '', -1, 0)", "is_working", 3],
    ["a table", "lock weft.cells in exclusive mode", "counter", 4]
  ] as const)("a commit that waits for the lock of %s keeps its connection", ([, lock, sign, times]) =>
    Effect.gen(function* () {
      const { entry, server } = yield* start
      const opened = yield* openThrough(entry)
      const holder = yield* Postgres.sessionOf(server.url)
      yield* holder(`begin; ${lock}`)
      yield* commitsOnce(opened, Effect.andThen(untilSent(opened.network, sign, times), holder("commit")))
      assertKept(opened)
    })
  )

  it.live("a commit that waits for its standby is never cancelled, and is sent again only after responseTimeout", () =>
    Effect.gen(function* () {
      const { entry, server } = yield* start
      const opened = yield* openThrough(entry, "?responseTimeout=5s")
      yield* Postgres.untilCommitsWait(server)
      const trouble = Effect.gen(function* () {
        yield* Postgres.untilRow(server, waitingForStandby)
        const first = yield* Postgres.ask(server, waitingForStandby)
        yield* untilTrue("responseTimeout", () => opened.network.warnings.length > 0)
        assert.include(opened.network.warnings.pop(), "(responseTimeout)")
        yield* untilSent(opened.network, "is_working", 2)
        assert.deepStrictEqual(yield* Postgres.ask(server, waitingForStandby), first)
        assert.strictEqual(yield* Effect.orDie(opened.client.version), opened.before)
        yield* Postgres.requireStandby(server, "")
      })
      yield* commitsOnce(opened, trouble)
    })
  )

  it.live("the session of a silent connection is ended if it holds the lock of the store", () =>
    Effect.gen(function* () {
      const { entry, server } = yield* start
      // A role that a session has switched to can neither see nor end the sessions of its user.
      yield* Postgres.ask(
        server,
        "create role owner; grant owner to weft; grant all on database weft to owner; alter role weft set role owner"
      )
      yield* Postgres.ask(server, "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'weft'")
      const opened = yield* openThrough(entry)
      const { network } = opened
      const sync = "S\0\0\0\x04"
      network.onRequest = (wire, text) => {
        wire.isSilent = network.warnings.length === 0 && text.includes("counter") && text.endsWith(sync)
        // The server runs the call, and waits for this last message before it commits.
        return wire.isSilent ? text.slice(0, -sync.length) : text
      }
      yield* commitsOnce(opened, Effect.void)
      assert.include(network.warnings[0], "a new connection got one")
    })
  )
}

describeUnless(withoutRedis(), "Redis", onRedis, { concurrent: true })
describeUnless(withoutPostgres(), "PostgreSQL", onPostgres(false), { concurrent: true })
describeUnless(withoutPgBouncer(), "PgBouncer", onPostgres(true), { concurrent: true })
