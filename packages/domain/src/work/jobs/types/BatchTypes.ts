/** The public types of workers that run many jobs in one call of their handler. */
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import type { NoPromise } from "../../../backend/input/promises.ts"

/** Options of `batchWorker`. */
export interface BatchOptions {
  /** Maximum number of jobs per call, up to 1,000. */
  readonly size: number
  /**
   * How long a call that is not full waits for more jobs. Its jobs are active meanwhile. Default: 0, so a call gets the
   * jobs that have arrived together. A deadline, a limit, or the backlog of a group ends the wait early.
   */
  readonly wait?: Duration.Input | undefined
  /** Maximum number of calls that this worker runs concurrently. Default: 1. */
  readonly concurrency?: number | undefined
  /** As in `WorkerOptions`. */
  readonly grace?: Duration.Input | undefined
}

/** Gets at least one job, and returns an `Exit` for each, in the same order. `Run` is a job's run, `E2` its error. */
export type BatchHandler<A, B, Run, E, R, E2 = unknown> = (
  jobs: ReadonlyArray<{ readonly value: A; readonly run: Run }>
) => Effect.Effect<ReadonlyArray<Exit.Exit<B, E2>>, E, R> & NoPromise<B>
