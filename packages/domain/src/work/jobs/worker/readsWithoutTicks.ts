/**
 * Extra reads that save commits while a worker runs without scheduler ticks (`runWorker.ts`). They are part of a
 * dispatch, the transaction in which the worker takes jobs (`Dispatcher.ts`).
 */
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import * as sessionOps from "../../../data/sessions/sessionOps.ts"
import type * as Sessions from "../../../data/sessions/Sessions.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { JobStates } from "../stored/states/JobStates.ts"

/** This many waiting jobs, or takes in one active period, are a backlog. The ticks then begin, and these reads stop. */
export const backlogJobs = 16

/**
 * Some of these reads can conflict with other workers. They only save a commit, so a dispatch omits them after this
 * many attempts.
 */
const maxAttempts = 2

/**
 * Whether this attempt may still make the reads that can conflict. Adds it to `attempts`, the set of this dispatch's
 * attempts.
 */
export const mayRiskConflict = (tx: TxView, attempts: Set<object>): boolean => attempts.add(tx.root).size <= maxAttempts

const firstWaiting = (cells: JobStates) => ({ ...cells.waitingRange(undefined), limit: backlogJobs })

/** Fetches `keys` in one round trip with the first waiting jobs, and with what opening or closing the session reads. */
export const prefetchWithoutTicks = (
  tx: TxView,
  cells: JobStates,
  keys: ReadonlyArray<Key>,
  { mayClose, session }: { readonly session: Sessions.Session | Sessions.Opening; readonly mayClose: boolean }
): void => {
  const waiting = firstWaiting(cells)
  const firstTakeKeys = [...keys, cells.onDeadQueue.wanted]
  if ("open" in session) return sessionOps.prefetchOpening(tx, firstTakeKeys, [waiting])
  if (!mayClose) return tx.prefetch(firstTakeKeys, [waiting])
  const idle = { start: cells.idleWorkers.list, end: prefixEnd(cells.idleWorkers.list) }
  tx.prefetch([...firstTakeKeys, cells.scheduler], [waiting, sessionOps.firstActionsOf(session.id), idle])
}

/** Returns how many jobs wait, up to `backlogJobs`. */
export const countWaiting = (tx: TxView, cells: JobStates, attempts: Set<object>): number => {
  const { length } = tx.peek(firstWaiting(cells))
  // All parked workers race for a lone job. With a validated read, all but one of them conflict, instead of opening a
  // session for nothing.
  return length <= 1 && mayRiskConflict(tx, attempts) ? tx.range(firstWaiting(cells)).length : length
}
