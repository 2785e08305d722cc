/**
 * Each row of the inbox becomes exactly one job, even if the worker that relays it is killed in the middle of a commit.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Queue } from "effect"
import { Store } from "@weft/domain/Store"
import { isFullScale } from "@weft/domain/testing/scale"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { query } from "../services/postgres.ts"
import { numbers, type Plan } from "./killedRelay.ts"
import { locationAt, runUntilKilled, untilAllEnded } from "./withSql/support.ts"

/**
 * Delays from sending a commit to the kill. The longest lets the commit take effect, and the relay dies at the reply.
 */
const delaysMillis = isFullScale ? [0, 1, 2, 5, 10, 20, 50, 60_000] : [0, 60_000]

/** A relay commits 200 rows at a time. */
const count = 400 * delaysMillis.length + 50

const program = new URL("killedRelay.ts", import.meta.url)

onPostgres("a relay that is killed", (on) => {
  it.live("leaves each row either in the inbox or as a job, and the next relay keeps their order", () => {
    const place = locationAt(on.url())
    const ask = (sql: string) => Effect.promise(() => query<{ value: number }>(place.url, sql, [place.namespace]))
    const all = Array.from({ length: count }, (_, i) => i + 1)
    return Effect.gen(function* () {
      yield* numbers.pause
      yield* ask(
        `select weft.add_job('numbers', to_jsonb(n), '{"group": "all"}', $1) from generate_series(1, ${count}) n`
      )
      let relayed = 0
      for (const delayMillis of delaysMillis) {
        yield* runUntilKilled(program, { place, delayMillis } satisfies Plan)
        yield* untilAllEnded(on.server())
        // A plain `counts` would relay the rest. All jobs but the first are blocked.
        const { blocked } = yield* Store.runLocked(numbers.counts)
        assert.isAbove(blocked + 1, relayed)
        relayed = blocked + 1
        const rows = yield* ask("select value from weft.inbox where namespace = $1 order by value")
        assert.deepStrictEqual(
          rows.map(({ value }) => value),
          all.slice(relayed)
        )
      }
      const got = yield* Queue.unbounded<number>()
      yield* Effect.andThen(numbers.resume, Effect.forkScoped(numbers.worker((n) => Queue.offer(got, n))))
      assert.deepStrictEqual(yield* Queue.takeN(got, count), all)
    }).pipe(Effect.scoped, Effect.provide(Store.layer(PostgresBackend.layer(place))))
  })
})
