/**
 * A service that only exists inside a transaction. Effects that need it (`Tx.retry`, `Tx.check`, `Tx.orElse`,
 * `Tx.onCommit`, `Tx.attempt`) only compile there. A forked fiber that uses it after the transaction has ended dies
 * with `TransactionEnded`.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { transactionKey } from "../../backend/transactionKey.ts"

/** Marks the body of a running transaction. */
export interface TransactionHandle {
  /** The label given to `transactWith` or `Tx.fn`. */
  readonly label: string | undefined
}

/** The running transaction. */
export class Transaction extends Context.Service<Transaction, TransactionHandle>()(transactionKey) {}

/**
 * Shadows the `Transaction` service with `undefined`. That is cheaper than `Context.omit`, which copies the context.
 */
const NoTransaction = Context.Service<never, undefined>(transactionKey)

/**
 * Runs a call to the store in a fiber of the body, but not as a part of the body. The store may read the clock, or wait
 * for a timer. That must neither give the body's result a lifetime (`context/lifetime.ts`), nor count as a blocked body
 * (`interop/races.ts`).
 */
export const outsideBody = <A, E>(call: Effect.Effect<A, E>): Effect.Effect<A, E> =>
  Effect.provideService(call, NoTransaction, undefined)
