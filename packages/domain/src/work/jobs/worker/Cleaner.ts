/**
 * Removes what a `DJobs` queue no longer needs: the jobs that are done, by their age and by their number, and the
 * expired pauses and rate-limit records of groups. If the queue has no worker, a sweep removes the old jobs
 * (`retention.ts`).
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
import {
  hasRetention,
  type Kept,
  removeOld,
  type Retention,
  retentionKey,
  retentionOf,
  storedRetention,
  storeRetention
} from "../stored/states/retention.ts"
import { sweepLater } from "../stored/states/sweepLater.ts"
import type { FinishedState } from "../types/JobTypes.ts"

/** The minimum time between two warnings about a job that cannot be removed, in milliseconds. */
const warningIntervalMillis = 60_000

/** The states whose number of jobs is limited, each with its limit. */
type KeepCounts = ReadonlyArray<readonly [state: FinishedState, max: number]>

export interface CleanerSettings {
  /** How long the jobs in each finished state are kept, in milliseconds. */
  readonly keepMillis: { readonly completed: number; readonly dead: number; readonly cancelled: number }
  /** How many finished jobs are kept, for each state that has such a limit. */
  readonly keepCounts: KeepCounts
}

const retentionFor = (stored: ReadonlyArray<Retention>, state: Retention["state"]) =>
  stored.find((it) => it.state === state)

/** Returns how long a worker keeps the jobs of a state: by its own option, or by the newest worker's if that is longer. */
const keptUnder = (stored: ReadonlyArray<Retention>, [state, millis]: Kept): Kept => [
  state,
  Math.max(millis, retentionFor(stored, state)?.keepMillis ?? 0)
]

/** Like `keptUnder`, for the number of jobs. */
const effectiveMaxCount = (stored: ReadonlyArray<Retention>, [state, max]: KeepCounts[number]): number =>
  Math.max(max, retentionFor(stored, state)?.maxCount ?? 0)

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
   * long jobs are kept, so that any process can do the removal. `isNew` says that the worker has just started.
   */
  remind(tx: TxView, isNew: boolean): void {
    const { name, store } = this.base
    sweepLater(tx, store, name)
    storeRetention(tx, name, this.retentionToStore(tx, isNew))
  }

  /** Whether `remind` would change the stored retention. */
  mustRemind(tx: TxView, isNew: boolean): boolean {
    return !hasRetention(tx, this.base.name, this.retentionToStore(tx, isNew))
  }

  /**
   * Only a new worker lowers a stored retention time. Otherwise workers with different options could overwrite each
   * other's times forever.
   */
  private retentionToStore(tx: TxView, isNew: boolean): ReadonlyArray<Retention> {
    const stored = isNew ? [] : storedRetention(tx, this.base.name)
    // A drop or a reset of the queue also leaves nothing stored.
    if (stored.length === 0) {
      const counts = new Map<string, number>(this.keepCounts)
      return this.kept.map(([state, keepMillis]) => ({
        state,
        keepMillis,
        maxCount: counts.get(state) ?? Infinity,
        sweepMillis: keepMillis
      }))
    }
    const own = new Map(this.kept)
    return stored.map((it) => ({
      ...it,
      sweepMillis: Math.max(it.sweepMillis, own.get(it.state) ?? 0)
    }))
  }

  /** Returns `kept`, with the times of the newest worker where those are longer. */
  keptUnder(stored: ReadonlyArray<Retention>): ReadonlyArray<Kept> {
    return this.kept.map((own) => keptUnder(stored, own))
  }

  /** Removes up to `max` jobs of a state that were kept long enough. Returns whether there are more. */
  removeOld(tx: TxView, own: Kept, max: number): boolean {
    return removeOld(tx, this.cells, keptUnder(storedRetention(tx, this.base.name), own), max)
  }

  /** Whether `removeExcess` has work. */
  hasExcess(tx: TxView): boolean {
    const stored = storedRetention(tx, this.base.name)
    return this.keepCounts.some((own) => tx.counter(this.cells.counterKey(own[0])) > effectiveMaxCount(stored, own))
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
  const readOldest = (limit: number) =>
    Effect.map(
      engine.backend.read({ keys: [cells.counterKey(state), retentionKey(cells.name)], ranges: [{ ...list, limit }] }),
      ({ cells: [counter, stored], ranges: [oldest = []] }) => {
        const allowed = effectiveMaxCount(retentionOf(stored?.value), [state, max])
        const excess = Math.max(0, (counter === undefined ? 0 : toCounter(counter.value)!) - allowed)
        return { excess, oldest: oldest.slice(0, excess) }
      }
    )
  const first = yield* readOldest(1)
  // Entries have their results, so many of them may be too large for one response.
  const { excess, oldest } =
    first.excess > 1 ? yield* inSmallSteps(Math.min(first.excess, maxTimedJobs), readOldest) : first
  if (oldest.length === 0) return false
  const removed = yield* inSmallSteps(maxTimedJobs, (batch) =>
    base.operation("keep", (tx) => {
      const { jobs } = cells.listBatch(tx, state, list.start, successor(oldest.at(-1)!.key), batch)
      for (const job of jobs) cells.removeFinished(tx, job)
      return jobs.length
    })
  )
  // Only the excess that the first read saw counts as left. Otherwise the few jobs that end during each removal would
  // keep the caller going forever.
  return removed > 0 && removed < Math.min(excess, first.excess)
})
