/**
 * Limits how many jobs of a `DJobs` queue are kept after they are done.
 *
 * Each job that ends changes the counter of its state, so a transaction that read this counter would keep conflicting
 * with the workers. Instead a read outside any transaction finds the oldest jobs beyond the limit. That result stays
 * right: jobs that end later only add to the excess.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import { successor } from "../../../core/keys/Key.ts"
import { toCounter } from "../../../core/values/Value.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import { maxTimedJobs } from "../stored/JobCells.ts"
import { keysAfter } from "../stored/JobKeys.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import type { FinishedState } from "../types/JobTypes.ts"

/** The states whose number of jobs is limited, each with its limit. */
export type KeepCounts = ReadonlyArray<readonly [state: FinishedState, max: number]>

/** Removes the oldest jobs beyond the limit of a state, in one transaction. Returns whether more are left. */
export const removeExcess = Effect.fnUntraced(function* (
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
