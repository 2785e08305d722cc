/**
 * Keeps Weft's transactions and those of Effect (`Effect.tx`) apart. Neither can undo what the other has committed, and
 * each may run its body again.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../backend/copies.ts"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { TxRefInTransaction } from "../run/defects.ts"

type State = Effect.Transaction["Service"]

const refuse = (): never => {
  throw new TxRefInTransaction()
}

/**
 * Effect's transaction in the body of one of Weft. `Effect.tx` joins a transaction that it finds. All of Effect's `Tx…`
 * types then use its `journal`, and `Effect.txRetry` sets its `retry`.
 */
export const refusingTxRefs: State = sharedByCopies("refusingTxRefs", () =>
  Object.defineProperties({} as State, { journal: { get: refuse }, retry: { set: refuse } })
)

/** Whether a context is in an `Effect.tx` that is still open. A fiber that was forked inside one may have outlived it. */
export const isInEffectTx = (context: Context.Context<never>): boolean => {
  const state = Context.getOrUndefined(context, Effect.Transaction)
  if (state === undefined || state === refusingTxRefs) return false
  return Effect.runSync(Effect.provideService(Effect.tx(Effect.Transaction), Effect.Transaction, state)) === state
}

export const writeInEffectTx = (): StoreError =>
  invalidInput(
    "A write to the store inside Effect.tx would stay after a rollback, and be repeated after a conflict. It was refused. " +
      "Use Tx.transact instead of Effect.tx, or write after it."
  )

/** Removes Effect's transaction from a context. The cast is right, because a later `Effect.tx` begins its own. */
export const withoutEffectTx = <R>(context: Context.Context<R>): Context.Context<R> =>
  Context.getOrUndefined(context, Effect.Transaction) === undefined
    ? context
    : (Context.omit(Effect.Transaction)(context) as Context.Context<R>)
