/**
 * Two kinds of waits for which `Effect.sleep` isn't enough. `sleepUntil` waits for a time of the store, which can
 * jump and continues while the machine sleeps. `inBackground` uses timers that don't keep the process alive.
 */
import * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { Backend } from "../Backend.ts"
import { maxSkewMillis } from "./clockWarnings.ts"
import { hasHostTimers, hostClock, isHostClock } from "./hostClock.ts"
import { monotonicMillis } from "./StoreClock.ts"
import { followedClock, storeMillis, storeNow } from "./storeTime.ts"
import { timerMaxMillis } from "../input/durations.ts"

/** The interval in milliseconds at which waits check whether the machine has slept or its clock was changed. */
const checkMillis = 1_000

/** Lets the process end while a timer runs. Node and similar hosts need this, browsers don't. */
const unref = (timer: unknown): void => (timer as { readonly unref?: () => void }).unref?.()

// Until a time of the store -------------------------------------------------------------------------------------------

interface Wait {
  readonly clock: Clock.Clock
  readonly isOver: () => boolean
  readonly end: () => void
}

/** The pending `sleepUntil` calls of this process. They share one timer. */
const waits = new Set<Wait>()
let checkTimer: ReturnType<typeof setInterval> | undefined

/** Returns how many `sleepUntil` calls with this clock are waiting. */
export const countWaits = (clock: Clock.Clock): number => [...waits].filter((wait) => wait.clock === clock).length

const endReachedWaits = (): void => {
  for (const wait of waits) if (wait.isOver()) wait.end()
}

/** Waits until the periodic check finds that a wait is over. */
const pollUntil = (clock: Clock.Clock, isOver: () => boolean): Effect.Effect<void> =>
  Effect.callback<void>((resume) => {
    const remove = (): void => {
      waits.delete(wait)
      if (waits.size > 0) return
      clearInterval(checkTimer)
      checkTimer = undefined
    }
    const end = (): void => {
      remove()
      resume(Effect.void)
    }
    const wait: Wait = { clock, isOver, end }
    waits.add(wait)
    if (checkTimer === undefined) unref((checkTimer = setInterval(endReachedWaits, checkMillis)))
    return Effect.sync(remove)
  })

/**
 * Waits until the time of a store reaches `untilMillis`, in milliseconds since 1970.
 *
 * A timer counts only the time for which the process ran. It would fire too late if the machine slept or the clock was
 * set forward, so the clock is also checked every second. If a clock has jumped, also backwards, the wait may end before
 * `untilMillis`. So the caller must check again what it waits for.
 *
 * `fromMillis` is the time from which the caller has computed `untilMillis`. The wait is never longer than
 * `untilMillis - fromMillis`, even if the clock has been set back since then.
 */
export const sleepUntil = (
  backend: Backend["Service"],
  untilMillis: number,
  fromMillis = -Infinity
): Effect.Effect<void> =>
  Clock.clockWith((clock) => {
    const { capabilities } = backend
    const remainingMillis = () => untilMillis - storeMillis(capabilities, clock)
    const millis = Math.min(remainingMillis(), untilMillis - fromMillis)
    if (millis <= 0) return Effect.void
    const endMillis = monotonicMillis(clock) + millis
    const isSetBack = () => monotonicMillis(clock) + remainingMillis() - endMillis > maxSkewMillis
    const isOver = () =>
      remainingMillis() <= 0 || isSetBack() || followedClock(capabilities, clock)?.hasJumped() === true
    const timer = Effect.sleep(millis)
    const end = hasHostTimers(clock) ? Effect.raceFirst(timer, pollUntil(clock, isOver)) : timer
    // A timer may fire a little early, so sleep for the rest. If much more is left, a clock has jumped, and the wait
    // ends here so that the caller can check again.
    return Effect.flatMap(Effect.andThen(end, storeNow(backend)), (now) =>
      now >= untilMillis || untilMillis - now > checkMillis ? Effect.void : Effect.sleep(untilMillis - now)
    )
  })

// In the background ---------------------------------------------------------------------------------------------------

const sleepInBackground = (millis: number): Effect.Effect<void> => {
  if (millis <= 0) return Effect.yieldNow
  if (millis === Number.POSITIVE_INFINITY) return Effect.never
  return Effect.callback<void>((resume) => {
    const rest = millis > timerMaxMillis ? sleepInBackground(millis - timerMaxMillis) : Effect.void
    const timer = setTimeout(() => resume(rest), Math.min(millis, timerMaxMillis))
    unref(timer)
    return Effect.sync(() => clearTimeout(timer))
  })
}

/** The host's clock, with timers that don't keep the process alive. */
const backgroundClock: Clock.Clock = Object.assign(Object.create(hostClock) as Clock.Clock, {
  sleep: (duration: Duration.Duration) => sleepInBackground(Duration.toMillis(duration))
})

/** Runs `self` in the background: if the process has nothing else to do, it may end while `self` sleeps. */
export const inBackground = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Clock.clockWith((clock) => (isHostClock(clock) ? Effect.provideService(self, Clock.Clock, backgroundClock) : self))
