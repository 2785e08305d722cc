/**
 * Decides what follows a failed delivery of a message, in the worker whose handler has failed. There the error still has
 * its class. Clients of a server use this too, so it imports nothing of the engine.
 */
import type * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { messageOf, shorten } from "../../leases/describeCause.ts"
import { type AnyPolicy, WorkerRetries } from "../../leases/WorkerPolicy.ts"

/** What a worker stores about the delivery with this number. Storing it twice changes nothing. */
export type DeliveryEvent = { readonly deliveries: number } & (
  | { readonly _tag: "Begun" | "Cancelled"; readonly error?: string }
  | { readonly _tag: "Failed"; readonly failures: number; readonly backoffMillis: number; readonly error?: string }
  | { readonly _tag: "Dead"; readonly error: string }
)

/** The stored count of a message, for a worker. It has lengths of time, because a client's clock may be wrong. */
export interface Delivered {
  readonly deliveries: number
  /** The deliveries whose handler has failed. For the holder of the lock, the others are crashes. */
  readonly failures: number
  /** The time since the first failure. */
  readonly failingMillis: number
  /** The rest of the backoff. */
  readonly waitMillis: number
  /** The suspects of the process in the message's last crash, if it had one (`crashes.ts`). */
  readonly suspects?: number | undefined
}

export interface FailedDelivery {
  readonly id: string
  readonly message: unknown
  readonly deliveries: number
  /** The failures before this delivery. */
  readonly failures: number
  /** By the clock of this process. `undefined` at the first failure. */
  readonly firstFailed: number | undefined
}

/** A worker stores or sends this many characters of a handler's error. */
const maxErrorCharacters = 1_000

export const errorOf = (cause: Cause.Cause<unknown>): string => shorten(messageOf(cause), maxErrorCharacters)

/** `process` counts no delivery. It stores only its error, by which operators find the message. */
export const afterFailedProcess = (delivered: Delivered | undefined, cause: Cause.Cause<unknown>): DeliveryEvent => ({
  _tag: "Cancelled",
  deliveries: (delivered?.deliveries ?? 0) + 1,
  error: errorOf(cause)
})

export const maxBackoffMillis = 60_000

/** The backoff of a worker without `retry`. */
export const defaultBackoffMillis = (failures: number): number => Math.min(maxBackoffMillis, 100 * 2 ** (failures - 1))

export class MessageRetries {
  private readonly retries: WorkerRetries | undefined

  constructor(label: string, retry: AnyPolicy["retry"]) {
    this.retries = retry && new WorkerRetries(label, retry, 1)
  }

  /** A schedule that fails makes no dead letter. */
  after(failed: FailedDelivery, cause: Cause.Cause<unknown>): Effect.Effect<DeliveryEvent, never, any> {
    const { deliveries, firstFailed, id: key, message } = failed
    const [failures, error] = [failed.failures + 1, errorOf(cause)]
    // A schedule runs by the worker's own clock, as everywhere in Effect. Only the backoff is stored.
    const decided = Effect.flatMap(Clock.currentTimeMillis, (now) => {
      const failure = { key, cause, isTyped: true, failures, firstFailed: firstFailed ?? now, now }
      return this.retries?.decide({ ...failure, value: message }) ?? Effect.undefined
    })
    return Effect.map(decided, (next = defaultBackoffMillis(failures)) =>
      next === "dead"
        ? { _tag: "Dead", deliveries, error }
        : { _tag: "Failed", deliveries, failures, error, backoffMillis: Math.min(next, Number.MAX_SAFE_INTEGER) }
    )
  }
}
