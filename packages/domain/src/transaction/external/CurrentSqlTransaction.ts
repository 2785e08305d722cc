/** Tells whether a fiber is inside `sql.withTransaction`, for any of Effect's SQL clients. */
import * as Context from "effect/Context"
import type { TransactionConnection } from "effect/sql/SqlClient"

/** The key of the innermost transaction's connection. Effect sets this reference, but does not export it. */
export const CurrentSqlTransaction = Context.Reference<
  Context.Key<TransactionConnection, TransactionConnection.Service> | undefined
>("effect/sql/CurrentTransactionService", { defaultValue: () => undefined })

/**
 * Hides the SQL transaction around an effect, so that the effect's writes are allowed to outlast its rollback. A SQL
 * transaction that the effect begins itself is seen as usual.
 */
export const hideSqlTransaction = <R>(context: Context.Context<R>): Context.Context<R> =>
  Context.add(context, CurrentSqlTransaction, undefined)
