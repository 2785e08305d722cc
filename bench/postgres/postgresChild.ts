/** A process with callers, for `postgres.ts`. Each kind of work loads only the libraries that it uses. */
import { serveApplication, type Application, CALLERS } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import type { Address } from "../support/systems.ts"

/** `stored` returns numbers that must each equal the number of acknowledged operations. */
type Work = Omit<Application<ReadonlyArray<number>, never>, "acknowledged">

/** Each caller increments a counter of its own. */
const COUNTERS = 64

const incrementInWeft = async (address: Address): Promise<Work> => {
  const { Effect, Option, Schema } = await import("effect")
  const { DMap, Tx } = await import("@weft/domain")
  const { counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const counters = DMap.make("counters", { key: Schema.Int, value: Schema.Int })
  const increment = (id: number) => Effect.flatMap(counters.get(id), (n) => counters.set(id, Option.getOrThrow(n) + 1))
  return {
    load: () => run(Effect.forEach(Array.from({ length: COUNTERS }), (_, id) => counters.set(id, 0))),
    once: (caller) => run(Tx.transact(increment(caller))),
    stored: async () => [(await run(counters.values())).reduce((a, b) => a + b)],
    counts
  }
}

const incrementByHand = async ({ port }: Address): Promise<Work> => {
  const { counts, pool, transact } = (await import("../support/pg.ts")).sqlPool(port, 10, "SERIALIZABLE")
  return {
    // Without statistics, the planner uses the index. A scan of the table would make all transactions conflict.
    load: () =>
      pool.query(`create table counters (id int primary key, n int) with (autovacuum_enabled = off);
        insert into counters select generate_series(0, ${COUNTERS - 1}), 0`),
    once: (caller) =>
      transact(async (sql) => {
        const [row] = await sql("select n from counters where id = $1", caller)
        await sql("update counters set n = $2 where id = $1", caller, Number(row!["n"]) + 1)
        return true
      }),
    stored: async () => [Number((await pool.query("select sum(n) from counters")).rows[0].sum)],
    counts
  }
}

const createUsers = "create table users (id bigserial primary key, email text not null)"
const insertUser = "insert into users (email) values ($1) returning id::int"
const countUsers = "select count(*)::int from users"
const email = "someone@example.org"

const rowAndJobInWeft = async (address: Address): Promise<Work> => {
  const { Effect, Layer, Redacted, Schema, Scope } = await import("effect")
  const { PgClient } = await import("@effect/sql-pg")
  const { DJobs } = await import("@weft/domain")
  const PostgresTx = await import("@weft/backends/PostgresTx")
  const { counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const client = PgClient.layer({ url: Redacted.make(postgresUrl(address.port)), maxConnections: CALLERS })
  const services = await run(Layer.buildWithScope(client, Scope.makeUnsafe()))
  const sql = await run(Effect.provide(PgClient.PgClient, services))
  const mails = DJobs.make("mails", { value: Schema.Struct({ user: Schema.Int }) })
  const body = Effect.flatMap(sql.unsafe<{ id: number }>(insertUser, [email]), ([row]) => mails.add({ user: row!.id }))
  const signUp = Effect.provide(PostgresTx.transact(body), services)
  return {
    load: () => run(sql.unsafe(createUsers)),
    once: () => run(signUp),
    stored: async () => [
      (await run(sql.unsafe<{ count: number }>(countUsers)))[0]!.count,
      Object.values(await run(mails.counts)).reduce((a, b) => a + b)
    ],
    counts
  }
}

const rowAndJobInGraphile = async ({ port }: Address): Promise<Work> => {
  const { Pool } = await import("pg")
  const { Logger, runMigrations } = await import("graphile-worker")
  const pool = new Pool({ connectionString: postgresUrl(port), max: CALLERS })
  const count = async (text: string): Promise<number> => (await pool.query(text)).rows[0].count
  return {
    load: async () => {
      await runMigrations({ connectionString: postgresUrl(port), logger: new Logger(() => () => {}) })
      await pool.query(createUsers)
    },
    once: async () => {
      const client = await pool.connect()
      await client.query("begin")
      const { rows } = await client.query({ name: "user", text: insertUser, values: [email] })
      const addJob = "select from graphile_worker.add_job('mail', $1)"
      await client.query({ name: "job", text: addJob, values: [{ user: rows[0].id }] })
      await client.query("commit")
      client.release()
    },
    stored: async () => [await count(countUsers), await count("select count(*)::int from graphile_worker.jobs")],
    counts: () => ({})
  }
}

const works = { incrementInWeft, incrementByHand, rowAndJobInWeft, rowAndJobInGraphile }

export interface Settings extends Address {
  readonly work: keyof typeof works
}

// The parent passes `Settings`.
const settings = childSettings() as Settings
const work = await works[settings.work](settings)
let acknowledged = 0

serveApplication({
  ...work,
  once: (caller) => work.once(caller).then(() => acknowledged++),
  acknowledged: () => acknowledged
})
