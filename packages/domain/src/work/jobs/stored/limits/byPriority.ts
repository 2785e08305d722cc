/**
 * A group *by priority* limits how many of its jobs run, but does not keep them in order. Only workflows have such
 * groups. They differ from other groups (`groups.ts`) in three ways:
 * - The blocked queue is sorted like the waiting list, by priority and time (`JobKeys.ts`). A job that joins takes
 *   the permit of a less urgent one that has not started.
 * - Only a job that can run has a permit. A job gives its permit up during a backoff, and a follow-up job joins when
 *   the job before it is done.
 * - Each even priority takes turns with the next odd one, so that the wake-ups of workflows don't starve their starts.
 */
import { encode } from "../../../../core/keys/KeyCodec.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { JobCells } from "../JobCells.ts"
import { keysAfter } from "../JobKeys.ts"
import type { JobMetadata } from "../JobValue.ts"

/** Returns the priority that is owed a turn after a job of this one. */
export const fairPriority = (priority: number): number | undefined => (priority % 2 === 0 ? priority + 1 : undefined)

/** The two priorities that take turns have the same rank, and so has a job whose turn it is (`passTurn`). */
export const rankOf = (priority: number): number => Math.floor((priority + 0.5) / 2)

/**
 * Moves the least urgent job that waits for a worker back into the blocked queue, if the joining job outranks it.
 * Returns its permit. Otherwise urgent work would wait for as long as the workers prefer other groups to that job.
 */
export const takeOverPermit = (tx: TxView, cells: JobCells, { group, priority }: JobMetadata): number | undefined => {
  const keys = cells.groups.permitsOf(tx, group!.key).flatMap(({ concurrency, id, place }) => {
    const isOutranked = place[0] === "waiting" && rankOf(place[1]) > rankOf(priority)
    return isOutranked && concurrency <= group!.concurrency ? [cells.keyAt(id, place)] : []
  })
  tx.prefetch(keys, [])
  // A job that a worker has taken is no longer under its key.
  const waiting = keys.toSorted().flatMap((key) => cells.jobWithKey(tx, key) ?? [])
  const job = waiting.at(-1)
  if (job === undefined) return undefined
  const { permit, ready, since = ready } = job.metadata
  const blocked = { state: "blocked", position: 0, permit: undefined, ready: since, since: undefined } as const
  cells.replace(tx, job, { ...job, metadata: { ...job.metadata, ...blocked } })
  return permit
}

/**
 * Called when a run has ended. Moves the first blocked job of the priority that is owed a turn ahead of those with the
 * run's priority. It gets no permit directly, because more urgent jobs may be waiting.
 */
export const passTurn = (tx: TxView, cells: JobCells, { group, priority }: JobMetadata): void => {
  const owed = fairPriority(priority)
  if (owed === undefined) return
  const range = keysAfter(cells.lists.blocked + encode([group!.key, owed]))
  const [job] = cells.listJobs(tx, "blocked", { ...range, limit: 1 })
  if (job !== undefined) cells.replace(tx, job, { ...job, metadata: { ...job.metadata, priority: priority - 0.5 } })
}
