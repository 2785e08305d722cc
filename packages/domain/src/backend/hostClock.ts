/** Tells Effect's own clock from others. Clients of a server use this too, so it imports nothing of the engine. */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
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
