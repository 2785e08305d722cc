/**
 * The retry loop, with exponential backoff, by which all workers, waits and streams survive an outage. Each open store
 * and each client has one `Outages`. It reports each failure to an `OutageLog`.
 *
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { memoize } from "effect/Function"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import * as Duration from "effect/Duration"
import * as Cause from "effect/Cause"
import { onRealTimers, withRealTimers } from "./time/hostClock.ts"
import { isTransient } from "./errors.ts"
import type { OutageLog } from "./OutageLog.ts"
import { StoreError } from "./StoreError.ts"

/** The backoff doubles from the first value to the second, in milliseconds. Jitter takes off up to a quarter. */
const firstBackoffMillis = 10
const maxBackoffMillis = 1_000

/**
 * Whether a caller waits for an outage to end, instead of failing. After `CommitUnknown`, its calls
 * then ask the store for their outcome.
 */
export const RetriesInOutages = /* @__PURE__ */ Context.Reference<boolean>("@weft/RetriesInOutages", {
  defaultValue: () => false
})

/**
 * Adds `RetriesInOutages` to a context. Whenever a fiber gets a new context, it looks up all its settings again. So the
 * result is memoized, and a loop such as a queue's consumer gets the same context each time.
 */
const retryingContext = /* @__PURE__ */ memoize((context: Context.Context<any>) =>
  Context.add(context, RetriesInOutages, true)
)

export const withOutageRetries = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext<A, E, R, any>(self, retryingContext)

/** Says whether to retry after an error. `isFirst`: nothing has failed before it. */
export type Retries<E> = (error: E, isFirst: boolean) => boolean

interface Owner {
  readonly isClosed: () => boolean
  readonly closedError: () => StoreError
  readonly log: OutageLog
}

export class Outages {
  readonly owner: Owner

  constructor(owner: Owner) {
    this.owner = owner
  }

  /** Whether the store is known not to respond. */
  get isDown(): boolean {
    return this.owner.log.isDown
  }

  /**
   * Runs `self` again after each transient error. Pass `isOutage` only if `self` is idempotent, because that also retries
   * after `CommitUnknown`. Fails with `Closed` once the owner has closed.
   */
  retry<A, E, R>(self: Effect.Effect<A, E, R>, retries: Retries<E> = isTransient): Effect.Effect<A, E | StoreError, R> {
    // An interrupted commit adds `CommitUnknown` to its cause. Effect drops that error if the interruption skips a
    // handler, and the caller would believe that nothing was written. So this handler is uninterruptible.
    return Effect.uninterruptibleMask((restore) => {
      let backOff: ((error: E) => Effect.Effect<void, E | StoreError>) | undefined
      const run: Effect.Effect<A, E | StoreError, R> = Effect.catchCause(restore(self), (cause) => {
        const failure = cause.reasons.find(Cause.isFailReason)
        if (failure === undefined || Cause.hasDies(cause) || !retries(failure.error, backOff === undefined))
          return Effect.failCause(cause)
        backOff ??= this.backoff()
        return Effect.andThen(restore(backOff(failure.error)), run)
      })
      return onRealTimers(run)
    })
  }

  /** The same for a stream. `self` must resume from its own position when it runs again. */
  retryStream<A, E, R>(
    self: Stream.Stream<A, E, R>,
    retries: Retries<E> = isTransient
  ): Stream.Stream<A, E | StoreError, R> {
    // `Stream.retry` starts its schedule anew after each element.
    const steps = Effect.sync(() => {
      const backOff = this.backoff<E>()
      let failures = 0
      return (_: number, error: E) =>
        Effect.map(
          retries(error, failures++ === 0) ? backOff(error) : Effect.fail(error),
          (): [void, Duration.Duration] => [undefined, Duration.zero]
        )
    })
    const retried = Stream.retry(self, Schedule.fromStep(steps)) as Stream.Stream<A, E | StoreError, R>
    return Stream.updateContext(retried, withRealTimers<R>)
  }

  /** Returns the function that one loop calls after each failure. It waits until the next try, or fails if there is none. */
  private backoff<E>(): (error: E) => Effect.Effect<void, E | StoreError> {
    let millis = 0
    let retryAtMillis = Number.NEGATIVE_INFINITY
    return (error) =>
      Effect.gen({ self: this }, function* () {
        if (this.owner.isClosed()) return yield* this.owner.closedError()
        if (StoreError.is(error) && error.isOutage) this.owner.log.callFailed(error.message)
        const nowMillis = Number(yield* Clock.monotonicTimeNanos) / 1e6
        // A loop that waits for a change never succeeds, even when the store is back: it just continues waiting. So a
        // try that has lasted for a while counts as a success, and the backoff starts from its first value again.
        const ranLongEnough = nowMillis - retryAtMillis > maxBackoffMillis
        millis = ranLongEnough ? firstBackoffMillis : Math.min(2 * millis, maxBackoffMillis)
        retryAtMillis = nowMillis + millis
        // An outage may never end, so this sleep is interruptible even within an uninterruptible region. An
        // interruption then ends the retries, and the caller gets the store's error.
        const slept = yield* Effect.exit(Effect.interruptible(Effect.sleep(millis * (1 - (yield* Random.next) / 4))))
        if (Exit.isFailure(slept)) return yield* Effect.fail(error)
        if (this.owner.isClosed()) return yield* this.owner.closedError()
      })
  }
}
