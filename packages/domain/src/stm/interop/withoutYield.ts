/**
 * Keeps the scheduler from switching fibers between taking an item and returning it to the caller. If the caller were
 * interrupted there, the item would be lost. `smallBudgets.integration.test.ts` notices if Effect changes how it counts
 * operations.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { MaxOpsBeforeYield } from "effect/Scheduler"

/** Maximum number of fiber operations from taking an item to the continuation of the caller. */
const maxOperations = 64

/**
 * Runs `self`, which takes something, so that the scheduler doesn't pause the fiber within the next `maxOperations`
 * operations. If a pause is near, the fiber yields first.
 *
 * An interruption may arrive during that yield. So in an uninterruptible region, `self` must check for an interruption
 * before it takes.
 */
export const withoutYield = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => (isPauseNear(fiber) ? afterYield(fiber, () => self) : self))

/** Lets the scheduler run other fibers, and then continues with a budget that is enough for a take. */
export const afterYield = <A, E, R>(
  fiber: Fiber.Fiber<unknown, unknown>,
  next: () => Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.flatMap(Effect.yieldNow, () => {
    extendBudget(fiber)
    return next()
  })

/** Effect's own budget is 2,048 operations, but `MaxOpsBeforeYield` may be too small even for a single take. */
export const hasSmallBudget = ({ cache }: Fiber.Fiber<unknown, unknown>): boolean =>
  cache.maxOpsBeforeYield < 2 * maxOperations

/**
 * Gives a fiber with a small budget enough operations to pass on what it takes. Call this only after the fiber has
 * waited, or a loop of takes would never yield.
 */
export const extendBudget = (fiber: Fiber.Fiber<unknown, unknown>): void => {
  if (hasSmallBudget(fiber)) extendBeyond(fiber, fiber.cache.maxOpsBeforeYield)
}

/** The half keeps the count from passing 1, by which `TimeSlices.ts` recognizes a fiber that has just resumed. */
const extendBeyond = (fiber: Fiber.Fiber<unknown, unknown>, budget: number): void =>
  void Object.assign(fiber, { currentOpCount: budget - 2 * maxOperations - 0.5 })

/** Like `extendBudget` after a wait, for a wait whose result passes through other fibers, as that of a race does. */
export const withFullBudget = <A, E, R>(wait: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    if (!hasSmallBudget(fiber)) return wait
    const budget = fiber.cache.maxOpsBeforeYield
    const extended = Effect.tap(wait, () => Effect.sync(() => extendBeyond(fiber, budget)))
    return Effect.provideService(extended, MaxOpsBeforeYield, 2 * maxOperations)
  })

/** Whether the scheduler may pause a fiber before it has passed on what it takes now. */
export const isPauseNear = ({ cache, currentOpCount }: Fiber.Fiber<unknown, unknown>): boolean =>
  currentOpCount + maxOperations >= cache.maxOpsBeforeYield
