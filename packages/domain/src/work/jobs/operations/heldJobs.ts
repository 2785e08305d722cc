/**
 * Finds the jobs that workers may have prefetched, for `cancelAll` and `removeAll`. To their caller such jobs still
 * wait, but the store can't tell them from running ones. They soon start or go back (`leases/Prefetch.ts`), so a call
 * waits for that before it ends.
 */
import type { Key } from "../../../core/keys/Key.ts"
import { retry, type TxView } from "../../../stm/kernel/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"
import { keysAfter, type StoredJob } from "../stored/JobKeys.ts"
import { mayPrefetchJob } from "../stored/prefetchRules.ts"

/** A worker needs 20 ms and up to three round trips to start or give back what it has prefetched. */
export const giveBackMillis = 250

/** Jobs that were given back are among this many at the head of the waiting list. */
export const maxGivenBackJobs = 1_024

/** A job that was taken this long ago is running. The margin is for clocks that differ. */
const runningAfterMillis = 10_000

/**
 * Returns the active jobs that may not have started. With `isCancelled`, the caller has cancelled them already. A job
 * that is only reserved then never starts, and one that is alone in its session is not waiting for a handler.
 */
export const heldJobs = (tx: TxView, cells: JobCells, isCancelled: boolean) => {
  const active = tx.peek(keysAfter(cells.lists.active)).map((entry) => ({ key: entry.key, job: cells.jobAt(entry) }))
  const bySession = Map.groupBy(active, ({ job }) => job.metadata.session)
  const mayBeHeld = ({ metadata }: StoredJob) =>
    metadata.started! > tx.nowMillis() - runningAfterMillis &&
    (!isCancelled ||
      (mayPrefetchJob({ ...metadata, cancel: undefined }) && bySession.get(metadata.session)!.length > 1))
  return active.filter(({ job }) => mayBeHeld(job))
}

/** Waits until one of these entries is gone. */
export const awaitAnyGone = (tx: TxView, keys: ReadonlyArray<Key>): void => {
  tx.prefetch(keys, [])
  if (keys.every((key) => tx.get(key) !== undefined)) throw retry
}
