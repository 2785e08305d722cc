/** What the tests of the inbox share. */
import { it } from "@effect/vitest"
import { Effect, Fiber, Layer, Queue, type Scope } from "effect"
import { TestClock } from "effect/testing"
import { type DJobs, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as InboxCells from "@weft/domain/core/InboxCells"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import type { OnPostgres } from "../services/onPostgres.ts"
import { connect } from "../services/postgres.ts"
import { type StoreLocation, locationAt, storeLayer } from "./withSql/support.ts"

export const session = (url: string) =>
  Effect.map(
    Effect.acquireRelease(
      Effect.promise(() => connect(url)),
      (client) => Effect.promise(() => client.end())
    ),
    (client) => (text: string, values?: Array<unknown>) =>
      Effect.map(Effect.tryPromise({ try: () => client.query(text, values), catch: String }), ({ rows }) => rows)
  )

const toolsAt = Effect.fnUntraced(function* (location: StoreLocation) {
  const sql = yield* session(location.url)
  const { namespace } = location
  return {
    location,
    sql,
    run: ({ text, values }: DJobs.SqlCall) => Effect.map(sql(text, values), ([row]): string => row.id),
    /** Calls `add_job` as a trigger would, with JSON as text. */
    add: (queue: string, value: string, options = "{}", on = sql) =>
      Effect.map(
        on("select weft.add_job($1, $2, $3, $4) as id", [queue, value, options, namespace]),
        ([row]): string => row.id
      ),
    /** Adds the numbers from 1 on, in one group. */
    addMany: (queue: string, count: number) =>
      sql(`select weft.add_job($1, to_jsonb(n), '{"group": "all"}', $2) from generate_series(1, $3) n`, [
        queue,
        namespace,
        count
      ]),
    /** Counts the rows and their id cells. */
    cells: Effect.flatMap(Store, ({ engine }) =>
      Effect.map(engine.backend.read({ keys: [], ranges: [InboxCells.all] }), ({ ranges }) => ranges[0]!.length)
    ),
    inbox: sql("select queue, id, value::text, error from weft.inbox where namespace = $1", [namespace])
  }
})

export type Tools = Effect.Success<ReturnType<typeof toolsAt>>

export const testOn =
  ({ url }: OnPostgres) =>
  (name: string, body: (t: Tools) => Generator<Effect.Effect<unknown, unknown, Store | Scope.Scope>, void, never>) =>
    it.live(name, () => {
      const location = locationAt(url())
      return Effect.flatMap(toolsAt(location), (tools) => Effect.gen(() => body(tools))).pipe(
        Effect.scoped,
        Effect.provide(storeLayer({ ...location, pollInterval: 10 }))
      )
    })

/** Starts a worker, and returns what it gets. */
export const workerOf = Effect.fnUntraced(function* <A>(jobs: DJobs.DJobs<A, unknown, Store>) {
  const got = yield* Queue.unbounded<A>()
  const fiber = yield* Effect.forkScoped(jobs.worker((value) => Queue.offer(got, value)))
  const take = (count: number) => Effect.raceFirst(Queue.takeN(got, count), Fiber.join(fiber))
  return { take, stop: Fiber.interrupt(fiber) }
})

/** No timer of this store ever fires, so only a notification or the poll of the connection can wake its relay. */
export const withoutTimers = (location: StoreLocation, wrap = (same: Backend["Service"]) => same) => {
  const backend = Layer.provide(Layer.effect(Backend, Effect.map(Backend, wrap)), PostgresBackend.layer(location))
  return Effect.provide(Layer.fresh(longLeaseStore(backend)).pipe(Layer.provideMerge(TestClock.layer())))
}

/**
 * Tells when the relay of a queue sleeps. The store wakes a new relay twice: immediately, and when it listens. The
 * relay sleeps when it has read the inbox after both.
 */
export const observeRelay = (queue: string) => {
  const { start } = InboxCells.rangeOf(queue, "waiting")
  let [wakes, wakesHandled] = [0, 0]
  const wrap = (backend: Backend["Service"]): Backend["Service"] => ({
    ...backend,
    inbox: {
      ...backend.inbox!,
      watch: (name, relay) => {
        const wake = () => {
          wakes++
          relay.wake()
        }
        return backend.inbox!.watch(name, { ...relay, wake })
      }
    },
    read: (request) => {
      if (request.ranges[0]?.start !== start) return backend.read(request)
      const before = wakes
      return Effect.tap(backend.read(request), () => Effect.sync(() => (wakesHandled = before)))
    }
  })
  return { wrap, untilAsleep: TestClock.withLive(until(() => wakesHandled >= 2)) }
}
