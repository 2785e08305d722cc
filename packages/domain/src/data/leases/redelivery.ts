/**
 * Decides what becomes of an item or a tuple whose delivery has not succeeded: its counts, its stored error, its
 * backoff, and whether it is a dead letter. Queues and tuple spaces only say where they put it.
 */
import * as Cause from "effect/Cause"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { millisOf, millisOption } from "../../backend/input/durations.ts"
import { wholeOption } from "../../backend/input/numbers.ts"
import type { Key, Stamp } from "../../core/keys/Key.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import type { Value } from "../../core/values/Value.ts"
import * as ValueMetadata from "../../core/values/ValueMetadata.ts"
import type { DeliveryHistory } from "../../core/values/ValueMetadata.ts"
import { limitsOf } from "../../stm/kernel/refusals.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { backoffAfterCrash, crashMessage, fractionOf, isCulprit, isSuspect } from "./crashes.ts"
import { type Decision, decisionIn } from "./Decided.ts"
import { messageOf } from "./describeCause.ts"
import { backoffAfterInterruption } from "./interruptions.ts"
import type { Standing } from "./itemPolicy.ts"
import type { Recovery } from "./Recovery.ts"

/**
 * How a delivery ends without success:
 * - `cancelled`: no handler has seen the value, or its worker has stopped gracefully. This changes no count.
 * - `interrupted`: this does not count as a delivery, but many interruptions cause a backoff.
 * - an error: the handler has failed.
 * - a crash: its process has died. That counts as a delivery, too.
 */
export type DeliveryEnd = "cancelled" | "interrupted" | Failure | Crash

interface Failure {
  readonly error: string
  /** What the `retry` of a worker has decided. */
  readonly decision?: Decision | undefined
  /** The default limit, which holds only without such a decision. */
  readonly maxFailures?: number | undefined
}

interface Crash {
  /** How many suspects the dead process had (`crashes.ts`). */
  readonly suspects: number
  /** Differs for each delivery, and decides its random backoff. */
  readonly seed: string
  readonly recovery: Recovery
}

/** Classifies the end of a delivery whose handler has not succeeded. A worker is only interrupted when it stops. */
export const deliveryEndOf = (
  { isStrict, maxDeliveries }: Redelivery,
  cause: Cause.Cause<unknown>,
  isOfWorker: boolean,
  decision = decisionIn(cause)
): DeliveryEnd => {
  if (Cause.hasInterruptsOnly(cause)) return isOfWorker ? "cancelled" : "interrupted"
  return { error: messageOf(cause), decision, maxFailures: isStrict ? undefined : maxDeliveries }
}

/** The settings that decide what follows the failure of one delivery. */
export interface FailureLimits {
  readonly maxDeliveries: number
  /** What `redeliverAfter` says for this delivery. `undefined` if the collection has the default backoffs. */
  readonly backoffMillis?: number | undefined
}

/** The backoff in milliseconds, which may be 0, or `"dead"` for a dead letter. */
type Next = number | "dead"

/** The default backoff after a failed delivery: one second, doubled with each delivery, up to one hour. */
const doubledBackoffMillis = (deliveries: number): number => Math.min(3_600_000, 1_000 * 2 ** (deliveries - 1))

/** With the default backoffs, this many deliveries take about a day. A job has as many attempts (`Backoffs.ts`). */
const defaultMaxDeliveries = 36

/** Stands in the place of the last error while an item or a tuple is in flight after a prefetch (`Prefetch.ts`). */
const prefetchNote = "prefetched"

const hasPrefetchNote = (deliveries: number, error: string | undefined): boolean =>
  deliveries === 1 && error === prefetchNote

/** Whether a value in flight was prefetched. Its handler may not have started. */
export const isPrefetched = (value: Value): boolean =>
  hasPrefetchNote(ValueMetadata.deliveriesOf(value), ValueMetadata.failureOf(value))

/** Larger values would fill the memory of a worker that prefetches them. */
const maxPrefetchedBytes = 4_096

/**
 * The backoff after a crash is random, between 0 and twice that after a failure. By default it is also at least as long
 * as a job's. A `redeliverAfter` may ask for less, but not while several suspects must be told apart: with 0, they
 * would all keep crashing together.
 */
const afterCrash = (before: DeliveryHistory, { seed, suspects }: Crash, limits: FailureLimits) => {
  const { deliveries } = before
  const crashes = before.crashes + 1
  if (isCulprit(crashes, suspects)) {
    const error = `${crashMessage}. That has happened ${crashes} times, so its handler may be the cause`
    return { history: { ...before, crashes, error }, next: "dead" as const }
  }
  const history = { ...before, crashes, error: crashMessage }
  if (deliveries >= limits.maxDeliveries) return { history, next: "dead" as const }
  // Most prefetched work has not started, and keeps its order.
  if (hasPrefetchNote(deliveries, before.error)) return { history, next: 0 }
  const isLikeJob = limits.backoffMillis === undefined || (isSuspect(crashes) && suspects > 1)
  const millis = (limits.backoffMillis ?? doubledBackoffMillis(deliveries)) * (2 * fractionOf(seed))
  return { history, next: Math.max(millis, isLikeJob ? backoffAfterCrash(crashes, seed) : 0) }
}

/** Returns the history of a value after the end of a delivery, and what comes next for it. */
export const afterDelivery = (
  history: DeliveryHistory,
  end: DeliveryEnd,
  limits: FailureLimits
): { readonly history: DeliveryHistory; readonly next: Next } => {
  if (typeof end === "object") {
    if ("seed" in end) return afterCrash(history, end, limits)
    const { backoffMillis = doubledBackoffMillis(history.deliveries), maxDeliveries } = limits
    const { decision, error, maxFailures = Infinity } = end
    const next = decision ?? (history.deliveries - history.crashes < maxFailures ? backoffMillis : "dead")
    return { history: { ...history, error }, next: history.deliveries < maxDeliveries ? next : "dead" }
  }
  const undone = { ...history, deliveries: Math.max(0, history.deliveries - 1) }
  if (end === "cancelled") return { history: undone, next: 0 }
  const interruptions = history.interruptions + 1
  return { history: { ...undone, interruptions }, next: backoffAfterInterruption(interruptions) }
}

/** `subject` names a collection and its item or tuple, as the log of a worker does. */
export const warnOfDeadLetter = (
  subject: string,
  { deliveries, error }: Pick<DeliveryHistory, "deliveries" | "error">
): Effect.Effect<void> =>
  Effect.logWarning(
    `${subject} is a dead letter after delivery ${deliveries}. \`retryDeadLetters\` requeues it. ${error}`
  )

/** Identifies stored work by any key of its collection, and a key part that begins with its stamp. */
type Work = readonly [kind: "Queue" | "Space", key: Key, stamp: Key]

const namesOf = ([kind, key, stamp]: Work) => {
  // The casts are right for each key that Weft has made.
  const [name, { index, version }] = [decodePart(key, 0).part as string, decodePart(stamp, 0).part as Stamp]
  return { kind, name, label: `${kind === "Queue" ? "item" : "tuple"} ${version}.${index}` }
}

const subjectOf = (work: Work): string => {
  const { kind, label, name } = namesOf(work)
  return `${kind} ${JSON.stringify(name)}: ${label}`
}

/**
 * `afterDelivery` for a stored value, whose metadata has its history.
 *
 * If the error made the value exceed `valueBytes`, the commit would be refused, and the value could never be requeued.
 * The error is left out then. A dead letter loses its expiry time, or it might expire as soon as it is retried.
 */
export const afterStoredDelivery = (
  tx: TxView,
  stored: Value,
  end: DeliveryEnd,
  terms: FailureLimits,
  work: Work
): { readonly value: Value; readonly next: Next } => {
  const { historyOf, withHistory, withoutExpiry } = ValueMetadata
  const before = historyOf(stored)
  const { history, next } = afterDelivery(before, end, terms)
  const changed = withHistory(stored, history)
  const error = hasPrefetchNote(before.deliveries, before.error) ? undefined : before.error
  const value = changed.size <= limitsOf(tx).valueBytes ? changed : withHistory(stored, { ...history, error })
  if (typeof end === "object" && "seed" in end) end.recovery.note(tx, () => ({ ...namesOf(work), next }))
  else if (next === "dead") {
    // A user of the raw store may have written any keys into a cleanup action.
    tx.onCommit({ effect: Effect.ignoreCause(Effect.suspend(() => warnOfDeadLetter(subjectOf(work), history))) })
  }
  return { value: next === "dead" ? withoutExpiry(value) : value, next }
}

/** The options of a queue or a tuple space for failed deliveries, with their defaults. */
export interface Redelivery {
  readonly maxDeliveries: number
  /** Whether the user has set `maxDeliveries`. Only then do crashes count towards it, as with a job's `maxAttempts`. */
  readonly isStrict: boolean
  /** Returns the backoff in milliseconds after the given number of deliveries, or `undefined` for the default. */
  readonly backoffMillis: (deliveries: number) => number | undefined
}

interface RedeliveryOptions {
  readonly maxDeliveries?: number | undefined
  readonly redeliverAfter?: Duration.Input | ((deliveries: number) => Duration.Input) | undefined
}

/** Checks the options of the collection that `label` names. Throws `RangeError` for an invalid one. */
export const redeliveryOf = (label: string, options: RedeliveryOptions): Redelivery => {
  const { maxDeliveries = defaultMaxDeliveries, redeliverAfter } = options
  wholeOption(`maxDeliveries of ${label}`, maxDeliveries, 1)
  const isStrict = options.maxDeliveries !== undefined
  if (redeliverAfter === undefined) return { maxDeliveries, isStrict, backoffMillis: () => undefined }
  if (typeof redeliverAfter !== "function") millisOption(`redeliverAfter of ${label}`, redeliverAfter)
  const backoffMillis = (deliveries: number) => {
    const backoff = typeof redeliverAfter === "function" ? redeliverAfter(deliveries) : redeliverAfter
    // A cleanup action is stored as JSON, which has no infinity.
    return Math.min(millisOf("redeliverAfter", backoff), Number.MAX_VALUE)
  }
  return { maxDeliveries, isStrict, backoffMillis }
}

/** Returns a waiting value as it is stored during its next delivery, and the settings for the end of that delivery. */
export const beginDelivery = (
  { backoffMillis, isStrict, maxDeliveries }: Redelivery,
  waiting: Value,
  isPrefetch: boolean
): FailureLimits & { readonly value: Value; readonly deliveries: number } => {
  const deliveries = ValueMetadata.deliveriesOf(waiting) + 1
  return {
    value: ValueMetadata.withDeliveries(waiting, deliveries, isPrefetch ? prefetchNote : undefined),
    deliveries,
    // The `retry` of a worker may go beyond the default limit, so that must end no crash (`Failure.maxFailures`).
    maxDeliveries: isStrict
      ? maxDeliveries
      : Math.max(maxDeliveries + ValueMetadata.crashesOf(waiting), deliveries + 1),
    backoffMillis: backoffMillis(deliveries)
  }
}

/** `deliveries` includes the one that begins. */
export const standingOf = (
  { isStrict, maxDeliveries }: Redelivery,
  deliveries: number,
  crashes: number
): Standing | undefined => {
  if (deliveries - (isStrict ? 0 : crashes) >= maxDeliveries) return { crashes, limit: isStrict ? "set" : "default" }
  return crashes === 0 ? undefined : { crashes }
}

/**
 * Whether a waiting value may be prefetched. A crash counts for all that is prefetched, so that must be its first, and
 * cost it no delivery. It must not expire while it is held. And without a backoff, a failed value would come next again.
 */
export const mayPrefetchValue = (tx: TxView, { backoffMillis, isStrict }: Redelivery, waiting: Value): boolean =>
  !isStrict &&
  ValueMetadata.deliveriesOf(waiting) === 0 &&
  (ValueMetadata.expiryOf(waiting) ?? ValueMetadata.failureOf(waiting)) === undefined &&
  waiting.size <= Math.min(maxPrefetchedBytes, limitsOf(tx).valueBytes / 2) &&
  backoffMillis(1) !== 0
