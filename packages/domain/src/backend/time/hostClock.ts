/**
 * Distinguishes the *host clock*, Effect's default clock with real time, from others such as a `TestClock`. Only the
 * host clock may be combined with real timers. Also wraps a clock to notice when an effect reads it. Clients of a
 * server use this too, so it imports nothing of the engine.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Fiber } from "effect/Fiber"
import { Random } from "effect/Random"
import { sharedByCopies } from "../copies.ts"

/** Effect's own clock. Other clocks, for example those of tests, have timers of their own and are used as they are. */
export const hostClock: Clock.Clock = Context.get(Context.empty(), Clock.Clock)

/** A bundler that evaluates Weft twice does the same with Effect, and each copy of Effect has a clock of its own. */
const hostClocks = sharedByCopies("hostClocks", () => new WeakSet<Clock.Clock>()).add(hostClock)

/** Marks the result of `observedClock`. */
const isObserved = Symbol.for("@weft/domain/isObservedClock")

/** Undoes `observedClock`. A clock that is derived from an observed one may have another time, and stays as it is. */
export const unobservedClock = (clock: Clock.Clock): Clock.Clock =>
  Object.hasOwn(clock, isObserved) ? Object.getPrototypeOf(clock) : clock

/** Whether a clock is Effect's own. */
export const isHostClock = (clock: Clock.Clock): boolean => hostClocks.has(unobservedClock(clock))

/** Whether two clocks have the same time and timers. */
export const isSameClock = (a: Clock.Clock, b: Clock.Clock): boolean =>
  a === b || unobservedClock(a) === unobservedClock(b) || (isHostClock(a) && isHostClock(b))

/**
 * Whether a clock is Effect's own, or is derived from it. Simulated time is neither. A check that runs in real time would
 * keep a simulation from being replayed.
 */
export const hasHostTimers = (clock: Clock.Clock): boolean =>
  isHostClock(clock) || isHostClock(Object.getPrototypeOf(unobservedClock(clock)))

/**
 * Returns the same clock, but calls `onRead` when an effect reads the time. Logs, spans and the engine use the unsafe
 * methods, so these don't count.
 */
export const observedClock = (clock: Clock.Clock, onRead: (fiber: Fiber<unknown, unknown>) => void): Clock.Clock => {
  const observe = <A>(read: Effect.Effect<A>) =>
    Effect.withFiber((fiber) => {
      onRead(fiber)
      return read
    })
  // The methods may use private fields, so they are called on the original.
  const observed: Clock.Clock & { readonly __proto__: Clock.Clock } = {
    __proto__: clock,
    currentTimeMillis: observe(clock.currentTimeMillis),
    currentTimeNanos: observe(clock.currentTimeNanos),
    monotonicTimeNanos: observe(clock.monotonicTimeNanos),
    currentTimeMillisUnsafe: () => clock.currentTimeMillisUnsafe(),
    currentTimeNanosUnsafe: () => clock.currentTimeNanosUnsafe(),
    monotonicTimeNanosUnsafe: () => clock.monotonicTimeNanosUnsafe(),
    sleep: (duration) => clock.sleep(duration)
  }
  return Object.defineProperty(observed, isObserved, { value: true })
}

/** The `Clock` and the `Random` of a workflow's function replay. Under this key, each has the service that it wraps. */
export const realService = Symbol.for("@weft/domain/realClock")

/**
 * Gives back the real time, timers and random numbers, even in a workflow's function. Steps need that, and the timeouts,
 * backoffs and ids of Weft's own calls.
 */
export const withRealTimers = <R>(context: Context.Context<R>): Context.Context<R> => {
  const clock: Clock.Clock | undefined = Reflect.get(Context.get(context, Clock.Clock), realService)
  if (clock === undefined) return context
  const random = Context.get(context, Random)
  return Context.add(Context.add(context, Clock.Clock, clock), Random, Reflect.get(random, realService) ?? random)
}

export const onRealTimers = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.updateContext(self, withRealTimers<R>)
