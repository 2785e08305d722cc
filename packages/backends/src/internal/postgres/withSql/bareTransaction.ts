/**
 * Refuses a write to the store inside a *bare* transaction: a `sql.withTransaction` that is not part of
 * `PostgresTx.transact`, or a transaction of a client such as Drizzle (`drivers/ownTransactions.ts`). The store would commit on its own connection, and the write would stay after a rollback.
 */
import type { ExternalTransactions } from "@weft/domain/Backend"
import { isInClientTransaction } from "@weft/domain/internal"
import { CurrentSqlTransaction } from "@weft/domain/internal/CurrentSqlTransaction"
import { invalidInput } from "@weft/domain/internal/errors"
import * as Context from "effect/Context"
import * as Exit from "effect/Exit"
import { activeTransactionConnection, type TransactionConnection } from "effect/sql/SqlClient"
import { JointConnection } from "./JointConnection.ts"

/** Whether a transaction is open. A fiber that was forked inside one may have outlived it. */
export const isOpen = (transaction: TransactionConnection.Service | undefined): boolean =>
  transaction !== undefined && Exit.isExit(activeTransactionConnection(transaction))

/** Whether the innermost `sql.withTransaction` of a context is open, and is not one that the store commits with. */
export const isInBareTransaction = (context: Context.Context<never>): boolean => {
  const service = Context.get(context, CurrentSqlTransaction)
  const transaction = service === undefined ? undefined : Context.getOrUndefined(context, service)
  return isOpen(transaction) && !JointConnection.is(transaction?.[0])
}

export const refuseWrite: ExternalTransactions["refuseWrite"] = (context) => {
  if (isInClientTransaction(context))
    return invalidInput(
      "A write to the store inside a transaction of your SQL client, or in the function of a `query`, would survive a rollback. It was refused. " +
        "Write in the body of PostgresTx.transactOn to commit both together, add a job with toSql, or write after the transaction. " +
        "If the write should survive, wrap it in Tx.outside."
    )
  if (!isInBareTransaction(context)) return undefined
  return invalidInput(
    "A write to the store inside sql.withTransaction would survive a rollback. It was refused. " +
      "Use PostgresTx.transact instead of sql.withTransaction to commit both together, or write after the transaction."
  )
}
