/** What a PostgreSQL store offers to the user's own transactions: it commits with them, or refuses to write inside. */
import type { Backend, ExternalTransactions } from "@weft/domain/Backend"
import type { CommitId, CommitRequest, Reply } from "@weft/domain/core/commits/Commit"
import { CurrentSqlTransaction } from "@weft/domain/internal/CurrentSqlTransaction"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { activeTransactionConnection, type TransactionConnection } from "effect/sql/SqlClient"
import type { SqlError } from "effect/sql/SqlError"
import type { CommitRow } from "../PostgresStore.ts"
import type { InTime } from "./inTime.ts"
import { JointConnection } from "./JointConnection.ts"
import type { SqlIdRow } from "./sqlIds.ts"

export type Call = readonly [sql: string, params: ReadonlyArray<unknown>]

export interface StoreInDatabase extends ExternalTransactions {
  readonly inTime: InTime
  /** Lets `send` send the request and `COMMIT` on a connection of the user. Commits only if the reply is `Committed`. */
  readonly commitOn: (
    send: (call: Call) => Effect.Effect<CommitRow, SqlError>,
    request: CommitRequest
  ) => Effect.Effect<Reply, SqlError | StoreError>
  /** Returns an id for the outcome of the SQL transaction itself, unless that has written nothing. */
  readonly sqlIdOn: (
    ask: (sql: string) => Effect.Effect<SqlIdRow, SqlError>
  ) => Effect.Effect<CommitId | undefined, SqlError | StoreError>
}

const isInDatabase = (external: ExternalTransactions): external is StoreInDatabase => "commitOn" in external

/** Returns `undefined` for a store of another kind. */
export const storeInDatabase = ({ external }: Backend["Service"]): StoreInDatabase | undefined =>
  external !== undefined && isInDatabase(external) ? external : undefined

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
  if (!isInBareTransaction(context)) return undefined
  return invalidInput(
    "A write to the store inside sql.withTransaction would stay after a rollback. It was refused. " +
      "Use PostgresTx.transact instead of sql.withTransaction to commit both together, or write after the transaction."
  )
}
