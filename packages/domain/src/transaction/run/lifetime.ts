/**
 * No commit outdates a result that depends on the time. So such a result has a lifetime, and ends as if an entry that it
 * has read had expired. The same holds for the decision of a body to wait, as in a `Tx.check` on the clock.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { Fiber } from "effect/Fiber"
import { sharedByCopies } from "../../backend/copies.ts"
import { millisOption } from "../../backend/input/durations.ts"
import { observedClock, unobservedClock } from "../../backend/time/hostClock.ts"
import { storeMillis } from "../../backend/time/storeTime.ts"
import { attemptOf } from "./currentAttempt.ts"

/** How long a result or a wait lasts that has read the clock, in milliseconds. */
export const defaultLifetimeMillis = 10_000

/** With a shorter lifetime, a query would do nothing but run. */
const minLifetimeMillis = 100

/** Returns the milliseconds of the option `lifetime`, if it is given. Throws `RangeError` if it is no duration. */
export const lifetimeOption = (lifetime: Duration.Input | undefined): number | undefined =>
  lifetime === undefined ? undefined : Math.max(minLifetimeMillis, millisOption("The lifetime of a query", lifetime))

const endAfter = (millis: number, fiber: Fiber<unknown, unknown>, clock: Clock.Clock): void => {
  const attempt = attemptOf(fiber)
  attempt?.wakeAt(storeMillis(attempt.engine.backend.capabilities, clock) + millis)
}

const observedClocks = sharedByCopies("observedClocks", () => new WeakMap<Clock.Clock, Clock.Clock>())

const observed = (clock: Clock.Clock): Clock.Clock => {
  const known = observedClocks.get(clock)
  if (known !== undefined) return known
  const made = observedClock(clock, (fiber) => endAfter(defaultLifetimeMillis, fiber, clock))
  observedClocks.set(clock, made).set(made, made)
  return made
}

/** Gives a body the default lifetime if it reads Effect's clock. */
export const withObservedClock = (context: Context.Context<never>): Context.Context<never> =>
  Context.add(context, Clock.Clock, observed(Context.get(context, Clock.Clock)))

/** Gives the body of a query a lifetime. Without `millis`, it gets the default one if it reads Effect's clock. */
export const withLifetime = <A, E, R>(body: Effect.Effect<A, E, R>, millis?: number): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    const clock = unobservedClock(fiber.getRef(Clock.Clock))
    if (millis !== undefined) endAfter(millis, fiber, clock)
    return Effect.provideService(body, Clock.Clock, millis === undefined ? observed(clock) : clock)
  })
