/**
 * The backoff for tenants that fail to open. Browser clients reconnect several times a second, and each opening costs
 * about 100 ms of CPU time. So for a while after a failure, `get` fails with the same cause and opens nothing. No timer
 * runs.
 */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { monotonicMillis } from "../backend/time/StoreClock.ts"

/** The backoff doubles with each failure in a row, from the first of these times to the second. */
const minBackoffMillis = 250
const maxBackoffMillis = 10_000

interface Failure<E> {
  readonly cause: Cause.Cause<E>
  readonly atMillis: number
  readonly backoffMillis: number
}

export class FailedOpenings<E> {
  private readonly failures = new Map<string, Failure<E>>()

  /** Runs `open`, unless the tenant is still in its backoff. */
  attempt<A, R>(name: string, open: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Clock.clockWith((clock) => {
      const last = this.failures.get(name)
      if (last !== undefined && monotonicMillis(clock) < last.atMillis + last.backoffMillis)
        return Effect.failCause(last.cause)
      const backoffMillis = last === undefined ? minBackoffMillis : Math.min(2 * last.backoffMillis, maxBackoffMillis)
      return Effect.onExit(open, (exit) =>
        Effect.sync(() => {
          if (exit._tag === "Success") this.forget(name)
          else if (!Cause.hasInterrupts(exit.cause))
            this.failures.set(name, { cause: exit.cause, atMillis: monotonicMillis(clock), backoffMillis })
        })
      )
    })
  }

  forget(name: string): void {
    this.failures.delete(name)
  }
}
