/**
 * Runs the jobs of a `DJobs` queue until the worker is interrupted. Several jobs can run at the same time. If the store
 * does not answer, the worker waits and tries again.
 */
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import type { StoreError } from "../../backend/StoreError.ts"
import { inMillis } from "../../transaction/run/durations.ts"
import { wholeNumber } from "../../transaction/run/numbers.ts"
import type { StoreKey, StoreShape } from "../../transaction/engine/StoreKey.ts"
import type { WorkerOptions } from "./JobTypes.ts"

/** Backoff after the store did not answer, or was busy. */
const storeBackoff = "1 second"

/** Limits on how many requests may wait. They say nothing about the request itself. */
const limitsOfWaiting = ["maxQueuedRequests", "maxWaitingBatches", "maxCalls"]

/** Whether the store did not answer or was too busy. All other errors would come again. */
export const isTemporary = ({ reason }: StoreError): boolean =>
  reason._tag === "Unavailable" ||
  reason._tag === "CommitUnknown" ||
  (reason._tag === "LimitExceeded" && limitsOfWaiting.includes(reason.limit))

interface WorkerSteps {
  /** Name of the job queue in messages. */
  readonly label: string
  readonly store: StoreKey<any>
  readonly options: WorkerOptions | undefined
  /** Runs one job. Its handler continues after an interruption, and can be interrupted through the set. */
  readonly runNext: (running: Set<Fiber.Fiber<unknown, unknown>>) => Effect.Effect<unknown, StoreError, any>
  /** Does what is due, and waits until it must run again. */
  readonly maintain: Effect.Effect<void, StoreError, any>
}

/**
 * Runs jobs until it is interrupted, or the store is closed or has stopped permanently. Survives failing handlers, and
 * a store that does not answer for a while, or is too busy.
 */
export const runWorker = ({
  maintain,
  label,
  runNext,
  options,
  store
}: WorkerSteps): Effect.Effect<never, StoreError, any> =>
  Effect.gen(function* () {
    // It throws a `StoreError`.
    const concurrency = yield* Effect.try({
      try: () => wholeNumber("The concurrency of a worker", options?.concurrency ?? 1, 1),
      catch: (error) => error as StoreError
    })
    const graceMillis = yield* inMillis("The grace of a worker", options?.grace ?? "10 seconds")
    const repeatDespiteOutages = (self: Effect.Effect<unknown, StoreError, any>) =>
      Effect.forever(
        Effect.catch(self, (error) =>
          Effect.flatMap(store, ({ engine }: StoreShape) =>
            isTemporary(error) && !error.endsWaits && !engine.isClosing
              ? Effect.andThen(
                  Effect.logWarning(
                    `${label}: the store does not answer, or is busy. The worker tries again. ${error.message}`
                  ),
                  Effect.sleep(storeBackoff)
                )
              : Effect.fail(error)
          )
        )
      )
    const running = new Set<Fiber.Fiber<unknown, unknown>>()
    const loops = [maintain, ...Array.from({ length: concurrency }, () => runNext(running))].map(repeatDespiteOutages)
    return yield* Effect.uninterruptibleMask((restore) =>
      Effect.gen(function* () {
        const all = yield* Effect.forkChild(Effect.all(loops, { concurrency: "unbounded", discard: true }))
        const exit = yield* Effect.exit(restore(Fiber.join(all)))
        // Takes no more jobs, and lets the running handlers end.
        all.interruptUnsafe()
        yield* Effect.timeoutOption(Fiber.await(all), graceMillis)
        for (const handler of running) handler.interruptUnsafe()
        yield* Fiber.await(all)
        // The loops have no end of their own.
        return yield* exit as Exit.Exit<never, StoreError>
      })
    )
  })
