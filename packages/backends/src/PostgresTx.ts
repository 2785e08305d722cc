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
 * docs/guide/sql.md has a whole program.
 */
import type { StoreError } from "@weft/domain/StoreError"
import type * as Tx from "@weft/domain/Tx"
import type * as Effect from "effect/Effect"
import type { SqlClient } from "effect/sql/SqlClient"
import type { SqlError } from "effect/sql/SqlError"
import { jointTransaction } from "./internal/postgres/withSql/jointTransaction.ts"

/** The options of `Tx.transactWith`. */
export interface Options extends Tx.Options {
  /**
   * `true`: after repeated conflicts, other writers wait for this transaction, as for one of `Tx.transact`. Default:
   * `false`, so a slow body holds up nobody, but may lose to faster ones again and again.
   */
  readonly escalate?: boolean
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
 * - `CommitUnknown`: the response to the commit was lost, and the store could not be asked for `commitGraceMillis`. After
 *   every other error, nothing was written.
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
 * const url = process.env["DATABASE_URL"]!
 * const layer = Layer.merge(PgClient.layer({ url: Redacted.make(url) }), Store.layer(PostgresBackend.layer({ url })))
 * await program.pipe(Effect.provide(layer), Effect.runPromise)
 * ```
 */
export const transact = <A, E, R, const O extends Options = {}>(
  body: Effect.Effect<A, E, R>,
  options?: O
): Effect.Effect<
  A,
  E | SqlError | StoreError | Tx.RetryError<O> | Tx.TimeoutError<O>,
  SqlClient | Tx.StoreOf<O> | Tx.Needs<R, Tx.StoreOf<O>>
> => jointTransaction(body, options ?? {})
