/**
 * Applies the `retry` and `onDead` of a worker to a queue's items or a space's tuples. Clients of a server use this
 * too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type { NamedDelivery } from "./asHandler.ts"
import type { Decision } from "./Decided.ts"
import { messageOf } from "./describeCause.ts"
import { type AnyPolicy, type Bury, runOnDead, WorkerRetries } from "./WorkerPolicy.ts"

/** What a worker must know of a delivery besides its number. Most deliveries have none of it. */
export interface Standing {
  readonly crashes: number
  /** Present in the last delivery that `maxDeliveries` allows. A worker's `retry` overrides only its default. */
  readonly limit?: "set" | "default" | undefined
}

export interface Decidable {
  /** `"done"` if the work needs no further end. */
  state?: string | undefined
  /** What the end of its failed delivery must store. */
  decision?: Decision | undefined
}

export interface FailedItem extends NamedDelivery {
  readonly value: unknown
  readonly standing?: Standing | undefined
  readonly bury?: ((cause: Cause.Cause<unknown>) => Bury) | undefined
}

/** Returns what a worker does between the failure of a handler and the end of its lease. */
export const itemPolicy = (label: string, { onDead, retry }: AnyPolicy) => {
  const retries = retry && new WorkerRetries(label, retry)
  return Effect.fnUntraced(function* (held: Decidable, item: FailedItem, cause: Cause.Cause<unknown>) {
    if (held.state === "done") return
    const { deliveries, standing, value } = item
    if (retries !== undefined && standing?.limit !== "set") {
      // A schedule runs by the worker's own clock, as everywhere in Effect. Only the backoff is stored.
      const [failures, now] = [deliveries - (standing?.crashes ?? 0), yield* Clock.currentTimeMillis]
      const isTyped = Cause.hasFails(cause)
      held.decision = yield* retries.decide({ key: item.label, value, cause, isTyped, failures, now })
    }
    if (standing?.limit !== undefined) held.decision ??= "dead"
    if (held.decision !== "dead" || onDead === undefined) return
    const call = () => onDead(value, { deliveries, failure: messageOf(cause) })
    if (yield* runOnDead(`${label}: ${item.label}`, call, item.bury?.(cause))) held.state = "done"
  })
}
