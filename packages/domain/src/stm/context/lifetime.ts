/**
 * Limits how long a result stays valid if it depends on the time.
 *
 * A live query runs again when a commit changes what it has read, and `Tx.retry` waits for such a commit. But no commit
 * announces that time has passed. A query for "the orders of the last hour", or a `Tx.check` on the clock, would never
 * run again. So a body that reads Effect's clock gets a *lifetime*. When that is over, the body runs again, as if an
 * entry that it has read had expired.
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

/** The default lifetime of a result or a wait whose body has read the clock, in milliseconds. */
export const defaultLifetimeMillis = 10_000

/** The shortest lifetime, in milliseconds. With a shorter one, a query would run again almost without a pause. */
const minLifetimeMillis = 100

/** Returns the milliseconds of the option `lifetime`, if it is given. Throws `RangeError` if it is not a duration. */
export const lifetimeOption = (lifetime: Duration.Input | undefined): number | undefined =>
  lifetime === undefined ? undefined : Math.max(minLifetimeMillis, millisOption("The lifetime of a query", lifetime))

const expireResultAfter = (millis: number, fiber: Fiber<unknown, unknown>, clock: Clock.Clock): void => {
  const attempt = attemptOf(fiber)
  attempt?.wakeAt(storeMillis(attempt.engine.backend.capabilities, clock) + millis)
}

const observedClocks = sharedByCopies("observedClocks", () => new WeakMap<Clock.Clock, Clock.Clock>())

/** Returns a clock that gives the default lifetime to each attempt that reads it. A clock is wrapped only once. */
const trackingClockOf = (clock: Clock.Clock): Clock.Clock => {
  const known = observedClocks.get(clock)
  if (known !== undefined) return known
  const made = observedClock(clock, (fiber) => expireResultAfter(defaultLifetimeMillis, fiber, clock))
  observedClocks.set(clock, made).set(made, made)
  return made
}

/** Gives a body the default lifetime if it reads Effect's clock. */
export const withObservedClock = (context: Context.Context<never>): Context.Context<never> =>
  Context.add(context, Clock.Clock, trackingClockOf(Context.get(context, Clock.Clock)))

/** Gives the body of a query a lifetime. Without `millis`, it gets the default one if it reads Effect's clock. */
export const withLifetime = <A, E, R>(body: Effect.Effect<A, E, R>, millis?: number): Effect.Effect<A, E, R> =>
  Effect.withFiber((fiber) => {
    const clock = unobservedClock(fiber.getRef(Clock.Clock))
    if (millis !== undefined) expireResultAfter(millis, fiber, clock)
    return Effect.provideService(body, Clock.Clock, millis === undefined ? trackingClockOf(clock) : clock)
  })
