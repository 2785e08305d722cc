/**
 * Distinguishes the errors that an application expects, such as its own `NotFound`, from *faults*: defects, and errors
 * which say that something did not work. `Tally.ts` counts faults separately, and `weft problems` shows them. This file
 * also names errors for the reports.
 */
import * as Cause from "effect/Cause"
import { hasProperty, isTagged } from "effect/Predicate"
import * as Result from "effect/Result"
import { sharedByCopies } from "../../backend/copies.ts"
import { hasCode, isDenial } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { maxCharacters } from "../../core/reports/Stats.ts"
import { causesOf } from "../client/sqlOutages.ts"
import { errorWithoutSecrets } from "../../backend/withoutSecrets.ts"

/** The typed errors of Weft and Effect which say that something did not work. */
const faultTags: ReadonlySet<unknown> = new Set([
  "LockError",
  "RetriesExhausted",
  "SqlError",
  "TimeoutError",
  "TransactionTimeout",
  "UnknownError"
])

const builtInErrors: ReadonlySet<unknown> = new Set([Error, RangeError, SyntaxError, TypeError])

/** Whether a wait for data or for a lock has reached its caller's timeout, while the store was healthy. */
export const isWaitTimeout = (error: unknown): boolean => {
  const timeout = isTagged(error, "LockError") && hasProperty(error, "reason") ? error.reason : error
  const isTimeout = isTagged(timeout, "TransactionTimeout") || isTagged(timeout, "LockTimeout")
  return isTimeout && hasProperty(timeout, "wasWaiting") && timeout.wasWaiting === true
}

/**
 * Whether a typed error is a fault. A duplicate key or a missing permission is only a result for the caller, and a
 * closed store only means that its process ends.
 */
const isUnexpected = (error: unknown): boolean => {
  if (StoreError.is(error))
    return !isDenial(error) && error.reason._tag !== "NotUnique" && error.reason._tag !== "Closed"
  if (isWaitTimeout(error)) return false
  return hasProperty(error, "_tag") ? faultTags.has(error._tag) : builtInErrors.has(error?.constructor)
}

export const isFault = (cause: Cause.Cause<unknown>): boolean =>
  Cause.hasDies(cause) || isUnexpected(Cause.squash(cause))

/** Errors that Weft handles itself, and reports in another way. */
export const reportedErrors: WeakSet<StoreError> = sharedByCopies("reportedErrors", () => new WeakSet())

/**
 * Like `isFault`, for a transaction without a name. Weft's own operations have no name either, and they meet outages
 * and limits in their normal work. So only a defect counts, or an error which says that code and data don't match.
 */
export const isFaultWithoutName = (cause: Cause.Cause<unknown>): boolean => {
  if (Cause.hasDies(cause)) return true
  const error = cause.reasons.find(Cause.isFailReason)?.error
  if (!StoreError.is(error) || hasCode(error, "Dropped") || reportedErrors.has(error)) return false
  const { reason } = error
  if (reason._tag === "LimitExceeded") return reason.limit === "valueBytes" || reason.limit === "maxTuples"
  return reason._tag === "Undecodable" || reason._tag === "SchemaMismatch" || reason._tag === "Corrupt"
}

/**
 * Names the kind of an error, without its message. The message may contain the user's data, and a report would keep it
 * after that data was deleted.
 */
export const kindOf = (error: unknown): string => {
  if (StoreError.is(error)) return error.reason._tag
  const kind = hasProperty(error, "_tag")
    ? error._tag
    : hasProperty(error, "message") && hasProperty(error, "name")
      ? error.name
      : undefined
  return typeof kind === "string" ? kind.slice(0, maxCharacters) : "an error"
}

const lineOf = (error: unknown): string => {
  if (typeof error === "string") return error
  const source = StoreError.is(error) ? error.reason : error
  const message = hasProperty(source, "message") ? String(source.message) : ""
  return message === "" ? kindOf(error) : `${kindOf(error)}: ${message}`
}

/**
 * Matches a line break that only continues a line: one after a colon, or before an indented line. The errors of Schemas
 * name the field in such a continuation.
 */
const continuation = /(?:(?<=:) *\n\s*|\n +)(?:- )?/g

/**
 * Returns the first line of the innermost cause, with its continuation. If one of the causes is a `StoreError`, that
 * one is used instead, because it names the key.
 */
export const innermostOf = (error: unknown): string => {
  // A message may be a getter that throws.
  const line = Result.try(() => {
    const shown = errorWithoutSecrets(error)
    const causes = causesOf(shown)
    return lineOf(causes.find(StoreError.is) ?? causes.at(-1) ?? shown)
  })
  return Result.getOrElse(line, () => "an error")
    .slice(0, maxCharacters)
    .replace(continuation, " ")
    .split("\n")[0]!
    .toWellFormed()
}
