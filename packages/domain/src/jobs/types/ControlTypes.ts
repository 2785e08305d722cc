/** The public types for pausing a job queue and changing its limits. */
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../backend/StoreError.ts"

const Max = Schema.Int.check(Schema.isGreaterThan(0))

/** What was set for a queue while it runs. A limit that is missing comes from the options of `make`. `null` is no limit. */
export const Controls = Schema.Struct({
  isPaused: Schema.Boolean,
  /** When the hold ends, in milliseconds since 1970. */
  heldUntilMillis: Schema.optionalKey(Schema.Finite),
  maxActive: Schema.optionalKey(Schema.NullOr(Max)),
  rateLimit: Schema.optionalKey(Schema.NullOr(Schema.Struct({ max: Max, perMillis: Schema.Finite })))
})
export type Controls = typeof Controls.Type

/** Limits in the place of the options of `make`. `null` is no limit. */
export interface Limits {
  readonly maxActive?: number | null | undefined
  readonly rateLimit?: { readonly max: number; readonly per: Duration.Input } | null | undefined
}

/**
 * Each of these reads and writes one cell, and holds for all processes, also for those that start later.
 *
 * A change of the controls makes the next take of each worker conflict once.
 *
 * - Errors: those of `DJobs`.
 */
export interface QueueControls<out R> {
  /**
   * Pauses the queue. No job becomes active after this has committed. Active jobs go on, and so do `add` and schedules.
   *
   * - Conflicts: other changes of the controls.
   * - Cost: 1 read, at most 1 write.
   */
  readonly pause: Effect.Effect<void, StoreError, R>
  /**
   * Ends a pause and a hold.
   *
   * - Conflicts: other changes of the controls.
   * - Cost: 1 read, at most 1 write.
   */
  readonly resume: Effect.Effect<void, StoreError, R>
  /**
   * Pauses the queue for a time, for example after an HTTP 429. It does not shorten a longer hold, or end a pause.
   *
   * - Conflicts: other changes of the controls.
   * - Cost: 1 read, at most 1 write.
   */
  readonly hold: (duration: Duration.Input) => Effect.Effect<void, StoreError, R>
  /**
   * Replaces all limits that were set before. For one that you leave out, the option of `make` counts again. Active jobs go
   * on if they are more than `maxActive`. Fails (`InvalidInput`) unless the numbers are whole and at least 1.
   *
   * - Conflicts: other changes of the controls.
   * - Cost: 1 read, at most 1 write. A rate limit adds 1 read and 1 range deletion.
   */
  readonly setLimits: (limits: Limits) => Effect.Effect<void, StoreError, R>
  /**
   * Returns whether the queue is paused or held, and what `setLimits` has set.
   *
   * - Conflicts: changes of the controls.
   * - Cost: 1 read.
   */
  readonly controls: Effect.Effect<Controls, StoreError, R>
}
