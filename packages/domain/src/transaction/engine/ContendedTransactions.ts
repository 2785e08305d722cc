/** Remembers the latest transactions that had conflicts, so that people can see which ones are slow, and why. */
import type { Capabilities } from "../../backend/Backend.ts"
import type { Key } from "../../core/keys/Key.ts"
import { sharedByCopies } from "../../backend/copies.ts"

/** A transaction that had conflicts. */
export interface ContendedTransaction {
  readonly label: string
  /** The number of the transaction's conflicts, plus one. Attempts that ended in a wait don't count. */
  readonly attempts: number
  /** Time from its first conflict to its end, without the waits of `Tx.retry`. */
  readonly millis: number
  /** The first keys that others changed. At most {@link maxContendedKeys}. */
  readonly keys: ReadonlyArray<Key>
  readonly endedMillis: number
}

/** Keys that are remembered of each transaction. */
export const maxContendedKeys = 3

/** Transactions that are remembered of each store. */
export const maxContended = 100

export class ContendedTransactions {
  /** Oldest first. */
  readonly latest: Array<ContendedTransaction> = []
  /** Called with each transaction. Must not throw. */
  onAdd: ((transaction: ContendedTransaction) => void) | undefined = undefined

  add(transaction: ContendedTransaction): void {
    this.latest.push(transaction)
    if (this.latest.length > maxContended) this.latest.shift()
    this.onAdd?.(transaction)
  }
}

const byStore = sharedByCopies("contended", () => new WeakMap<Capabilities, ContendedTransactions>())

/** The transactions of all engines that this process has opened on a store. */
export const contendedOn = (store: Capabilities): ContendedTransactions => {
  let found = byStore.get(store)
  if (found === undefined) byStore.set(store, (found = new ContendedTransactions()))
  return found
}
