/** Tells whether a fiber is inside `sql.withTransaction`, for any of Effect's SQL clients. */
import * as Context from "effect/Context"
import type { TransactionConnection } from "effect/sql/SqlClient"

/** The key of the innermost transaction's connection. Effect sets this reference, but does not export it. */
export const CurrentSqlTransaction = Context.Reference<
  Context.Key<TransactionConnection, TransactionConnection.Service> | undefined
>("effect/sql/CurrentTransactionService", { defaultValue: () => undefined })
