/**
 * Helpers for the operations of collections that wait for a change, such as the `take` of a queue. The plain way to
 * wait is to throw `retry` (`kernel/TxView.ts`).
 */
import type * as Effect from "effect/Effect"
import { fencesOf } from "../fences/LockFences.ts"
import { engineIn } from "../engine/Engine.ts"
import { asAttempt } from "../kernel/Attempt.ts"
import { retry, type TxView } from "../kernel/TxView.ts"
import { QueuedWait } from "../waiting/WaitQueues.ts"

/** Identifies a transaction over all its attempts. */
export const transactionOf = (tx: TxView): object => asAttempt(tx).transaction

/** Counts the attempts of a transaction, from 1. */
export const attemptNumberOf = (tx: TxView): number => asAttempt(tx).transaction.number

/** Whether the attempt before this one waited for a change (`retry`). */
export const isAfterWait = (tx: TxView): boolean => asAttempt(tx).transaction.lastAbortReason?._tag === "Wait"

/** Whether the transaction may wait after this operation. If not, the operation need not read a time for `wakeAt`. */
export const mayWait = (tx: TxView): boolean => !asAttempt(tx).transaction.isOneOperation

/** Runs `effect` while the attempt, or its live query, waits for a change. Of effects with the same `name`, one runs. */
export const duringWait = (tx: TxView, name: unknown, effect: Effect.Effect<never>): void => {
  const { root } = asAttempt(tx)
  root.duringWait ??= new Map()
  root.duringWait.set(name, effect)
}

/**
 * Call this before `retry`, to wait in a queue of all operations with the same `waitsFor`, such as all takers of one
 * collection. Waking them all for a single item would only make them conflict. So if the operation is a transaction of
 * its own, a change wakes only the first operation in the queue. The next is woken when the first has succeeded.
 */
export const joinWaitQueue = (tx: TxView, waitsFor: object): void => {
  const { transaction } = asAttempt(tx)
  const engine = engineIn(tx)
  // In a wait queue, a transaction sees no change until it is the first. A body of several operations may also wait for
  // something else, and a transaction under a lock must notice the loss of the lock.
  const mayQueue = transaction.isOneOperation && fencesOf(transaction.context, engine).length === 0
  if (mayQueue && transaction.find(QueuedWait.is) === undefined)
    transaction.join(new QueuedWait(engine.waitQueues, waitsFor))
}

/** Returns the number of transactions in the wait queue of this one, including itself. */
export const countWaiters = (tx: TxView): number => {
  const queued = asAttempt(tx).transaction.find(QueuedWait.is)
  return 1 + (queued === undefined ? 0 : engineIn(tx).waitQueues.countBehind(queued.waitsFor))
}

/**
 * Returns a step for one transaction that gives `undefined` where `step` would wait. Its operation then starts over
 * without `step`, so that the reads of `step` cause no conflict.
 */
export const unlessWaiting = <A>(step: (tx: TxView) => A): ((tx: TxView) => A | undefined) => {
  let wouldWait = false
  return (tx) => {
    if (wouldWait) return undefined
    try {
      return step(tx)
    } catch (thrown) {
      if (thrown !== retry) throw thrown
      wouldWait = true
      return tx.startOver()
    }
  }
}
