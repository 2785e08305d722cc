/** Tells Effect's own clock from others. Clients of a server use this too, so it imports nothing of the engine. */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { sharedByCopies } from "./copies.ts"

/** Effect's own clock. Other clocks, for example those of tests, have timers of their own and are used as they are. */
export const hostClock: Clock.Clock = Context.get(Context.empty(), Clock.Clock)

/** A bundler that evaluates Weft twice does the same with Effect, and each copy of Effect has a clock of its own. */
const hostClocks = sharedByCopies("hostClocks", () => new WeakSet<Clock.Clock>()).add(hostClock)

/** Whether a clock is Effect's own. */
export const isHostClock = (clock: Clock.Clock): boolean => hostClocks.has(clock)

/** Whether two clocks have the same time and timers. */
export const isSameClock = (a: Clock.Clock, b: Clock.Clock): boolean => a === b || (isHostClock(a) && isHostClock(b))

/**
 * Whether a clock is Effect's own, or is derived from it. Simulated time is neither. A check that runs in real time would
 * keep a simulation from being replayed.
 */
export const hasHostTimers = (clock: Clock.Clock): boolean =>
  isHostClock(clock) || isHostClock(Object.getPrototypeOf(clock))

/**
 * Returns the same clock, but runs `onRead` when an effect reads the time. Logs, spans and the engine use the unsafe
 * methods, so these don't count.
 */
export const observedClock = (clock: Clock.Clock, onRead: Effect.Effect<void>): Clock.Clock => {
  // The methods may use private fields, so they are called on the original.
  const members: Clock.Clock = {
    currentTimeMillis: Effect.andThen(onRead, clock.currentTimeMillis),
    currentTimeNanos: Effect.andThen(onRead, clock.currentTimeNanos),
    monotonicTimeNanos: clock.monotonicTimeNanos,
    currentTimeMillisUnsafe: () => clock.currentTimeMillisUnsafe(),
    currentTimeNanosUnsafe: () => clock.currentTimeNanosUnsafe(),
    monotonicTimeNanosUnsafe: () => clock.monotonicTimeNanosUnsafe(),
    sleep: (duration) => clock.sleep(duration)
  }
  const observed: Clock.Clock = Object.create(clock, Object.getOwnPropertyDescriptors(members))
  if (isHostClock(clock)) hostClocks.add(observed)
  return observed
}
