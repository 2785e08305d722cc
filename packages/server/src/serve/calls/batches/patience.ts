/** Decides how long the calls of a batch wait for one that is slow, such as a function that calls another service. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import { outsideTransactions } from "@weft/domain/internal"
import type { StoreKey } from "@weft/domain/unstable"
import type { Call as Request } from "../middleware.ts"
import type { AnyEffect } from "../PipelinedCall.ts"

/**
 * Five milliseconds, each in its own iteration of the event loop. On a busy server a single timer would end before the
 * calls have had a chance to continue.
 */
const period = Effect.replicateEffect(Effect.delay(Effect.yieldNow, 1), 5, { discard: true })

const maxPeriods = 12

/**
 * Ends when `progress` has stayed the same for a period and a round trip to the store, or after `maxPeriods`. The time
 * in which `isExcused` is true counts as progress.
 */
export const untilStalled = (
  store: StoreKey<any>,
  progress: () => number,
  isExcused: () => boolean,
  periods: number = maxPeriods
): AnyEffect<void> =>
  Effect.flatMap(store, ({ engine }) => {
    const before = progress()
    const roundTrip = Effect.ignore(outsideTransactions(engine.retryingReads.read({ keys: [], ranges: [] })))
    return Effect.flatMap(Effect.andThen(period, roundTrip), () =>
      periods > 1 && (progress() > before || isExcused())
        ? untilStalled(store, progress, isExcused, periods - 1)
        : Effect.void
    )
  })

/** The calls of a batch run without a pause, in which no response is sent. */
const maxBusyMillis = 100

const cpuMillis = (): number => process.threadCpuUsage().user / 1000

/**
 * Returns a function that tells whether a batch, whose calls have run for this long, must begin no further call. On a
 * busy machine, quick calls seem slow because other processes run in between. So the time must be CPU time, too.
 */
export const busyLimit = (): ((millis: number) => boolean) => {
  const atStart = cpuMillis()
  return (millis) => millis > maxBusyMillis && cpuMillis() - atStart > maxBusyMillis
}

/**
 * Interrupts a call without waiting for it. Returns whether it still runs. It then counts towards `maxCalls`, and a
 * server that stops waits for it.
 */
export const abandon = (fiber: Fiber.Fiber<unknown, unknown>, request: Request, scope: Scope.Scope): boolean => {
  fiber.interruptUnsafe()
  if (fiber.pollUnsafe() !== undefined) return false
  request.countUntilEnd?.(Fiber.runIn(fiber, scope))
  return true
}
