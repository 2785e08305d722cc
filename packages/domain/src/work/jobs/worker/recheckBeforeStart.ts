/**
 * Checks again whether a job may start, for `Batches.ts`. A batch worker takes a job, and may then wait for more jobs
 * before it calls its handler. Meanwhile the job may be cancelled or miss its deadline, or its queue may be paused.
 */
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { isDecided } from "../stored/JobCells.ts"
import * as Gates from "../stored/limits/gates.ts"
import { headRange } from "../stored/limits/groups.ts"
import type { JobLimits } from "../stored/limits/JobLimits.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import { missesDeadline } from "../stored/times/deadlines.ts"
import type { HeldJob } from "./ActiveJob.ts"

/**
 * The longest wait of a job under a rate limit, in milliseconds. The limit has counted the job at its take. If the job
 * started much later, it would add to the starts of another period, and exceed the rate there.
 */
const maxRatedWaitMillis = 100

/** The handler is due this long before a job's deadline, which leaves time for the last recheck. */
const deadlineMarginMillis = 1_000

/**
 * Returns for how many more milliseconds the job may wait. Returns `null` if it must not start. When its run ends, it then
 * waits at its old position, and has used no attempt.
 */
export const recheckBeforeStart = (
  tx: TxView,
  cells: JobStates,
  limits: JobLimits,
  job: HeldJob,
  waitedMillis: number
): number | null => {
  const { group, ready, startBy = Number.MAX_VALUE } = job.metadata
  const behind = group && headRange(cells, group.key)
  tx.prefetch([job.key, limits.controls, ...(group ? [cells.groups.gateKey(group.key)] : [])], behind ? [behind] : [])
  const stored = cells.jobWithKey(tx, job.key)
  if (stored === undefined || isDecided(stored.metadata)) return null
  const { maxActive, rate } = limits.current(tx)
  const gate = group && Gates.read(tx, cells, group.key)
  const isStopped = maxActive === 0 || gate?.isPaused === true || gate?.heldUntil !== undefined
  const hasRate = rate !== undefined || (group !== undefined && Gates.hasRate(tx, cells, group))
  if (isStopped || missesDeadline(stored.metadata, tx.nowMillis()) || (hasRate && waitedMillis > maxRatedWaitMillis)) {
    job.entry = undefined
    cells.move(tx, stored, { ...stored.metadata, postponed: Math.min(ready, tx.nowMillis()) })
    return null
  }
  // A call waits to fill its batch. But further jobs may be blocked by this very job, because they are in its group or
  // the queue has reached `maxActive`. Waiting would then gain nothing.
  const holdsUpOthers = (behind !== undefined && tx.peek(behind).length > 0) || limits.isFull(tx)
  return hasRate || holdsUpOthers ? 0 : Math.max(0, startBy - deadlineMarginMillis - tx.nowMillis())
}
