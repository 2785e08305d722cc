/** Runs effects outside the transaction of their caller. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { withoutEffectTx } from "../interop/effectTx.ts"
import { IsOutside } from "../interop/sharedWork.ts"
import { hideForeignTransactions } from "../interop/strayWrites.ts"
import { Transaction } from "../kernel/Transaction.ts"
import { awaitedBy } from "../contention/inheritance.ts"
import { attemptIn } from "./currentAttempt.ts"
import { InWorkflow } from "./inWorkflow.ts"

/** Returns the context of a body without its transaction. `omit` would copy even a context that has none. */
export const withoutTransaction = <R>(context: Context.Context<R>): Context.Context<R> =>
  withoutEffectTx(
    Context.getOrUndefined(context, Transaction) === undefined
      ? context
      : (Context.omit(Transaction)(context) as Context.Context<R>)
  )

/**
 * Runs an effect in transactions of its own, even if the caller is inside one. That is for reads and for Weft's own
 * work, such as opening a collection. To change the user's data, use `withOwnCommits`.
 */
export const outsideTransactions = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext(self, outsideContext<R>)

/**
 * Returns the context in which `outsideTransactions` runs its effect. Such work may safely be repeated by the replay of
 * a workflow, so this also removes `InWorkflow`.
 */
export const outsideContext = <R>(context: Context.Context<R>): Context.Context<R> => {
  const caller = attemptIn(context)?.transaction
  const awaited = caller === undefined ? context : awaitedBy(context, caller)
  const outside = Context.add(hideForeignTransactions(withoutTransaction(awaited)), IsOutside, true)
  return Context.get(context, InWorkflow) === undefined ? outside : Context.add(outside, InWorkflow, undefined)
}
