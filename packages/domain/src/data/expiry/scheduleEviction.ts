/**
 * Lets an operation of a collection tell its process that a value will expire. `DueWork.ts` then runs the collection's
 * eviction at that time.
 */
import { engineIn } from "../../stm/engine/Engine.ts"
import { asAttempt } from "../../stm/kernel/Attempt.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import type { CleanupTask, EvictionCause } from "../../stm/client/DueWork.ts"

/** The cleanup task that removes the expired values of a collection. */
export interface ExpiringCollection extends CleanupTask {
  /** Records in the store that a value expires at this time, in case this process does not live that long. */
  readonly remind?: (tx: TxView, millis: number) => void
  /**
   * Makes this process sweep the collection, now and whenever more is due. Called when it finds leftovers of another
   * process.
   */
  readonly sweepSoon?: (tx: TxView) => void
}

/**
 * Tells the engine that a value expires at this time of the store. This process then evicts the
 * value soon after that time. `cause` says whether this transaction writes the value, or another process may have
 * written it. The writer may also set a reminder for other processes, which reads nothing.
 */
export const scheduleEviction = (
  tx: TxView,
  expiring: ExpiringCollection,
  millis: number,
  cause: EvictionCause
): void => {
  const { backend, dueWork } = engineIn(tx)
  // A store in memory ends with its process, so no other one needs a reminder.
  if (cause === "ownWrite" && backend.capabilities.reach !== "process") expiring.remind?.(tx, millis)
  dueWork.schedule(expiring, millis, asAttempt(tx).transaction.clock(), cause)
}
