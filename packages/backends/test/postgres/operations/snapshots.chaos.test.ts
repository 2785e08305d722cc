/**
 * An open snapshot of another application keeps PostgreSQL from vacuuming dead rows. The number of pages that maps,
 * counters and jobs touch must stay bounded meanwhile.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Queue, Schema, type Scope } from "effect"
import { DCounter, DJobs, DMap, type Store } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import * as PostgresBackend from "../../../src/PostgresBackend.ts"
import { withPostgres } from "../../services/onPostgres.ts"
import { isolated, startServer, sessionOf } from "./support.ts"

const [operations, maxGrowth] = isFullScale ? [30_000, 2] : [3000, 1.6]
const sample = 200

const users = DMap.make("users", { key: Schema.Int, value: Schema.String })
const visits = DCounter.make("visits")
const mails = DJobs.make("mails", { value: Schema.Int })

type Sql = (text: string) => Effect.Effect<unknown>
type Operation = (n: number, sql: Sql) => Effect.Effect<unknown, unknown, Store>

const withWorker = Effect.fnUntraced(function* (add: Operation) {
  const done = yield* Queue.unbounded<number>()
  yield* Effect.forkScoped(mails.worker((n) => Effect.asVoid(Queue.offer(done, n)), { concurrency: 4 }))
  return (n: number, sql: Sql) => Effect.andThen(add(n, sql), Queue.take(done))
})

const workloads: Record<string, Effect.Effect<Operation, never, Store | Scope.Scope>> = {
  "an insert into a map": Effect.succeed((n) => users.set(n, "x".repeat(100))),
  "an addition to a counter, and its read": Effect.succeed(() => Effect.andThen(visits.add(1), visits.get)),
  "a job": withWorker((n) => mails.add(n)),
  "a job that SQL adds": withWorker((n, sql) => sql(`select weft.add_job('mails', '${n}')`))
}

const pagesSql = `select sum(shared_blks_hit + shared_blks_read)::int as pages
from pg_stat_statements where userid = 'weft'::regrole`

withPostgres(`after ${operations} operations under an open snapshot`, () => {
  for (const [name, start] of Object.entries(workloads))
    it.live(
      `${name} touches at most ${maxGrowth} times as many pages as before`,
      () =>
        Effect.gen(function* () {
          const server = yield* startServer({ shared_preload_libraries: "pg_stat_statements", autovacuum: "off" })
          const [admin, other] = [yield* sessionOf(server.superuserUrl), yield* sessionOf(server.url)]
          yield* admin("create extension pg_stat_statements")
          const measure = Effect.gen(function* () {
            const operation = yield* start
            const sql = yield* sessionOf(server.url)
            let count = 0
            const next = Effect.suspend(() => operation(count++, sql))
            const pagesOf = Effect.fnUntraced(function* (times: number) {
              yield* admin("select pg_stat_statements_reset()")
              yield* Effect.replicateEffect(next, times, { discard: true })
              return Number((yield* admin(pagesSql)).rows[0].pages) / times
            })
            const before = yield* Effect.andThen(pagesOf(sample), pagesOf(sample))
            yield* other("begin isolation level repeatable read; select 1")
            const after = yield* Effect.andThen(pagesOf(operations), pagesOf(sample))
            console.log(`${name}: ${before} pages before, ${after} after`)
            assert.isAtMost(after, maxGrowth * before)
          })
          // A new connection reads many pages of the catalog.
          const backend = PostgresBackend.layer(isolated(server.url, { maxConnections: 1 }))
          yield* Effect.provide(Effect.scoped(measure), longLeaseStore(backend))
        }),
      900_000
    )
})
