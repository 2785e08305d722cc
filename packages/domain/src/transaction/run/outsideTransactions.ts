/**
 * Runs an effect in transactions of its own, even if the caller is inside one. That is for reads and for Weft's upkeep,
 * such as an opening. To change the user's data, use `withOwnCommits`.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { hideSqlTransaction } from "../external/CurrentSqlTransaction.ts"
import { Transaction } from "../Transaction.ts"

export const outsideTransactions = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext(
    self,
    (context: Context.Context<R>) => hideSqlTransaction(Context.omit(Transaction)(context)) as typeof context
  )
