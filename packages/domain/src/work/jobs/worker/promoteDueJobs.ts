/** Makes the delayed jobs of a `DJobs` queue ready when they are due, and adds the jobs of its schedules. */
import * as Effect from "effect/Effect"
import { isTooLarge } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { maxTimedJobs } from "../stored/JobCells.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import { retentionKey } from "../stored/states/retention.ts"
import type { Cleaner } from "./Cleaner.ts"

/** The parts of a queue that `promoteDueJobs` needs. */
interface PromotingQueue {
  readonly base: Collection<any>
  readonly cells: JobStates
  readonly cleaner: Cleaner
}

/**
 * Makes due jobs ready. `first` and the removal of old jobs share that transaction, which saves commits. If all this is
 * too large for one commit, uses a transaction for each step. Returns whether more may be due.
 */
export const promoteDueJobs = (
  { base, cells, cleaner }: PromotingQueue,
  first?: (tx: TxView) => void
): Effect.Effect<boolean, StoreError, any> => {
  const start = (tx: TxView, max: number) => {
    first?.(tx)
    return cells.makeDueJobsReady(tx, max).isMore
  }
  const removals = cleaner.kept.map((kept) => (tx: TxView, max: number) => cleaner.removeOld(tx, kept, max))
  const together = base.operation("keep", (tx) => {
    const timed = [["delayed", 0] as const, ...cleaner.kept].filter(([, millis]) => millis < Infinity)
    tx.prefetch(
      [retentionKey(cells.name)],
      timed.map(([state, millis]) => cells.firstPageUntil(state, tx.nowMillis() - millis))
    )
    return [start, ...removals].map((step) => step(tx, maxTimedJobs)).includes(true)
  })
  const alone = (step: typeof start) =>
    inSmallSteps(maxTimedJobs, (max) => base.operation("keep", (tx) => step(tx, max)))
  const all = Effect.catchIf(together, isTooLarge, () =>
    Effect.map(Effect.all([alone(start), ...removals.map((step) => cleaner.orWarn(alone(step)))]), (each) =>
      each.includes(true)
    )
  )
  // A schedule copies its value into a new job, which a full store may refuse. The due jobs behind that schedule must
  // still start, because they make room.
  const withoutSchedules = base.operation("keep", (tx) => {
    const { count } = cells.makeDueJobsReady(tx, maxTimedJobs, true)
    if (count > 0) first?.(tx)
    return count
  })
  return Effect.catchIf(
    all,
    ({ reason }) => reason._tag === "Unavailable",
    (error) => Effect.flatMap(withoutSchedules, (count) => (count > 0 ? Effect.succeed(true) : Effect.fail(error)))
  )
}
