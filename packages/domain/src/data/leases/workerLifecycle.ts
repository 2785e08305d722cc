/**
 * The lifecycle that the workers of queues, tuple spaces and job queues share: their options, their graceful stop, and
 * the log of their end. Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import { isNoSuchTenant } from "../../backend/errors.ts"
import { inMillis } from "../../backend/input/durations.ts"
import { requireKnownOptions } from "../../backend/input/knownOptions.ts"
import { wholeNumber } from "../../backend/input/numbers.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { untraced } from "../../backend/untraced.ts"
import { warnOfCutOff } from "./leasedRuns.ts"
import { listOf } from "./listOf.ts"
import { type AnyPolicy, policyOptionNames } from "./WorkerPolicy.ts"

/** The options of the `worker` of a job queue, a queue or a tuple space. */
export interface WorkerOptions {
  /** Maximum number of handlers that this worker runs concurrently. Default: 1. */
  readonly concurrency?: number | undefined
  /**
   * How long running handlers may continue after you have interrupted the worker. Then they are interrupted too, and
   * their work waits for another worker. This does not count as an attempt or a delivery. Default: 10 seconds.
   */
  readonly grace?: Duration.Input | undefined
  /**
   * The most work that the worker leases ahead of its free handlers. It does that only in a backlog whose handlers take
   * under 5 ms, and gives back what has not started within 20 ms. 0 turns it off. Default: 384, or 0 for a
   * worker of items or tuples with `retry`.
   */
  readonly prefetch?: number | undefined
}

/** The options that all kinds of workers have, including those that never prefetch. */
export const workerOptionNames = { concurrency: true, grace: true }

/** The checked options that say how much work a worker leases. */
export interface Capacity {
  readonly concurrency: number
  readonly prefetch: number
}

/** Three takes: one runs, while the next is collected and a third is reserved (`JobPrefetch.ts`). */
const defaultPrefetch = 384

/**
 * A worker that needs longer than this to stop logs the handlers that it waits for. This time exceeds the default
 * `grace`.
 */
const longStopMillis = 15_000

/**
 * The fibers of a worker's handlers, with the names of their work, such as `item 12.0`. They continue after an
 * interruption, until the grace period is over.
 */
export class RunningHandlers extends Map<Fiber.Fiber<unknown, unknown>, string> {
  /** Opens when the grace period begins. */
  readonly stopping = Latch.makeUnsafe()
  /** Gets the failure that ends the worker. */
  readonly failure = Deferred.makeUnsafe<never, StoreError>()
  isGraceOver = false
  /** How many handlers have ended. A worker of jobs resets it when it wakes. */
  ended = 0

  override delete(handler: Fiber.Fiber<unknown, unknown>): boolean {
    this.ended++
    return super.delete(handler)
  }

  /**
   * Stops the worker if `self` fails. Each part of a worker must signal its own failure. The parts end together only
   * after their handlers have, and the grace period of those must begin before.
   */
  readonly signalFailure = <A>(self: Effect.Effect<A, StoreError, any>): Effect.Effect<A, StoreError, any> =>
    Effect.tapCause(self, (cause) => Deferred.failCause(this.failure, cause))

  /** Repeats each loop in a fiber of its own. */
  repeat(loops: ReadonlyArray<Effect.Effect<unknown, StoreError, any>>): Effect.Effect<never, StoreError, any> {
    const all = loops.map((loop) => this.signalFailure(Effect.forever(loop)))
    return Effect.andThen(Effect.all(all, { concurrency: "unbounded", discard: true }), Effect.never)
  }
}

/**
 * Logs a failure that ends a worker. Workers usually run in fibers that nothing waits for, so it would go unnoticed. A
 * program that ends may close its store before it interrupts its worker, which is no failure. Nor is the removal of
 * the worker's tenant.
 */
export const logOnFailure = <A, E, R, R2 = never>(
  label: string,
  self: Effect.Effect<A, E, R>,
  isClosing: Effect.Effect<boolean, never, R2> = Effect.succeed(false)
): Effect.Effect<A, E, R | R2> =>
  Effect.tapCause(self, (cause) =>
    Effect.flatMap(isClosing, (ends) =>
      ends || Cause.hasInterruptsOnly(cause) || isNoSuchTenant(Cause.squash(cause))
        ? Effect.void
        : Effect.logError(`${label}: a worker stopped with an error, and takes no more work. Start it again.`, cause)
    )
  )

const warnOfLongStop = Effect.fnUntraced(function* (label: string, running: RunningHandlers) {
  yield* Effect.sleep(longStopMillis)
  if (running.size === 0) return
  const why = running.isGraceOver
    ? "They were interrupted, but have not ended. Look for an uninterruptible effect or a finalizer that hangs"
    : "They are interrupted when the worker's `grace` is over"
  yield* Effect.logWarning(
    `${label}: a worker that is stopping has waited ${longStopMillis / 1_000} s for the handlers of ${listOf([...running.values()])}. ${why}`
  )
})

export interface Lifecycle {
  /** The name of the collection in messages, such as `Queue "mails"`. */
  readonly label: string
  /**
   * Whether this process is closing the store or the connection on purpose. The error can't tell, because a store that
   * has stopped by itself fails with `Closed`, too.
   */
  readonly isClosing?: Effect.Effect<boolean, never, any> | undefined
  readonly options: (WorkerOptions & AnyPolicy) | undefined
  /** Set for those of Weft's own workers whose handlers are meant to be interrupted. They log no warning for that. */
  readonly stopsQuietly?: boolean | undefined
}

/**
 * Runs `work` until the caller is interrupted, or `work` fails. Then interrupts `work`, so that it takes no more, and
 * interrupts the running handlers after the grace period. Returns when `work` has ended.
 */
export const runUntilStopped = (
  { isClosing, label, options, stopsQuietly = false }: Lifecycle,
  work: (capacity: Capacity, running: RunningHandlers) => Effect.Effect<never, StoreError, any>
): Effect.Effect<never, StoreError, any> =>
  Effect.gen(function* () {
    yield* requireKnownOptions("A worker", options, { ...workerOptionNames, ...policyOptionNames, prefetch: true })
    // The cast is right, because `wholeNumber` throws only `StoreError`.
    const capacity = yield* Effect.try({
      try: (): Capacity => ({
        concurrency: wholeNumber("The concurrency of a worker", options?.concurrency ?? 1, 1),
        prefetch: wholeNumber("The prefetch of a worker", options?.prefetch ?? defaultPrefetch, 0)
      }),
      catch: (error) => error as StoreError
    })
    const graceMillis = yield* inMillis("The grace of a worker", options?.grace ?? "10 seconds")
    const running = new RunningHandlers()
    return yield* Effect.uninterruptibleMask(
      Effect.fnUntraced(function* (restore) {
        const all = yield* Effect.forkChild(running.signalFailure(work(capacity, running)))
        const exit = yield* Effect.exit(restore(Deferred.await(running.failure)))
        all.interruptUnsafe()
        running.stopping.openUnsafe()
        const warning = yield* Effect.forkChild(warnOfLongStop(label, running))
        yield* Effect.timeoutOption(Fiber.await(all), graceMillis)
        running.isGraceOver = true
        // The end of the last handler may have resumed this fiber, before that handler has left `running`.
        const cutOff = [...running].flatMap(([handler, name]) => (handler.pollUnsafe() === undefined ? [name] : []))
        for (const handler of running.keys()) handler.interruptUnsafe()
        if (cutOff.length > 0 && !stopsQuietly) yield* warnOfCutOff(`${label}: ${listOf(cutOff)}`, graceMillis)
        yield* Effect.andThen(Fiber.await(all), Fiber.interrupt(warning))
        return yield* exit
      })
    )
  }).pipe(untraced, (worker) => logOnFailure(label, worker, isClosing))
