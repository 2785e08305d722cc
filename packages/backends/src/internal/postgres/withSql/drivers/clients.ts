/**
 * The drivers that let `PostgresTx.transactOn` use `pg`, Drizzle, Kysely and Prisma. Each describes its client by the
 * members that it uses, so this file imports none of these packages.
 */
import { checkOptions } from "@weft/domain/internal/client"
import type { Driver } from "./Driver.ts"
import { watchBuilders, watchCallbacks } from "./ownTransactions.ts"

type Rows = ReadonlyArray<unknown>

/** For several statements, `pg` returns a result for each. */
type PgResult = { readonly rows: Rows } | ReadonlyArray<{ readonly rows: Rows }>

const firstRows = (result: PgResult): Rows => ("rows" in result ? result : result[0]!).rows

/**
 * The error for a client that is not a pool. Weft sends `COMMIT` itself. On a transaction or on a single connection,
 * that would also commit other work of the application.
 */
const needsPool = (driver: string, given: string): TypeError =>
  new TypeError(
    `PostgresTx.${driver} needs its own connection for each transaction, but was given ${given}. ` +
      "Pass the client that has your pool."
  )

const isPgConnection = (client: unknown): boolean => "connectionParameters" in Object(client)

/**
 * Throws if the client has the option `query_timeout` of `pg`. After such a timeout, the rollback of Drizzle and Prisma
 * gets lost, and the connection returns to its pool with the transaction still open. `settings` are those of a pool or
 * of a connection.
 */
const refuseQueryTimeout = (driver: string, settings: unknown): void => {
  const { connectionString, query_timeout: millis } = Object(settings)
  if (millis || /[?&]query_timeout=[^&]/.test(connectionString))
    throw new TypeError(
      `PostgresTx.${driver} was given a client with query_timeout. After such a timeout, its next transaction would commit ` +
        "the rows of the failed one, without its jobs. Use statement_timeout instead."
    )
}

interface PgConnection {
  query(sql: string): Promise<PgResult>
  release(isBroken: boolean): void
  on(event: "error", listener: () => void): unknown
  off(event: "error", listener: () => void): unknown
}

/**
 * A `Pool` of `pg`. TypeScript matches overloads from the last one, so `T` is inferred only if this type has both
 * signatures of `connect`.
 */
interface PgPool<T> {
  connect(): Promise<T>
  connect(callback: never): void
}

/**
 * The driver for a `Pool` of `pg`. A query gets the `PoolClient`. Throws `TypeError` for a single `Client`.
 *
 * - Cost: none until a transaction runs.
 */
export const pg = <T extends PgConnection>(pool: PgPool<T>): Driver<T> => {
  if (isPgConnection(pool)) throw needsPool("pg", "a single connection")
  return {
    async transaction(body) {
      const connection = await pool.connect()
      let isBroken = false
      // The pool does not handle the errors of a connection that is in use. Without a handler, a lost connection would
      // end the process.
      const onError = () => void (isBroken = true)
      connection.on("error", onError)
      try {
        await connection.query("BEGIN")
        await body(connection)
        await connection.query("COMMIT")
      } catch (error) {
        await connection.query("ROLLBACK").catch(onError)
        throw error
      } finally {
        if (!isBroken) connection.off("error", onError)
        connection.release(isBroken)
      }
    },
    query: async (connection, sql) => firstRows(await connection.query(sql))
  }
}

interface DrizzleDatabase<T> {
  transaction(body: (tx: T) => Promise<void>): Promise<unknown>
}

/**
 * The driver for a database of `drizzle-orm/node-postgres` or `drizzle-orm/postgres-js`. A query gets Drizzle's transaction.
 * Throws `TypeError` for a transaction, for a database on a single `Client`, and for a pool with `query_timeout`.
 * Wraps `db.transaction`, so that a write to the store inside it is refused.
 *
 * - Cost: none until a transaction runs.
 */
export const drizzle = <T extends { execute(sql: string): PromiseLike<unknown> }>(
  db: DrizzleDatabase<T>
): Driver<T> => {
  if ("rollback" in db) throw needsPool("drizzle", "a transaction")
  if ("$client" in db && isPgConnection(db.$client)) throw needsPool("drizzle", "a single connection")
  refuseQueryTimeout("drizzle", Object(db).$client?.options)
  watchCallbacks(db, "transaction")
  return {
    transaction: (body) =>
      db.transaction(async (tx) => {
        // Checks again, because a `query_timeout` from `pg.defaults` shows only on a connection, and not on the pool.
        refuseQueryTimeout("drizzle", Object(tx).session?.client?.connectionParameters)
        await body(tx)
      }),
    async query(tx, sql) {
      const result = await tx.execute(sql)
      // Postgres.js returns a list of rows, or such a list for each statement.
      const first: unknown = Array.isArray(result) ? result[0] : result
      if (Array.isArray(first)) return first
      // A result of `pg` has `rows`. It can't be mistaken for a row of Postgres.js, because no query of Weft has a
      // column called `rows`.
      return ("rows" in Object(first) ? Object(first).rows : result) as Rows
    }
  }
}

interface KyselyDatabase<T> {
  readonly isTransaction: boolean
  transaction(): { execute(body: (tx: T) => Promise<void>): Promise<unknown> }
}

interface KyselyTransaction {
  executeQuery(query: never): Promise<{ readonly rows: Rows }>
  withoutPlugins(): KyselyTransaction
}

/**
 * The driver for a `Kysely` with `PostgresDialect`. A query gets Kysely's `Transaction`. Throws `TypeError` for a
 * transaction. Wraps `db.transaction`, so that a write to the store inside it is refused.
 *
 * - Cost: none until a transaction runs.
 */
export const kysely = <T extends KyselyTransaction>(db: KyselyDatabase<T>): Driver<T> => {
  if (db.isTransaction) throw needsPool("kysely", "a transaction")
  watchBuilders(db)
  const query = async (tx: T, sql: string) => {
    // This is what `CompiledQuery.raw` makes.
    const raw = { kind: "RawNode", sqlFragments: [sql], parameters: [] }
    const compiled = { sql, parameters: [], query: raw, queryId: { queryId: "weft" } }
    // A plugin could change the rows, for example by parsing JSON.
    return (await tx.withoutPlugins().executeQuery(compiled as never)).rows
  }
  return { transaction: (body) => db.transaction().execute(body), query, execute: query }
}

interface PrismaOptions {
  /** How long to wait for a connection, in milliseconds. Prisma's default is 2,000. */
  readonly maxWait?: number
  /** How long an attempt may take, in milliseconds. Prisma's default is 5,000. */
  readonly timeout?: number
}

interface PrismaClient<T> {
  $transaction(body: (tx: T) => Promise<void>, options?: PrismaOptions): Promise<unknown>
}

interface PrismaTransaction {
  $executeRawUnsafe(sql: string): PromiseLike<unknown>
  $queryRawUnsafe(sql: string): PromiseLike<unknown>
}

/**
 * The driver for a `PrismaClient` with `@prisma/adapter-pg`. A query gets the client of an interactive transaction. The
 * options are those of `$transaction`. Throws `TypeError` for the client of a transaction, and for an adapter with
 * `query_timeout`. Wraps `$transaction`, so that a write to the store inside it is refused.
 *
 * - Cost: none until a transaction runs.
 */
export const prisma = <T extends PrismaTransaction>(client: PrismaClient<T>, options?: PrismaOptions): Driver<T> => {
  checkOptions("PostgresTx.prisma", options, { maxWait: true, timeout: true })
  if (Object(client).$disconnect === undefined) throw needsPool("prisma", "a transaction")
  refuseQueryTimeout("prisma", Object(client)["_engineConfig"]?.adapter?.config)
  watchCallbacks(client, "$transaction")
  return {
    transaction: (body) => client.$transaction(body, options),
    query: (tx, sql) => tx.$queryRawUnsafe(sql) as PromiseLike<Rows>,
    execute: (tx, sql) => tx.$executeRawUnsafe(sql)
  }
}
