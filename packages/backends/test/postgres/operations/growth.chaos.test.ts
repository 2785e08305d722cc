/**
 * The number of pages that a call touches must not grow with PostgreSQL's dead rows or stale statistics. Also tests the
 * largest keys and rows.
 */
import { createHash } from "node:crypto"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import type { Write } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"
import { value } from "../../file/support.ts"
import { type Client, nextChange } from "../../redis/support.ts"
import { withPostgres } from "../../services/onPostgres.ts"
import type { Settings } from "../../services/postgres.ts"
import { ask, open, startServer, sessionOf, untilRow } from "./support.ts"

/** A store with one connection, and a function that returns the pages that the server touches for each call of an effect. */
const counting = Effect.fnUntraced(function* (settings: Settings) {
  const server = yield* startServer({ shared_preload_libraries: "pg_stat_statements", ...settings })
  yield* ask(server, "create extension pg_stat_statements")
  const client = yield* open(server.url, { maxConnections: 1 })
  const admin = yield* sessionOf(server.superuserUrl)
  const pagesOnce = Effect.fnUntraced(function* <E>(effect: Effect.Effect<unknown, E>) {
    yield* admin("select pg_stat_statements_reset()")
    yield* effect
    const { rows } = yield* admin(
      "select sum(shared_blks_hit + shared_blks_read)::int as pages from pg_stat_statements where userid = 'weft'::regrole"
    )
    assert.isAbove(rows[0].pages, 0)
    return Number(rows[0].pages)
  })
  // The least of several, because a call may also load the catalog, or trim the log.
  const pagesOf = <E>(effect: Effect.Effect<unknown, E>) =>
    Effect.map(Effect.replicateEffect(pagesOnce(effect), 10), (pages) => Math.min(...pages))
  return { server, client, pagesOf }
})

const set = (key: string): Write => ({ _tag: "Set", key, value: value("x") })

const keys = (prefix: string, count: number) => Array.from({ length: count }, (_, i) => `${prefix}${100_000 + i}`)

/** Commits as the engine does: each request acknowledges the outcomes of all earlier ones. */
const committer = Effect.fnUntraced(function* (client: Client) {
  const base = yield* client.version
  return (...writes: ReadonlyArray<Write>) =>
    Effect.suspend(() => {
      const request = client.request(base, writes)
      return client.store.commit([{ ...request, resolvedBelow: request.id!.sequence }])
    }).pipe(Effect.map(([reply]) => assert.strictEqual(reply!._tag, "Committed")))
})

const openSnapshot = "begin isolation level repeatable read; select 1"

withPostgres("PostgreSQL with dead rows", () => {
  it.live("while another application keeps a snapshot open, a commit costs no more than before", () =>
    Effect.gen(function* () {
      const { client, pagesOf, server } = yield* counting({ autovacuum: "off" })
      const commit = yield* committer(client)
      let count = 0
      const next = Effect.suspend(() => commit(set(`key${count++}`)))
      yield* Effect.replicateEffect(next, 300)
      const before = yield* pagesOf(next)
      yield* (yield* sessionOf(server.url))(openSnapshot)
      yield* Effect.replicateEffect(next, 1000)
      // An index may have grown by a level.
      assert.isAtMost(yield* pagesOf(next), before + 10)
    })
  )

  it.live("a client's first commit costs no more after thousands of clients, and old clients are evicted", () =>
    Effect.gen(function* () {
      const { client, pagesOf, server } = yield* counting({ autovacuum: "off" })
      const { clients } = client.store.capabilities.limits
      let count = 0
      const processes = (length: number) =>
        Effect.flatMap(client.version, (base) => {
          const first = () => client.request(base, [set("key")], { id: { client: `${count++}`, sequence: 0 } })
          return client.store.commit(Array.from({ length }, first))
        })
      const before = yield* pagesOf(processes(1))
      yield* (yield* sessionOf(server.url))(openSnapshot)
      yield* Effect.replicateEffect(processes(250), (1.3 * clients) / 250)
      assert.isAtMost(yield* pagesOf(processes(1)), before + 40)
      assert.isBelow((yield* ask(server, "select from weft.clients")).length, 1.1 * clients)
    })
  )

  it.live("takes and reads at the front of a queue don't scan the items that were taken before", () =>
    Effect.gen(function* () {
      const { client, pagesOf, server } = yield* counting({ autovacuum: "off" })
      const commit = yield* committer(client)
      const other = yield* committer(yield* open(server.url))
      const take = (limit: number): Write => ({ _tag: "Take", from: "q", limit, to: undefined, suffix: "" })
      const read = client.store.read({ keys: [], ranges: [{ start: "qa", end: "r", limit: 1 }] })
      const round = Effect.all([other(take(1)), commit(take(1)), other(take(1)), read])
      for (const prefix of ["qa", "qb", "qc"]) yield* commit(...keys(prefix, 4000).map(set))
      const before = yield* pagesOf(round)
      yield* (yield* sessionOf(server.url))(openSnapshot)
      yield* Effect.replicateEffect(commit(take(500)), 20)
      assert.isAtMost(yield* pagesOf(round), before + 20)
    })
  )

  it.live("a range that is new to a process is slow under an open snapshot, and recovers by itself afterwards", () =>
    Effect.gen(function* () {
      // Only the settings of Weft's tables start a vacuum.
      const never = { autovacuum_vacuum_threshold: 2e9, autovacuum_vacuum_insert_threshold: -1 }
      const { client, pagesOf, server } = yield* counting({ autovacuum_naptime: 1, ...never })
      const commit = yield* committer(client)
      const other = yield* sessionOf(server.url)
      let reads = 0
      const front = Effect.suspend(() =>
        client.store.read({ keys: [], ranges: [{ start: `q${++reads}`, end: "r", limit: 1 }] })
      )
      for (const prefix of ["qa", "qb"]) yield* commit(...keys(prefix, 4000).map(set))
      yield* commit(set("qz"))
      const before = yield* pagesOf(front)
      yield* other(openSnapshot)
      for (const prefix of ["qa", "qb"])
        yield* commit(...keys(prefix, 4000).map((key): Write => ({ _tag: "Delete", key })))
      assert.isAbove(yield* pagesOf(front), before + 50)
      yield* other("commit")
      // A session reports its counts of rows when it ends, at the latest.
      yield* ask(server, "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'weft'")
      yield* untilRow(
        server,
        `select from pg_stat_user_tables
         where relname = 'cells' and autovacuum_count > 0 and n_tup_del >= 8000 and n_dead_tup < 100`
      )
      assert.isAtMost(yield* pagesOf(front), before + 10)
    })
  )

  it.live("query plans made for nearly empty tables stay cheap, even if the server disables index scans", () =>
    Effect.gen(function* () {
      const turnedOff = { enable_indexscan: "off", enable_tidscan: "off", enable_nestloop: "off" }
      const { client, pagesOf, server } = yield* counting({ autovacuum: "off", ...turnedOff })
      const commit = yield* committer(client)
      let count = 0
      const transaction = Effect.suspend(() => {
        const key = `a${count++}`
        const read = client.store.read({ keys: [key], ranges: [{ start: key, end: "b", limit: 1 }] })
        return Effect.andThen(read, commit(set(key), set("updated"), { _tag: "Delete", key: `a${count - 2}` }))
      })
      yield* transaction
      yield* ask(server, "analyze weft.cells, weft.log, weft.clients, weft.stores, weft.crash_sentinels")
      const before = yield* pagesOf(transaction)
      // They fill 300 pages.
      yield* ask(
        server,
        `insert into weft.cells select id, convert_to('z' || n, 'utf8'), 1, repeat('x', 200)::bytea
         from weft.stores, generate_series(1, 10000) n`
      )
      assert.isAtMost(yield* pagesOf(transaction), before + 50)
    })
  )
})

/** Bytes that can't be compressed. An index takes much longer keys if they can. */
const noise = (length: number): Buffer => createHash("shake256", { outputLength: length }).update("noise").digest()

withPostgres("the largest keys and rows of PostgreSQL", () => {
  it.live("the longest key is stored, and a longer key is refused with an error that names keyBytes", () =>
    Effect.gen(function* () {
      const client = yield* open((yield* startServer()).url, { limits: { keyBytes: 4096 } })
      const { keyBytes } = client.store.capabilities.limits
      const key = `k${noise(keyBytes - 1).toString("latin1")}`
      yield* client.set(key, "1")
      assert.strictEqual(yield* client.get(key), "1")
      assert.include(JSON.stringify(yield* client.set(`${key}k`, "1")), "keyBytes")
    })
  )

  it.live("reads and streams get rows above the 16 MiB at which the driver would close its connection", () =>
    Effect.gen(function* () {
      const server = yield* startServer()
      const [writer, reader] = [yield* open(server.url), yield* open(server.url, { outageTimeout: 0 })]
      const large = new Value(new Uint8Array(6 * 1024 * 1024))
      const before = yield* writer.version
      const written = ["a", "b", "c"]
      yield* writer.commit(...written.map((key): Write => ({ _tag: "Set", key, value: large })))
      const { cells } = yield* reader.store.read({ keys: written, ranges: [] })
      assert.deepStrictEqual(
        cells.map((cell) => cell?.value.bytes.length),
        written.map(() => large.bytes.length)
      )
      assert.deepInclude(yield* nextChange(reader, before), { _tag: "Commit", version: before + 1 })
    })
  )
})
