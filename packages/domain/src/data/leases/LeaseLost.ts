/** The errors for work that no longer belongs to its handler. Clients of a server load this, so it imports no engine. */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import { hasCode, invalidInput, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"

/**
 * A job, an item or a tuple no longer belongs to this handler: it was completed, postponed, cancelled or removed, or its
 * process lost its lease. The call did nothing, and a retry would fail again.
 */
export class LeaseLost extends Schema.TaggedError<LeaseLost>()("LeaseLost", {
  message: Schema.String,
  /** The id of the job, if it is a job. */
  id: Schema.optional(Schema.String)
}) {}

/** The error of `done`. It is retryable, so that a worker which retries such errors takes a new item. */
export const leaseLostError = (label: string): StoreError =>
  unavailable(
    `${label} lost its lease. It is not acknowledged, and will be delivered again. Take again, and set a longer Sessions.Lease if this happens often`,
    { code: "LeaseLost" }
  )

/** The error of a `done` that is called a second time, or after its scope or handler has ended. */
export const leaseEndedError = (label: string): StoreError =>
  invalidInput(`${label} is no longer leased. Nothing was done. Call done once, before its scope or handler ends`)

/** The locks of a process are under the same session as its leases, so it loses them together. */
const isLeaseLost = (error: unknown): boolean =>
  Predicate.isTagged(error, "LeaseLost") ||
  hasCode(error, "LeaseLost") ||
  (Predicate.hasProperty(error, "reason") && Predicate.isTagged(error.reason, "LockLost"))

/**
 * Whether the loss of its session can explain a handler's exit: the handler was interrupted, or has failed with
 * `LeaseLost` or `LockLost`.
 */
export const isCausedByLeaseLoss = (exit: Exit.Exit<unknown, unknown>): boolean =>
  Exit.isFailure(exit) &&
  exit.cause.reasons.some(
    (reason) => Cause.isInterruptReason(reason) || (Cause.isFailReason(reason) && isLeaseLost(reason.error))
  )
