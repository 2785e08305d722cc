/** The real SQL clients, each with its own API for what the tests do to the table `users`. */
import { Effect } from "effect"
import { Pool } from "pg"
import type { SqlCall } from "@weft/domain/DJobs"
import { generousMillis } from "@weft/domain/test/timeouts"
import * as PostgresTx from "../../../../src/PostgresTx.ts"

export interface Client<T = any> {
  readonly driver: PostgresTx.Driver<T>
  /** The client itself. It takes the place of `tx` for a statement outside of any transaction. */
  readonly pool: unknown
  readonly insert: (tx: T, name: string) => PromiseLike<unknown>
  /** Sends the result of `toSql`. */
  readonly call: (tx: T, call: SqlCall) => PromiseLike<unknown>
  /** Runs `body` in a savepoint of the client itself. */
  readonly savepoint: (tx: T, body: (inner: T) => Promise<unknown>) => Promise<unknown>
  /** Makes a driver of a transaction instead of the client. */
  readonly driverOf: (tx: T) => unknown
  readonly close: () => Promise<unknown>
}

const ignore = () => {}

/** Drizzle and Kysely leave it to the application to listen to a connection that is in use. */
const listeningPool = (url: string, max: number, waitMillis?: number) =>
  new Pool({ connectionString: url, max, connectionTimeoutMillis: waitMillis })
    .on("error", ignore)
    .on("connect", (each) => each.on("error", ignore))

/** For the clients that have no nested transactions. */
const savepointBy =
  <T>(send: (tx: T, sql: string) => Promise<unknown>): Client<T>["savepoint"] =>
  async (tx, body) => {
    await send(tx, "savepoint own")
    await body(tx).catch(async (error: unknown) => {
      await send(tx, "rollback to own")
      throw error
    })
  }

const client = <T>(driver: PostgresTx.Driver<T>, rest: Omit<Client<NoInfer<T>>, "driver">): Client => ({
  driver,
  ...rest
})

const drizzleTable = async () => {
  const { pgTable, text } = await import("drizzle-orm/pg-core")
  const { sql } = await import("drizzle-orm")
  return { sql, users: pgTable("users", { name: text().notNull() }) }
}

/** Each loads its package only when it is used, because some tests start many processes. */
const opening = {
  pg: async (url: string, max: number, waitMillis?: number) => {
    const pool = new Pool({ connectionString: url, max, connectionTimeoutMillis: waitMillis }).on("error", ignore)
    return client(PostgresTx.pg(pool), {
      pool,
      insert: (tx, name) => tx.query("insert into users values ($1)", [name]),
      call: (tx, { text, values }) => tx.query(text, values),
      savepoint: savepointBy((tx, sql) => tx.query(sql)),
      driverOf: (tx) => PostgresTx.pg(tx as never),
      close: () => pool.end()
    })
  },
  Drizzle: async (url: string, max: number, waitMillis?: number) => {
    const [{ drizzle }, { sql, users }] = await Promise.all([import("drizzle-orm/node-postgres"), drizzleTable()])
    const db = drizzle(listeningPool(url, max, waitMillis))
    return client(PostgresTx.drizzle(db), {
      pool: db,
      insert: (tx, name) => tx.insert(users).values({ name }),
      call: (tx, { strings, values }) => tx.execute(sql(strings, ...values)),
      savepoint: (tx, body) => tx.transaction(body),
      driverOf: (tx) => PostgresTx.drizzle(tx),
      close: () => db.$client.end()
    })
  },
  "Drizzle on Postgres.js": async (url: string, max: number, waitMillis?: number) => {
    const [{ drizzle }, { sql, users }] = await Promise.all([import("drizzle-orm/postgres-js"), drizzleTable()])
    const { default: postgres } = await import("postgres")
    const db = drizzle(
      postgres(url, { max, queue_timeout: (waitMillis ?? 0) / 1000, prepare: false, backoff: () => 0 })
    )
    return client(PostgresTx.drizzle(db), {
      pool: db,
      insert: (tx, name) => tx.insert(users).values({ name }),
      call: (tx, { strings, values }) => tx.execute(sql(strings, ...values)),
      savepoint: (tx, body) => tx.transaction(body),
      driverOf: (tx) => PostgresTx.drizzle(tx),
      close: () => db.$client.end({ timeout: 0 })
    })
  },
  Kysely: async (url: string, max: number, waitMillis?: number) => {
    const { Kysely, ParseJSONResultsPlugin, PostgresDialect, sql } = await import("kysely")
    const dialect = new PostgresDialect({ pool: listeningPool(url, max, waitMillis) })
    const db = new Kysely<{ users: { name: string } }>({ dialect, plugins: [new ParseJSONResultsPlugin()] })
    return client(PostgresTx.kysely(db), {
      pool: db,
      insert: (tx, name) => tx.insertInto("users").values({ name }).execute(),
      call: (tx, { strings, values }) => sql(strings, ...values).execute(tx),
      savepoint: savepointBy((tx, text) => sql.raw(text).execute(tx)),
      driverOf: (tx) => PostgresTx.kysely(tx),
      close: () => db.destroy()
    })
  },
  Prisma: async (url: string, max: number, waitMillis?: number) => {
    const [{ PrismaPg }, { makePrismaClient }] = await Promise.all([
      import("@prisma/adapter-pg"),
      import("./prismaClient.ts")
    ])
    const prisma = makePrismaClient(new PrismaPg({ connectionString: url, max, connectionTimeoutMillis: waitMillis }))
    return client(PostgresTx.prisma(prisma, { maxWait: waitMillis ?? generousMillis, timeout: generousMillis }), {
      pool: prisma,
      insert: (tx, name) => tx.users.create({ data: { name } }),
      call: (tx, { strings, values }) => tx.$queryRaw(strings, ...values),
      savepoint: (tx, body) => tx.$transaction(body),
      driverOf: (tx) => PostgresTx.prisma(tx),
      close: () => prisma.$disconnect()
    })
  }
}

export type ClientName = keyof typeof opening

export const clientNames = Object.keys(opening) as ReadonlyArray<ClientName>

/** `waitMillis` limits the wait for a connection of the pool. */
export const openClient = (name: ClientName, url: string, maxConnections = 4, waitMillis?: number) =>
  Effect.acquireRelease(
    Effect.promise(() => opening[name](url, maxConnections, waitMillis)),
    ({ close }) => Effect.promise(close)
  )

/** Sends one statement. */
export const send = <T>({ driver }: Client<T>, tx: T, sql: string) => (driver.execute ?? driver.query)(tx, sql)
