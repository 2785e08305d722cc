/** The clients of `quietClients.ts`. They share this process, because 64 processes would not fit on a small machine. */
import { PgClient } from "@effect/sql-pg"
import { Effect, Layer, Option, Redacted, Schema, Scope } from "effect"
import { PgBoss } from "pg-boss"
import { PostgresBackend, PostgresTx } from "@weft/backends"
import { DJobs, DMap } from "@weft/domain"
import { until } from "../../packages/backends/test/services/kit.ts"
import { serveApplication, range } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import { sqlPool } from "../support/pg.ts"
import { postgresUrl } from "../support/postgresUrl.ts"
import { openStore, openStoreAt } from "../support/store.ts"
import type { Address } from "../support/systems.ts"

interface Work {
  /** Opens a client, and returns its request. */
  readonly open: (client: number) => Promise<() => Promise<unknown>>
  readonly startWorker?: (handler: () => void) => Promise<void>
  /** The number of requests that have taken effect, without the jobs that a worker has completed. */
  readonly stored: () => Promise<number>
}

const HANDLERS = 128
const PG_BOSS_DEFAULT_CONNECTIONS = 10

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
const mails = DJobs.make("mails", { value: Schema.Int })
const insertVisit = "insert into visits values ($1)"

/** Stores with the same address would share their connections. */
const storeOf = (client: number | "shared") =>
  settings.system === "Weft on PostgreSQL"
    ? openStore(PostgresBackend.layer({ url: `${postgresUrl(settings.port)}?application_name=client${client}` }))
    : openStoreAt(settings)

let shared: ReturnType<typeof storeOf> | undefined

/** The store of the worker and of the check. */
const sharedStore = () => (shared ??= storeOf("shared"))

const connect = () => sqlPool(settings.port, 1, "READ COMMITTED")

const numberOf = async (query: string): Promise<number> => {
  const { pool } = connect()
  const { rows } = await pool.query(query)
  await pool.end()
  return Number(rows[0].n)
}

const total = (numbers: ReadonlyArray<number>): number => numbers.reduce((a, b) => a + b)

const startPgBoss = async (connections = 1): Promise<PgBoss> => {
  const options = { connectionString: postgresUrl(settings.port), max: connections, supervise: false, schedule: false }
  const boss = await new PgBoss(options).start()
  await boss.createQueue("mails")
  return boss
}

const inWeft: Omit<Work, "open"> = {
  startWorker: async (handler) => {
    const { run } = await sharedStore()
    void run(mails.worker(() => Effect.sync(handler), { concurrency: HANDLERS }))
  },
  stored: async () => total(Object.values(await (await sharedStore()).run(mails.counts)))
}

const inPgBoss: Omit<Work, "open"> = {
  startWorker: async (handler) => {
    // With its defaults, a worker takes one job in 2 seconds, and would not keep up.
    const options = { batchSize: HANDLERS, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 }
    await (await startPgBoss(PG_BOSS_DEFAULT_CONNECTIONS)).work("mails", options, async (jobs) => jobs.forEach(handler))
  },
  stored: () => numberOf("select count(*) as n from pgboss.job where state <> 'completed'")
}

const updateInWeft: Work = {
  open: async (client) => {
    const { run } = await storeOf(client)
    return () => run(accounts.modifyAt(client, (n) => Option.some(Option.getOrElse(n, () => 0) + 1)))
  },
  stored: async () => total(await (await sharedStore()).run(accounts.values()))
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
  ...inWeft
}

const jobInPgBoss: Work = {
  open: async (client) => {
    const boss = await startPgBoss()
    return () => boss.send("mails", { client })
  },
  ...inPgBoss
}

const rowAndJobBySql: Work = {
  open: async (client) => {
    // The store creates the SQL function.
    await sharedStore()
    const { transact } = connect()
    return () =>
      transact(async (sql) => {
        await sql(insertVisit, client)
        await sql("select weft.add_job('mails', $1::text::jsonb)", `${client}`)
        return true
      })
  },
  ...inWeft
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
  ...inWeft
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
  ...inPgBoss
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
  readonly hasWorker: boolean
}

// The parent passes `Settings`.
const settings = childSettings() as Settings
const { open, startWorker, stored } = works[settings.work]
const requests: Array<() => Promise<unknown>> = []
let [acknowledged, handled] = [0, 0]

const createTables = `create table visits (id int);
create table accounts (id int primary key, n int);
insert into accounts select generate_series(0, 9999), 0;
analyze accounts`

serveApplication({
  load: async () => {
    if (settings.system === "Weft on PostgreSQL") await connect().pool.query(createTables)
    for (const client of range(settings.clients)) requests.push(await open(client))
    if (settings.hasWorker) await startWorker!(() => void handled++)
  },
  once: (client) => requests[client]!().then(() => acknowledged++),
  acknowledged: () => acknowledged,
  stored: async () => {
    if (!settings.hasWorker) return stored()
    await until("the end of all jobs", async () => (await stored()) === 0 || undefined)
    return handled
  },
  counts: () => ({})
})
