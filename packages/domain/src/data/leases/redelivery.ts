/**
 * Decides what becomes of an item or a tuple whose delivery has not succeeded: its counts, its stored error, its
 * backoff, and whether it is a dead letter. Queues and tuple spaces only say where they put it.
 */
import * as Cause from "effect/Cause"
import type * as Duration from "effect/Duration"
import { millisOf, millisOption } from "../../backend/input/durations.ts"
import { wholeOption } from "../../backend/input/numbers.ts"
import type { Value } from "../../core/values/Value.ts"
import * as ValueMetadata from "../../core/values/ValueMetadata.ts"
import type { DeliveryHistory } from "../../core/values/ValueMetadata.ts"
import { limitsOf } from "../../stm/kernel/refusals.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { messageOf } from "./describeCause.ts"
import { backoffAfterInterruption } from "./interruptions.ts"

/**
 * How a delivery ends without success:
 * - `cancelled`: no handler has seen the value, or its worker has stopped gracefully. This changes no count.
 * - `interrupted`: this does not count as a delivery, but many interruptions cause a backoff.
 * - an error: the handler has failed, or its process has died.
 */
export type DeliveryEnd = "cancelled" | "interrupted" | { readonly error: string }

/** Classifies the end of a delivery whose handler has not succeeded. A worker is only interrupted when it stops. */
export const deliveryEndOf = (cause: Cause.Cause<unknown>, isOfWorker: boolean): DeliveryEnd => {
  if (!Cause.hasInterruptsOnly(cause)) return { error: messageOf(cause) }
  return isOfWorker ? "cancelled" : "interrupted"
}

/** The settings that decide what follows the failure of one delivery. */
interface FailureLimits {
  readonly maxDeliveries: number
  readonly backoffMillis: number
}

/** The backoff in milliseconds, which may be 0, or `"dead"` for a dead letter. */
type Next = number | "dead"

/** Returns the history of a value after the end of a delivery, and what comes next for it. */
export const afterDelivery = (
  history: DeliveryHistory,
  end: DeliveryEnd,
  { backoffMillis, maxDeliveries }: FailureLimits
): { readonly history: DeliveryHistory; readonly next: Next } => {
  if (typeof end === "object")
    return { history: { ...history, ...end }, next: history.deliveries < maxDeliveries ? backoffMillis : "dead" }
  const undone = { ...history, deliveries: Math.max(0, history.deliveries - 1) }
  if (end === "cancelled") return { history: undone, next: 0 }
  const interruptions = history.interruptions + 1
  return { history: { ...undone, interruptions }, next: backoffAfterInterruption(interruptions) }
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
  terms: FailureLimits
): { readonly value: Value; readonly next: Next } => {
  const { deliveriesOf, failureOf, interruptionsOf, withDeliveries, withInterruptions, withoutExpiry } = ValueMetadata
  const before = { deliveries: deliveriesOf(stored), interruptions: interruptionsOf(stored), error: failureOf(stored) }
  const { history, next } = afterDelivery(before, end, terms)
  const changed = withInterruptions(withDeliveries(stored, history.deliveries, history.error), history.interruptions)
  const value = changed.size <= limitsOf(tx).valueBytes ? changed : stored
  return { value: next === "dead" ? withoutExpiry(value) : value, next }
}

/** The options of a queue or a tuple space for failed deliveries, with their defaults. */
export interface Redelivery {
  readonly maxDeliveries: number
  /** Returns the backoff in milliseconds after the given number of deliveries. */
  readonly backoffMillis: (deliveries: number) => number
}

interface RedeliveryOptions {
  readonly maxDeliveries?: number | undefined
  readonly redeliverAfter?: Duration.Input | ((deliveries: number) => Duration.Input) | undefined
}

/** The default backoff after a failed delivery: one second, doubled with each delivery, up to one hour. */
const doubledBackoffMillis = (deliveries: number): number => Math.min(3_600_000, 1_000 * 2 ** (deliveries - 1))

/** Checks the options of the collection that `label` names. Throws `RangeError` for an invalid one. */
export const redeliveryOf = (label: string, options: RedeliveryOptions): Redelivery => {
  const { maxDeliveries = 10, redeliverAfter = doubledBackoffMillis } = options
  wholeOption(`maxDeliveries of ${label}`, maxDeliveries, 1)
  if (typeof redeliverAfter !== "function") millisOption(`redeliverAfter of ${label}`, redeliverAfter)
  const backoffMillis = (deliveries: number) => {
    const backoff = typeof redeliverAfter === "function" ? redeliverAfter(deliveries) : redeliverAfter
    // A cleanup action is stored as JSON, which has no infinity.
    return Math.min(millisOf("redeliverAfter", backoff), Number.MAX_VALUE)
  }
  return { maxDeliveries, backoffMillis }
}
