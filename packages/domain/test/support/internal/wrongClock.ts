/** The clock of a machine whose time of day is wrong. */
import type * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"

/** Returns a clock whose wall time is `aheadMillis()` ahead of `clock`. Its timers and its monotonic time are the same. */
export const wrongClock = (clock: Clock.Clock, aheadMillis: () => number): Clock.Clock => {
  const millis = () => clock.currentTimeMillisUnsafe() + aheadMillis()
  const nanos = () => BigInt(millis()) * 1_000_000n
  return Object.assign(Object.create(clock) as Clock.Clock, {
    currentTimeMillisUnsafe: millis,
    currentTimeMillis: Effect.sync(millis),
    currentTimeNanosUnsafe: nanos,
    currentTimeNanos: Effect.sync(nanos)
  })
}
