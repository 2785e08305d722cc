/** The public types for pausing a job queue or one of its groups, and changing its limits. */
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Store } from "../../../stm/store/Store.ts"
import { type GroupCounts, Rate } from "./JobSchemas.ts"

const Max = Schema.Int.check(Schema.isGreaterThan(0))

/**
 * A queue's runtime settings. A limit that is missing comes from the options of `make`. `null` means no limit.
 */
export const Controls = Schema.Struct({
  /** Whether `pause` is in effect. For `hold`, see `heldUntilMillis`. */
  isPaused: Schema.Boolean,
  /** When the pause started by `hold` ends, in milliseconds since 1970. */
  heldUntilMillis: Schema.optionalKey(Schema.Finite),
  /** The limit on active jobs across all processes, as set by `setLimits`. `null` means no limit. */
  maxActive: Schema.optionalKey(Schema.NullOr(Max)),
  /** The limit on job starts, as set by `setLimits`. `null` means no limit. */
  rateLimit: Schema.optionalKey(Schema.NullOr(Rate))
})
/** The runtime settings of a queue or a group, as `controls` returns them. */
export type Controls = typeof Controls.Type

/** Limits that override the options of `make`. `null` means no limit. */
export interface Limits {
  /** Maximum number of active jobs, across all processes. */
  readonly maxActive?: number | null | undefined
  /** Starts at most `max` jobs within any window of length `per`, across all processes. */
  readonly rateLimit?: { readonly max: number; readonly per: Duration.Input } | null | undefined
}

/**
 * The *controls* of a queue: its pause and its limits. They are stored in one cell, and apply to all processes,
 * including those that start later.
 *
 * A change of the controls makes the next take of each worker conflict once.
 *
 * - Errors: those of `DJobs`.
 */
export interface QueueControls<out R> {
  /**
   * Pauses the queue. No job becomes active after this has committed. Active jobs continue, and so do `add` and
   * schedules. Jobs that another process has prefetched may start for a round trip and 20 ms.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Denied` and `CommitUnknown`.
   * - Conflicts: other changes of the controls.
   * - Cost: 1 read, at most 1 write.
   */
  readonly pause: Effect.Effect<void, StoreError, R>
  /**
   * Ends a pause, whether `pause` or `hold` started it.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Denied` and `CommitUnknown`.
   * - Conflicts: other changes of the controls.
   * - Cost: 1 read, at most 1 write.
   */
  readonly resume: Effect.Effect<void, StoreError, R>
  /**
   * Pauses the queue for a time, for example after an HTTP 429. It does not shorten a longer hold, or end a pause.
   *
   * - Errors: `InvalidInput` for an invalid duration.
   * - Conflicts: other changes of the controls.
   * - Cost: 1 read, at most 1 write.
   */
  readonly hold: (duration: Duration.Input) => Effect.Effect<void, StoreError, R>
  /**
   * Replaces all limits that were set before. For one that you leave out, the option of `make` applies again. Active
   * jobs continue if they exceed `maxActive`.
   *
   * - Errors: `InvalidInput` unless each maximum is a whole number of at least 1.
   * - Conflicts: other changes of the controls.
   * - Cost: 1 read, at most 1 write. A rate limit adds 1 read and 1 range deletion.
   */
  readonly setLimits: (limits: Limits) => Effect.Effect<void, StoreError, R>
  /**
   * Returns whether the queue is paused or held, and what `setLimits` has set.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: changes of the controls.
   * - Cost: 1 read.
   */
  readonly controls: Effect.Effect<Controls, StoreError, R>
}

/**
 * The controls and the counts of one group. They work like the controls of the queue, in all processes, but affect only
 * this group. The controls of the queue apply in addition. You can pause a group that has no jobs yet.
 *
 * A group has `concurrency` permits. A job holds one from its turn until it is done.
 *
 * A job that its group holds back keeps its position, and occupies no worker. It is `blocked` during a pause, and
 * `delayed` during a hold or at the rate limit.
 *
 * - Errors: those of `DJobs`. `InvalidInput` or `LimitExceeded` for a key that `add` would refuse.
 * - Conflicts: changes of the group's controls, and of the jobs that have one of its permits.
 * - Cost: a change of the controls reads and moves the jobs that have a permit, at most `concurrency`.
 */
export interface JobGroup<out R = Store> {
  /**
   * Pauses the group. None of its jobs becomes active after this has committed. Active jobs continue, and so does
   * `add`.
   *
   * - Errors: `InvalidInput` or `LimitExceeded` for a group key that `add` would refuse.
   * - Cost: 1 read, 1 range, 1 write, and the move of each waiting job.
   */
  readonly pause: Effect.Effect<void, StoreError, R>
  /**
   * Ends a pause and a hold of the group.
   *
   * - Errors: `InvalidInput` or `LimitExceeded` for a group key that `add` would refuse.
   * - Cost: as `pause`.
   */
  readonly resume: Effect.Effect<void, StoreError, R>
  /**
   * Pauses the group for a time, for example after an HTTP 429. It does not shorten a longer hold, or end a pause.
   *
   * - Errors: `InvalidInput` for an invalid duration.
   * - Cost: as `pause`, and 1 more write.
   */
  readonly hold: (duration: Duration.Input) => Effect.Effect<void, StoreError, R>
  /**
   * Overrides the rate limit that the group's jobs were added with. `null` means no limit. If you leave out
   * `rateLimit`, the limit of the jobs applies again.
   *
   * - Errors: `InvalidInput` for an invalid `rateLimit`, and for `maxActive`, which a group does not have.
   * - Cost: as `pause`.
   */
  readonly setLimits: (limits: Pick<Limits, "rateLimit">) => Effect.Effect<void, StoreError, R>
  /**
   * Returns whether the group is paused or held, and what `setLimits` has set.
   *
   * - Errors: `InvalidInput` or `LimitExceeded` for a group key that `add` would refuse.
   * - Cost: 1 read.
   */
  readonly controls: Effect.Effect<Controls, StoreError, R>
  /**
   * Returns how many jobs of the group are in each state, for the jobs that are not done. Those among the queue's
   * first 100 due jobs count as `waiting`, as in the queue's `counts`.
   *
   * - Errors: `InvalidInput` or `LimitExceeded` for a group key that `add` would refuse.
   * - Conflicts: every change of the state of such a job.
   * - Cost: 4 ranges. It reads those due jobs, and a cell for each job that has a permit, has a delay, or waits for
   *   children.
   */
  readonly counts: Effect.Effect<typeof GroupCounts.Type, StoreError, R>
}
