/**
 * A service that only exists inside a transaction. Effects that need it (`Tx.retry`, `Tx.check`, `Tx.orElse`,
 * `Tx.onCommit`, `Tx.attempt`) only compile there. A forked fiber that uses it after the transaction has ended dies
 * with `TransactionEnded`.
 */
import * as Context from "effect/Context"
import { transactionKey } from "../backend/transactionKey.ts"

/** Marks the body of a running transaction. */
export interface TransactionHandle {
  /** The label given to `transactWith` or `Tx.fn`. */
  readonly label: string | undefined
}

/** The running transaction. */
export class Transaction extends Context.Service<Transaction, TransactionHandle>()(transactionKey) {}
