/**
 * What jobs cost a PostgreSQL server, in bytes of WAL, statements and rows, and how large values are stored: in
 * separate rows, to which cells refer. A dispatch is the commit in which a worker completes jobs and takes new ones.
 * The fast path is in `fastPath/Changes.ts`.
 */
import { createHash } from "node:crypto"
import { assert, it } from "@effect/vitest"
import { type Context, Effect, Layer, Schema, Stream } from "effect"
import { DJobs, type Store } from "@weft/domain"
import type { Write } from "@weft/domain/core/commits/Commit"
import { until } from "@weft/domain/test/until"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import { CircuitBreaker, MakeCircuitBreaker } from "../../src/internal/postgres/fastPath/CircuitBreaker.ts"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { textOf, value } from "../file/support.ts"
import { onPostgres, withPostgres } from "../services/onPostgres.ts"
import { isolated, ask, open, startServer } from "./operations/support.ts"

/** Text that can't be compressed. */
const noise = (seed: number, length: number): string =>
  createHash("shake256", { outputLength: length }).update(`${seed}`).digest("base64").slice(0, length)

const statistics = { shared_preload_libraries: "pg_stat_statements", "pg_stat_statements.track": "all" }

/** A server, and a function that sums up the statements that an effect has caused, also those within functions. */
const counting = Effect.gen(function* () {
  // After a checkpoint, the first change of each page would write all of it.
  const server = yield* startServer({ ...statistics, autovacuum: "off", full_page_writes: "off" })
  yield* ask(server, "create extension pg_stat_statements")
  const costOf = Effect.fnUntraced(function* <E, R>(effect: Effect.Effect<unknown, E, R>) {
    yield* ask(server, "select pg_stat_statements_reset()")
    yield* effect
    const [sums] = yield* ask<Record<"walBytes" | "pages" | "statements" | "fast" | "slow" | "fastInserts", number>>(
      server,
      `select sum(wal_bytes) filter (where toplevel)::int as "walBytes", sum(calls) filter (where not toplevel)::int as statements,
         sum(shared_blks_hit + shared_blks_read) filter (where toplevel)::int as pages,
         coalesce(sum(calls) filter (where query like '%commit_changes(%'), 0)::int as fast,
         coalesce(sum(calls) filter (where query like '%commit_batch(%'), 0)::int as slow,
         coalesce(sum(rows) filter (where query like 'insert%c.address is null'), 0)::int as "fastInserts"
       from pg_stat_statements where userid = 'weft'::regrole`
    )
    return sums!
  })
  return { server, costOf }
})

const mails = DJobs.make("mails", { value: Schema.String })

/** Runs this many jobs, with a worker in each store. */
const runAll = Effect.fnUntraced(function* (stores: ReadonlyArray<Context.Context<Store>>, count: number) {
  let done = 0
  // On a busy machine, prefetched jobs would be given back, and so be written again.
  const worker = mails.worker(() => Effect.sync(() => void done++), { concurrency: 32, prefetch: 0 })
  for (const store of stores) yield* Effect.forkScoped(Effect.provide(worker, store))
  yield* until(() => done === count)
}, Effect.scoped)

withPostgres("the cost of calls on PostgreSQL", () => {
  it.live("a job writes its value about once, and its dispatch is a few statements on the fast path", () =>
    Effect.gen(function* () {
      const { costOf, server } = yield* counting
      const count = 640
      // pg-boss writes 1.7 kB for a job of 100 bytes, and 5.9 kB for one of 1.5 kB.
      for (const [bytes, maxWalBytes] of [
        [100, 2200],
        [1500, 3500]
      ] as const) {
        const stores = yield* Effect.forEach([1, 2], () =>
          Layer.build(
            longLeaseStore(PostgresBackend.layer(isolated(server.url, { namespace: `${bytes}` })), {
              reportInterval: 0
            })
          )
        )
        // A job with a given id has a further cell.
        const jobs = Array.from({ length: count }, (_, i) => ({
          value: noise(i, bytes),
          id: i % 8 === 0 ? `${i}` : undefined
        }))
        const added = yield* costOf(Effect.provide(mails.addMany(jobs), stores[0]!))
        const run = yield* costOf(runAll(stores, count))
        assert.isBelow((added.walBytes + run.walBytes) / count, maxWalBytes)
        // Some dispatches miss the fast path, such as a worker's second one, which unregisters it as idle.
        assert.isAbove(run.fastInserts, count / 2)
      }
    }).pipe(
      Effect.provideService(MakeCircuitBreaker, () => Object.assign(new CircuitBreaker(), { mayTry: () => true }))
    )
  )

  it.live("a single read or commit costs a few statements, even while another process writes", () =>
    Effect.gen(function* () {
      const { costOf, server } = yield* counting
      const [client, other] = [yield* open(server.url), yield* open(server.url)]
      const base = yield* client.version
      let resolvedBelow = 0
      const add = Effect.suspend(() =>
        client.store.commit([
          client.request(base, [{ _tag: "Add", key: "a", delta: 1 }], { resolvedBelow: resolvedBelow++ })
        ])
      )
      // Any one commit may trim the log.
      const statementsOf = <E>(call: Effect.Effect<unknown, E>) =>
        Effect.map(Effect.replicateEffect(Effect.andThen(other.set("b", "1"), costOf(call)), 4), (costs) =>
          Math.min(...costs.map(({ statements }) => statements))
        )
      // Reads only the head: the row with the store's version. An empty cache subscribes to no channel, so the log is
      // not searched.
      assert.strictEqual(yield* statementsOf(client.version), 1)
      // The head, the cell and the client's row, updates of these two, the log, and a receipt (durability marker)
      // unless the machine is slow.
      assert.isAtMost(yield* statementsOf(add), 7)
      // The head, the keys for the read cache, and the cell.
      assert.strictEqual(yield* statementsOf(client.get("b")), 3)
    })
  )

  it.live("a dispatch of 200 cells costs a few statements, and pages per take don't grow with the batch", () =>
    Effect.gen(function* () {
      const { costOf, server } = yield* counting
      const client = yield* open(server.url, { maxConnections: 1 })
      const base = yield* client.version
      const costOfBatch = (batch: ReadonlyArray<ReadonlyArray<Write>>) =>
        costOf(client.store.commit(batch.map((writes) => client.request(base, writes))))
      const keys = (prefix: string, count: number) => Array.from({ length: count }, (_, i) => `${prefix}${10_000 + i}`)
      const take = (limit: number, suffix = "!"): Write => ({ _tag: "Take", from: "w", to: "a", suffix, limit })
      yield* costOfBatch([keys("w", 2000).map((key) => ({ _tag: "Set", key, value: value("job") }))])
      yield* costOfBatch([[take(200, "?")]])
      const deletions = keys("a", 200).map((key): Write => ({ _tag: "Delete", key: `${key}?` }))
      const dispatch = yield* costOfBatch([[...deletions, { _tag: "Add", key: "done", delta: 200 }, take(200)]])
      assert.deepInclude(dispatch, { fast: 1, slow: 0 })
      // Two more if it trims the log.
      assert.isAtMost(dispatch.statements, 9 + 2)

      // A worker that prefetches also assumes that no urgent job waits.
      const ranges = [{ start: "w", end: "w0", version: -1, entries: [] }]
      const writes: ReadonlyArray<Write> = [{ _tag: "Add", key: "done", delta: 1 }, take(200, "#")]
      const prefetch = yield* costOf(client.store.commit([client.request(base, writes, { ranges })]))
      assert.deepInclude(prefetch, { fast: 1, slow: 0 })

      const pagesOfTakes = (count: number) =>
        Effect.map(costOfBatch(Array.from({ length: count }, () => [take(1)])), ({ pages }) => pages / count)
      assert.isBelow(yield* pagesOfTakes(1000), 1.5 * (yield* pagesOfTakes(100)))
    })
  )
})

onPostgres("large values on PostgreSQL", ({ fresh, server, url }) => {
  const setUp = Effect.gen(function* () {
    const { schema } = fresh()
    const client = yield* open(url(), { schema, limits: { recentCommits: 4 } })
    const stored = Effect.map(
      ask(server(), `select from ${schema}.cells where length(value) > 1000`),
      ({ length }) => length
    )
    return { client, schema, stored }
  })

  it.live("a value of 1.5 kB is stored inline, unless it is appended", () =>
    Effect.gen(function* () {
      const { client, schema } = yield* setUp
      const references = ask(server(), `select from ${schema}.cells where value >= '\\xff' and length(value) = 23`)
      yield* client.set("a", noise(1, 1500))
      assert.lengthOf(yield* references, 0)
      yield* client.commit({ _tag: "Append", prefix: "b", index: 0, suffix: "", value: value(noise(2, 1500)) })
      assert.lengthOf(yield* references, 1)
    })
  )

  it.live("a large value is kept while a cell or the log refers to it, even if a take moves it", () =>
    Effect.gen(function* () {
      const { client, stored } = yield* setUp
      const from = yield* client.version
      yield* client.set("a1", noise(1, 2000))
      yield* client.commit({ _tag: "Take", from: "a", to: "b", suffix: "", limit: 1 })
      yield* client.set("b1", noise(2, 2000))
      assert.strictEqual(yield* stored, 2)
      const commits = yield* Stream.runCollect(Stream.take(client.store.changes({ from, values: true }), 3))
      const changes = commits.flatMap((each) => (each._tag === "Commit" ? each.changes : []))
      const [first, second] = [noise(1, 2000), noise(2, 2000)]
      assert.deepStrictEqual(
        changes.flatMap(({ after, before }) => [textOf(before?.value), textOf(after?.value)]),
        [undefined, first, first, undefined, undefined, first, first, second]
      )
      yield* Effect.replicateEffect(client.set("other", "1"), 6)
      assert.strictEqual(yield* stored, 1)
    })
  )

  it.live("a new epoch or an emptied log deletes overwritten large values, and drop_store deletes all", () =>
    Effect.gen(function* () {
      const { client, schema, stored } = yield* setUp
      const overwrite = Effect.forEach([1, 2], (seed) => client.set("a", noise(seed, 2000)))
      yield* Effect.andThen(overwrite, client.store.raiseEpoch!(yield* client.version))
      assert.strictEqual(yield* stored, 1)
      yield* Effect.all([overwrite, ask(server(), `truncate ${schema}.log`), client.version])
      assert.deepStrictEqual([yield* stored, yield* client.get("a")], [1, noise(2, 2000)])
      yield* ask(server(), `select ${schema}.drop_store('default')`)
      assert.strictEqual(yield* stored, 0)
    })
  )

  it.live("a change stream with values gets a Gap for a batch whose values exceed one response", () =>
    Effect.gen(function* () {
      const { client, schema } = yield* setUp
      yield* Effect.forEach([1, 2], (i) => client.set(`a${i}`, noise(i, 2000)))
      // The last four bytes of a reference are the size of its value. These now claim 256 MiB each.
      const claimed = (column: string) =>
        `update ${schema}.cells set ${column} = overlay(${column} placing '\\x10000000' from 20) where ${column} >= '\\xff'`
      yield* ask(server(), `${claimed("key")}; ${claimed("value")}`)
      const from = yield* client.version
      yield* client.commit({ _tag: "DeleteRange", start: "a", end: "b" })
      const first = (values: boolean) => Stream.runCollect(Stream.take(client.store.changes({ from, values }), 1))
      assert.deepStrictEqual(yield* first(true), [{ _tag: "Gap", from, to: from + 1, reason: "trimmed" }])
      assert.strictEqual((yield* first(false))[0]!._tag, "Commit")
    })
  )

  it.live("a large value whose row is gone is reported as corrupt", () =>
    Effect.gen(function* () {
      const { client, schema } = yield* setUp
      yield* client.set("a", noise(1, 2000))
      yield* ask(server(), `delete from ${schema}.cells where length(value) > 1000`)
      const other = yield* open(url(), { schema })
      assert.strictEqual((yield* Effect.flip(other.get("a"))).reason._tag, "Corrupt")
    })
  )
})
