/**
 * Removes what a `DJobs` queue no longer needs: the jobs that are done, by their age and by their number, and the
 * controls of groups that are over. If the queue has no worker, a sweep removes the old jobs (`retention.ts`).
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { isTooLarge } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { monotonicMillis } from "../../../backend/time/StoreClock.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import { successor } from "../../../core/keys/Key.ts"
import { toCounter } from "../../../core/values/Value.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { maxTimedJobs } from "../stored/JobCells.ts"
import { keysAfter } from "../stored/JobKeys.ts"
import * as Gates from "../stored/limits/gates.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import { type Kept, storeRetention } from "../stored/states/retention.ts"
import { sweepLater } from "../stored/states/sweepLater.ts"
import type { FinishedState } from "../types/JobTypes.ts"

/** Least time between two warnings about a job that cannot be removed, in milliseconds. */
const warningIntervalMillis = 60_000

/** The states whose number of jobs is limited, each with its limit. */
type KeepCounts = ReadonlyArray<readonly [state: FinishedState, max: number]>

export interface CleanerSettings {
  /** How long the jobs in each finished state are kept, in milliseconds. */
  readonly keepMillis: { readonly completed: number; readonly dead: number; readonly cancelled: number }
  /** How many finished jobs are kept, for each state that has such a limit. */
  readonly keepCounts: KeepCounts
}

export class Cleaner {
  /** The states of jobs that are done, and how long they are kept, in milliseconds. */
  readonly kept: ReadonlyArray<Kept>
  readonly keepCounts: KeepCounts
  private readonly base: Collection<any>
  private readonly cells: JobStates
  private warnedMillis = Number.NEGATIVE_INFINITY

  constructor(base: Collection<any>, cells: JobStates, { keepCounts, keepMillis }: CleanerSettings) {
    this.base = base
    this.cells = cells
    this.keepCounts = keepCounts
    this.kept = [
      ["completed", keepMillis.completed],
      ["dead", keepMillis.dead],
      ["cancelled", keepMillis.cancelled],
      ["used", 0]
    ]
  }

  /**
   * Makes sure that old jobs are removed even if no process uses the queue any more. It sets a reminder, and stores how
   * long jobs are kept, so that any process can do the removal. Each new worker overwrites these times with its own
   * options.
   */
  remind(tx: TxView): void {
    const { name, store } = this.base
    sweepLater(tx, store, name)
    storeRetention(tx, name, this.kept)
  }

  /**
   * Removes the oldest jobs beyond `maxCompleted`, `maxDead` and `maxCancelled`. Returns whether more are left to
   * remove.
   */
  removeExcess(): Effect.Effect<boolean, StoreError, any> {
    const each = (limit: KeepCounts[number]) => this.orWarn(removeBeyond(this.base, this.cells, limit))
    return Effect.map(Effect.forEach(this.keepCounts, each), (all) => all.includes(true))
  }

  /**
   * Cleans up the controls of groups: removes timed pauses that are over, and recorded starts that are too old for the
   * rate limit. Returns whether more are left to remove.
   */
  removeLapsed(): Effect.Effect<boolean, StoreError, any> {
    return inSmallSteps(maxTimedJobs, (max) =>
      this.base.operation("keep", (tx) => Gates.removeLapsed(tx, this.cells, max))
    )
  }

  /**
   * Runs a removal of old jobs. Removing a job rewrites its parents, so even one job can be too large for a commit.
   * That must not stop the worker, so this logs a warning instead of failing.
   */
  orWarn(removal: Effect.Effect<boolean, StoreError, any>): Effect.Effect<boolean, StoreError, any> {
    return Effect.catchIf(removal, isTooLarge, (error) =>
      Clock.clockWith((clock) => {
        const now = monotonicMillis(clock)
        if (now - this.warnedMillis < warningIntervalMillis) return Effect.succeed(false)
        this.warnedMillis = now
        const message = `Job queue ${JSON.stringify(this.base.name)} cannot remove the oldest job that is done, so newer ones stay, too. Its parents may be too large for one commit. Then remove some of them. ${error.message}`
        return Effect.as(Effect.logWarning(message), false)
      })
    )
  }
}

/**
 * Removes the oldest jobs beyond the limit of a state, in one transaction. Returns whether more are left.
 *
 * Each job that ends changes the counter of its state, so a transaction that read this counter would keep conflicting
 * with the workers. Instead a read outside any transaction finds the oldest jobs beyond the limit. That result stays
 * right: jobs that end later only add to the excess.
 */
const removeBeyond = Effect.fnUntraced(function* (
  base: Collection<any>,
  cells: JobStates,
  [state, max]: KeepCounts[number]
): Effect.fn.Return<boolean, StoreError, any> {
  const { engine }: StoreShape = yield* base.store
  const list = keysAfter(cells.lists[state])
  const look = (limit: number) =>
    Effect.map(
      engine.backend.read({ keys: [cells.counterKey(state)], ranges: [{ ...list, limit }] }),
      ({ cells: [counter], ranges: [oldest = []] }) => {
        const excess = Math.max(0, (counter === undefined ? 0 : toCounter(counter.value)!) - max)
        return { excess, oldest: oldest.slice(0, excess) }
      }
    )
  const first = yield* look(1)
  // Entries have their results, so many of them may be too large for one response.
  const { excess, oldest } = first.excess > 1 ? yield* inSmallSteps(Math.min(first.excess, maxTimedJobs), look) : first
  if (oldest.length === 0) return false
  const removed = yield* inSmallSteps(maxTimedJobs, (batch) =>
    base.operation("keep", (tx) => {
      const { jobs } = cells.listBatch(tx, state, list.start, successor(oldest.at(-1)!.key), batch)
      for (const job of jobs) cells.removeFinished(tx, job)
      return jobs.length
    })
  )
  // Only the excess that the first read saw counts as left. Otherwise the few jobs that end during each removal would
  // keep the caller going for ever.
  return removed > 0 && removed < Math.min(excess, first.excess)
})
