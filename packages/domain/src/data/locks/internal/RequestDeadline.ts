/**
 * Enforces the option `timeout` of a request for a lock in a store. The time counts from the call. Clients of a server
 * use this too, so it imports nothing of the engine.
 */
import type * as Clock from "effect/Clock"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { inMillis } from "../../../backend/input/durations.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { monotonicMillis } from "../../../backend/time/StoreClock.ts"
import type { Grace } from "../../../stm/client/Grace.ts"
import type { LockError } from "../LockTree.ts"
import { timedOut, noResponse } from "./lockErrors.ts"

export class RequestDeadline {
  private readonly clock: Clock.Clock
  private readonly endMillis: number
  /** Fails a request that has waited for other holders. */
  readonly failWaiting: Effect.Effect<never, LockError>
  /** Fails a request to which the store has not responded. */
  readonly failNoResponse: Effect.Effect<never, LockError>

  constructor(label: string, timeoutMillis: number, clock: Clock.Clock) {
    this.clock = clock
    this.endMillis = monotonicMillis(clock) + timeoutMillis
    this.failWaiting = Effect.failSync(() => timedOut(label, timeoutMillis))
    this.failNoResponse = Effect.failSync(() => noResponse(label, timeoutMillis))
  }

  get leftMillis(): number {
    return Math.max(0, this.endMillis - monotonicMillis(this.clock))
  }

  /** Sleeps until the deadline. */
  readonly passed = Effect.suspend(() => Effect.sleep(this.leftMillis))

  /**
   * Fails `calls` with `LockTimeout` after the deadline plus a grace period (`commitGracePeriod`), in which the store
   * may still respond. Without that period, a timeout shorter than a round trip would fail even for a free lock.
   */
  limitCalls<A, E, R>(calls: Effect.Effect<A, E, R>, grace: Grace): Effect.Effect<A, E | LockError, R> {
    const over = Effect.andThen(this.passed, grace.waitUnlessDown(Effect.never))
    return Effect.raceFirst(calls, Effect.andThen(over, this.failNoResponse))
  }
}

/** Starts the deadline of a request, if it has a timeout. */
export const withDeadline = <A, E, R>(
  label: string,
  timeout: Duration.Input | undefined,
  request: (deadline: RequestDeadline | undefined) => Effect.Effect<A, E, R>
): Effect.Effect<A, E | StoreError, R> =>
  timeout === undefined
    ? request(undefined)
    : Effect.flatMap(inMillis("The timeout of a lock", timeout), (millis) =>
        Effect.clockWith((clock) => request(new RequestDeadline(label, millis, clock)))
      )
