/**
 * One transaction for your own SQL and a store in the same PostgreSQL database. A row and the job that belongs to it commit
 * together, or not at all:
 *
 * ```ts
 * PostgresTx.transact(
 *   Effect.gen(function* () {
 *     yield* sql`insert into users ${sql.insert(user)}`
 *     yield* mails.add({ to: user.email })
 *   })
 * )
 * ```
 *
 * `transact` is for `@effect/sql-pg`, and `transactOn` for Drizzle, Kysely, Prisma and `pg`. docs/guide/sql.md has
 * complete programs.
 */
import { checkOptions, type KnownOptions, txOptionNames } from "@weft/domain/internal/client"
import type { StoreError } from "@weft/domain/StoreError"
import type * as Tx from "@weft/domain/Tx"
import type * as Effect from "effect/Effect"
import type { SqlClient } from "effect/sql/SqlClient"
import type { SqlError } from "effect/sql/SqlError"
import type { Driver, Query } from "./internal/postgres/withSql/drivers/Driver.ts"
import { onDriver } from "./internal/postgres/withSql/drivers/onDriver.ts"
import { jointTransaction } from "./internal/postgres/withSql/jointTransaction.ts"

export { drizzle, kysely, pg, prisma } from "./internal/postgres/withSql/drivers/clients.ts"
export type { Driver, Query }

/** The options of `Tx.transactWith`. */
export interface Options extends Tx.Options {
  /**
   * With `true`, this transaction gets priority after repeated conflicts, as with `Tx.transact`: other writers then
   * wait for it. With `false` (the default), it only takes turns with the other writers of hot data. A body that takes
   * more than 650 ms is too long for a turn, and may then conflict repeatedly.
   */
  readonly escalate?: boolean | undefined
}

/**
 * Runs a body with statements of the `SqlClient` and operations of the store as one transaction. Use it instead of
 * `sql.withTransaction`. If the body fails or is interrupted, nothing is written on either side.
 *
 * After a conflict in the store, a deadlock or a serialization failure, the SQL is rolled back and the whole body runs
 * again, as the option `retry` allows. `Tx.retry` rolls back, too, and waits without a connection. A nested
 * `sql.withTransaction` or `Tx.transact`, and each side of `Tx.orElse`, is a savepoint for both sides.
 *
 * Fails with `SqlError`, or with `StoreError` for these reasons among others:
 * - `InvalidInput`: the store is not in the client's database, the isolation level is not READ COMMITTED, or the caller is
 *   already in `sql.withTransaction` or `Tx.transact`.
 * - `CommitUnknown`: the response to the commit was lost, and the store could not be asked for `commitGracePeriod`.
 *   After every other error, nothing was written.
 *
 * - Conflicts: as `Tx.transact`, and those of your SQL.
 * - Cost: as many round trips as `sql.withTransaction`, and those for what the body reads from the store. The commit
 *   takes the store's lock for one sync, so these transactions don't share syncs with each other. One that neither reads
 *   nor writes the store takes no lock, and one more round trip.
 *
 * @example
 * ```ts run postgres
 * import { PgClient } from "@effect/sql-pg"
 * import { Effect, Layer, Redacted, Schema } from "effect"
 * import { SqlClient } from "effect/sql"
 * import { PostgresBackend, PostgresTx } from "@weft/backends"
 * import { DJobs, Store } from "@weft/domain"
 *
 * const mails = DJobs.make("mails", { value: Schema.String })
 *
 * const program = Effect.gen(function* () {
 *   const sql = yield* SqlClient.SqlClient
 *   yield* sql`create table users (email text primary key)`
 *   // The job exists if, and only if, the row does.
 *   const signUp = (email: string) =>
 *     PostgresTx.transact(Effect.andThen(mails.add(email), sql`insert into users values (${email})`))
 *   yield* signUp("ada@example.org")
 *   yield* Effect.ignore(signUp("ada@example.org")) // violates the primary key
 *   console.log((yield* mails.counts).waiting) // => 1
 * })
 *
 * const url = Redacted.make(process.env["DATABASE_URL"]!)
 * const layer = Layer.merge(PgClient.layer({ url }), Store.layer(PostgresBackend.layer({ url })))
 * await program.pipe(Effect.provide(layer), Effect.runPromise)
 * ```
 */
export const transact = <A, E, R, const O extends KnownOptions<Options, O> = {}>(
  body: Effect.Effect<A, E, R> & Tx.NoPromise<A>,
  options?: O
): Effect.Effect<
  A,
  E | SqlError | StoreError | Tx.RetryError<O> | Tx.TimeoutError<O>,
  SqlClient | Tx.StoreOf<O> | Tx.Needs<R, Tx.StoreOf<O>>
> => {
  checkOptions("PostgresTx.transact", options as Options | undefined, txOptionNames)
  return jointTransaction(body, options ?? {})
}

/**
 * Like `transact`, on a transaction of Drizzle, Kysely, Prisma or `pg`. Use it instead of the client's own
 * `transaction`. The body runs its SQL through `query`, which passes the client's transaction to a function that
 * returns a promise.
 *
 * A nested `Tx.transact`, a nested `transactOn` with the same driver, and each side of `Tx.orElse`, is a savepoint for
 * both sides. A savepoint of the client itself must begin and end within one `query`. An interruption takes effect
 * immediately, and the rollback follows when the running query has ended.
 *
 * - Errors: `SqlError` and `StoreError`, as for `transact`, including `CommitUnknown`. Also `InvalidInput` if a query
 *   ended the SQL transaction, or rolled back to a savepoint from before a write to the store.
 * - Conflicts: as `transact`.
 * - Cost: as `transact`, and two more round trips, or three with Kysely and Prisma. If the body runs a query, writes to
 *   the store, and then runs another query, that query takes one more round trip, and so does the commit.
 *
 * @example
 * ```ts run postgres
 * import { Effect, Schema } from "effect"
 * import pg from "pg"
 * import { PostgresBackend, PostgresTx } from "@weft/backends"
 * import { DJobs, Store } from "@weft/domain"
 *
 * const url = process.env["DATABASE_URL"]!
 * const pool = new pg.Pool({ connectionString: url })
 * await pool.query("create table orders (item text primary key)")
 * const driver = PostgresTx.pg(pool)
 * const parcels = DJobs.make("parcels", { value: Schema.String })
 *
 * const order = (item: string) =>
 *   PostgresTx.transactOn(driver, (query) =>
 *     Effect.andThen(
 *       parcels.add(item),
 *       query((tx) => tx.query("insert into orders values ($1)", [item]))
 *     )
 *   )
 *
 * const program = Effect.gen(function* () {
 *   yield* order("tea")
 *   yield* Effect.ignore(order("tea")) // violates the primary key
 *   console.log((yield* parcels.counts).waiting) // => 1
 * })
 *
 * await program.pipe(Effect.provide(Store.layer(PostgresBackend.layer({ url }))), Effect.runPromise)
 * await pool.end()
 * ```
 */
export const transactOn = <T, A, E, R, const O extends KnownOptions<Options, O> = {}>(
  driver: Driver<T>,
  body: (query: Query<T>) => Effect.Effect<A, E, R> & Tx.NoPromise<A>,
  options?: O
): Effect.Effect<
  A,
  E | SqlError | StoreError | Tx.RetryError<O> | Tx.TimeoutError<O>,
  Tx.StoreOf<O> | Tx.Needs<R, Tx.StoreOf<O>>
> => {
  checkOptions("PostgresTx.transactOn", options as Options | undefined, txOptionNames)
  return onDriver(driver, body, options ?? {})
}
