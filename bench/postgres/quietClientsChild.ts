/** The clients of `quietClients.ts`. They share this process, because 64 processes would not fit on a small machine. */
import { PgClient } from "@effect/sql-pg"
import { Effect, Layer, Option, Redacted, Schema, Scope } from "effect"
import { PgBoss } from "pg-boss"
import { PostgresBackend, PostgresTx } from "@weft/backends"
import { DJobs, DMap } from "@weft/domain"
import { serveApplication, range } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import { sqlPool } from "../support/pg.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import { openStore, openStoreAt } from "../support/store.ts"
import type { Address } from "../support/systems.ts"

interface Work {
  /** Opens a client, and returns its request. */
  readonly open: (client: number) => Promise<() => Promise<unknown>>
  /** The number of requests that have taken effect. */
  readonly stored: () => Promise<number>
}

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
const mails = DJobs.make("mails", { value: Schema.Int })
const insertVisit = "insert into visits values ($1)"

/** Stores with the same address would share their connections. */
const storeOf = (client: number) =>
  settings.system === "Weft on PostgreSQL"
    ? openStore(PostgresBackend.layer({ url: `${postgresUrl(settings.port)}?application_name=client${client}` }))
    : openStoreAt(settings)

const connect = () => sqlPool(settings.port, 1, "READ COMMITTED")

const numberOf = async (query: string): Promise<number> => Number((await connect().pool.query(query)).rows[0].n)

const total = (numbers: ReadonlyArray<number>): number => numbers.reduce((a, b) => a + b)

const jobsInWeft = async () => total(Object.values(await (await storeOf(0)).run(mails.counts)))

const jobsInPgBoss = () => numberOf("select count(*) as n from pgboss.job")

const startPgBoss = async (): Promise<PgBoss> => {
  const options = { connectionString: postgresUrl(settings.port), max: 1, supervise: false, schedule: false }
  const boss = await new PgBoss(options).start()
  await boss.createQueue("mails")
  return boss
}

const updateInWeft: Work = {
  open: async (client) => {
    const { run } = await storeOf(client)
    return () => run(accounts.modifyAt(client, (n) => Option.some(Option.getOrElse(n, () => 0) + 1)))
  },
  stored: async () => total(await (await storeOf(0)).run(accounts.values()))
}

const updateByHand: Work = {
  open: async (client) => {
    const { transact } = connect()
    return () =>
      transact(async (sql) => {
        const [row] = await sql("select n from accounts where id = $1 for update", client)
        await sql("update accounts set n = $2 where id = $1", client, Number(row!["n"]) + 1)
        return true
      })
  },
  stored: () => numberOf("select sum(n) as n from accounts")
}

const jobInWeft: Work = {
  open: async (client) => {
    const { run } = await storeOf(client)
    return () => run(mails.add(client))
  },
  stored: jobsInWeft
}

const jobInPgBoss: Work = {
  open: async (client) => {
    const boss = await startPgBoss()
    return () => boss.send("mails", { client })
  },
  stored: jobsInPgBoss
}

let handledJobs = 0

const rowAndJobBySql: Work = {
  open: async (client) => {
    if (client === 0) {
      // Whether `add_job` must notify depends on the worker, so one runs beside the clients.
      const { run } = await storeOf(client)
      void run(mails.worker(() => Effect.sync(() => void handledJobs++), { concurrency: 128 }))
    }
    const { transact } = connect()
    return () =>
      transact(async (sql) => {
        await sql(insertVisit, client)
        await sql("select weft.add_job('mails', $1::text::jsonb)", `${client}`)
        return true
      })
  },
  stored: async () => {
    const { run } = await storeOf(0)
    await run(Effect.repeat(mails.counts, { until: (counts) => total(Object.values(counts)) === 0 }))
    return handledJobs
  }
}

const rowAndJobByPostgresTx: Work = {
  open: async (client) => {
    const { run } = await storeOf(client)
    const layer = PgClient.layer({ url: Redacted.make(postgresUrl(settings.port)), maxConnections: 1 })
    const services = await run(Layer.buildWithScope(layer, Scope.makeUnsafe()))
    const body = Effect.flatMap(PgClient.PgClient, (sql) =>
      Effect.andThen(sql.unsafe(insertVisit, [client]), mails.add(client))
    )
    return () => run(Effect.provide(PostgresTx.transact(body), services))
  },
  stored: jobsInWeft
}

const rowAndJobInPgBoss: Work = {
  open: async (client) => {
    const [boss, { transact }] = [await startPgBoss(), connect()]
    return () =>
      transact(async (sql) => {
        await sql(insertVisit, client)
        const executeSql = async (text: string, values: Array<unknown> = []) => ({
          rows: [...(await sql(text, ...values))]
        })
        await boss.send("mails", { client }, { db: { executeSql } })
        return true
      })
  },
  stored: jobsInPgBoss
}

const works = {
  updateInWeft,
  updateByHand,
  jobInWeft,
  jobInPgBoss,
  rowAndJobBySql,
  rowAndJobByPostgresTx,
  rowAndJobInPgBoss
}

export interface Settings extends Address {
  readonly work: keyof typeof works
  readonly clients: number
}

// The parent passes `Settings`.
const settings = childSettings() as Settings
const { open, stored } = works[settings.work]
const requests: Array<() => Promise<unknown>> = []
let acknowledged = 0

const createTables = `create table visits (id int);
create table accounts (id int primary key, n int);
insert into accounts select generate_series(0, 9999), 0;
analyze accounts`

serveApplication({
  load: async () => {
    if (settings.system === "Weft on PostgreSQL") await connect().pool.query(createTables)
    for (const client of range(settings.clients)) requests.push(await open(client))
  },
  once: (client) => requests[client]!().then(() => acknowledged++),
  acknowledged: () => acknowledged,
  stored,
  counts: () => ({})
})
