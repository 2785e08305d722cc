/**
 * Keeps the scheduler from switching fibers between taking an item and returning it to the caller. If the caller were
 * interrupted there, the item would be lost.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"

/** Maximum number of fiber operations from taking an item to the continuation of the caller. */
const maxOperations = 64

/**
 * Runs `self`, which takes something, so that the scheduler doesn't pause the fiber within the next `maxOperations`
 * operations. If a pause is near, the fiber yields first.
 *
 * An interruption may arrive during that yield. So in an uninterruptible region, `self` must check for an interruption
 * before it takes. All this works if the scheduler's budget is at least `2 * maxOperations` operations. Effect's own is
 * 2,048.
 */
export const withoutYield = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => (isPauseNear(fiber) ? Effect.andThen(Effect.yieldNow, self) : self))

/** Whether the scheduler may pause a fiber before it has passed on what it takes now. */
export const isPauseNear = ({ cache, currentOpCount }: Fiber.Fiber<unknown, unknown>): boolean =>
  currentOpCount + maxOperations >= cache.maxOpsBeforeYield
