/** Lets an operation make a choice that stays the same when the operation runs again after a fetch. */
import type { TxView } from "../kernel/TxView.ts"

/**
 * An operation runs again after each fetch. If it chose other reads each time, it might never stop fetching. So this
 * returns a function that keeps the first choice of each attempt.
 */
export const oncePerAttempt = (choose: (tx: TxView) => number): ((tx: TxView) => number) => {
  const choices = new WeakMap<TxView, number>()
  return (tx) => {
    let choice = choices.get(tx)
    if (choice === undefined) choices.set(tx, (choice = choose(tx)))
    return choice
  }
}
