/**
 * Fits work on many jobs into the limits of a store. The size of such a commit is not known in advance, because a job
 * that ends or is removed also rewrites its parents. So the work is tried, and tried again with fewer jobs.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { maxTimedJobs } from "../stored/JobCells.ts"
import { isTooLarge } from "../../backend/errors.ts"

/**
 * Runs a transaction for at most `max` jobs. If the transaction is too large for the store, runs it again for fewer
 * jobs, down to a single job.
 */
export const inSmallerBatches = <A, R>(
  run: (max: number) => Effect.Effect<A, StoreError, R>,
  max = maxTimedJobs
): Effect.Effect<A, StoreError, R> =>
  Effect.catch(run(max), (error) =>
    max > 1 && isTooLarge(error) ? inSmallerBatches(run, Math.ceil(max / 4)) : Effect.fail(error)
  )
