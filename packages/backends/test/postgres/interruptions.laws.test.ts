/**
 * Interrupts a query to PostgreSQL. The next query on that connection must neither get the old response nor wait for
 * it.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Redacted } from "effect"
import { generousMillis } from "@weft/domain/test/timeouts"
import * as Endpoint from "../../src/internal/postgres/connections/Endpoint.ts"
import * as Server from "../../src/internal/postgres/connections/Server.ts"
import { type OnPostgres, onPgBouncer, onPostgres } from "../services/onPostgres.ts"
import { query } from "../services/postgres.ts"

const statements = { succeeds: "select -1 as n", fails: "select 1 / 0 as n", "never ends": "select pg_sleep(3600)" }

const register =
  (isolation: string) =>
  ({ server: postgres, url }: OnPostgres): void => {
    it.live("the next call gets its own response", () =>
      Effect.gen(function* () {
        const setDefault = `alter role weft set default_transaction_isolation = '${isolation}'`
        yield* Effect.promise(() => query(postgres().url, setDefault))
        const config = { url: Redacted.make(url()), host: "127.0.0.1", port: Number(new URL(url()).port) }
        const endpoint = yield* Endpoint.make([config], "the server", generousMillis)
        const server = yield* Server.make({ endpoint, maxConnections: 1, outageTimeoutMillis: generousMillis })
        for (let n = 0; n < 4; n++) {
          for (const [name, sql] of Object.entries(statements)) {
            yield* server.query("select")
            const call = yield* Effect.forkChild(server.query(sql), { startImmediately: true })
            yield* Effect.andThen(Effect.yieldNow, Fiber.interrupt(call))
            const { rows } = yield* server.query("select $1::int as n", [n])
            assert.deepStrictEqual(rows, [{ n }], `after a statement that ${name}`)
          }
        }
        assert.strictEqual(server.session()!.isReadCommitted, isolation === "read committed")
      })
    )
  }

onPostgres("after an interrupted call", register("read committed"))
onPostgres("after an interrupted call that has begun a transaction", register("serializable"))
onPgBouncer("after an interrupted call behind PgBouncer", register("read committed"))
