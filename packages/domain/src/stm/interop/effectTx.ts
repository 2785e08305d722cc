/**
 * Keeps Weft's transactions and those of Effect (`Effect.tx`) apart. Neither can undo what the other has committed, and
 * each may run its body again.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"

type State = Effect.Transaction["Service"]

/**
 * Makes a stand-in for Effect's transaction, which the body of a Weft transaction gets in its context. `Effect.tx`
 * joins a transaction that it finds there. All of Effect's `Tx…` types then read its `journal`, and `Effect.txRetry`
 * sets its `retry`. In the stand-in, both call `refuse`.
 */
export const refusingState = (refuse: () => never): State =>
  Object.defineProperties({} as State, {
    journal: { get: refuse, configurable: true },
    retry: { set: refuse, configurable: true }
  })

const isRefusing = (state: State): boolean => Object.getOwnPropertyDescriptor(state, "journal")?.get !== undefined

/**
 * Rejects the use of Effect's `Tx…` types only while `body` runs. `sql.afterCommit` runs its effect later with the
 * body's context, where the stand-in would still reject them. Effect ignores a transaction in the context only if
 * Effect itself has ended it. So the body runs in a real `Effect.tx`, whose state is patched to reject until the body
 * ends.
 */
export const refusingOnlyWithin = <A, E, R>(body: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber(({ context }) => {
    const refusing = Object.getOwnPropertyDescriptors(Context.getUnsafe(context, Effect.Transaction))
    const within = Effect.flatMap(Effect.Transaction, (state) => {
      const own = Object.getOwnPropertyDescriptors(state)
      return Effect.acquireUseRelease(
        Effect.sync(() => Object.defineProperties(state, refusing)),
        () => body,
        () => Effect.sync(() => Object.defineProperties(state, own))
      )
    })
    return Effect.updateContext<A, E, R, R>(Effect.tx(within), withoutEffectTx)
  })

const effectTxIn = Context.getOrUndefined(Effect.Transaction)

/** Whether a context is in an `Effect.tx` that is still open. A fiber that was forked inside one may have outlived it. */
export const isInEffectTx = (context: Context.Context<never>): boolean => {
  const state = effectTxIn(context)
  if (state === undefined || isRefusing(state)) return false
  return Effect.runSync(Effect.provideService(Effect.tx(Effect.Transaction), Effect.Transaction, state)) === state
}

export const writeInEffectTx = (): StoreError =>
  invalidInput(
    "A write to the store inside Effect.tx would stay after a rollback, and be repeated after a conflict. It was refused. " +
      "Use Tx.transact instead of Effect.tx (on a client, a server function), or write after it."
  )

/** Removes Effect's transaction from a context. The cast is right, because a later `Effect.tx` begins its own. */
export const withoutEffectTx = <R>(context: Context.Context<R>): Context.Context<R> =>
  Context.getOrUndefined(context, Effect.Transaction) === undefined
    ? context
    : (Context.omit(Effect.Transaction)(context) as Context.Context<R>)
