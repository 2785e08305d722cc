/** Estimates the clock of a store from the times in its responses. `storeTime.ts` has the functions that use it. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { isFirstWarning, maxSkewMillis, skewInWords } from "./clockWarnings.ts"

/** Returns the time for leases and other durations within a process, in milliseconds. It never jumps. */
export const monotonicMillis = (clock: Clock.Clock): number => Number(clock.monotonicTimeNanosUnsafe()) / 1e6

/**
 * If the estimate and the wall clock of this process differ by at most this many milliseconds, `nowMillis` returns the
 * wall time.
 */
const roundingMillis = 2

/**
 * If the estimate would go back by less than this, in milliseconds, it stands still instead. A larger difference counts
 * as a jump of the clock.
 */
const jumpMillis = 1_000

/**
 * How long an estimate is trusted without a new response, in milliseconds. In this time, two clocks may drift apart by
 * up to 60 ms.
 */
const maxAgeMillis = 600_000

/** Whether a clock is a `TestClock`, or a copy of one. */
export const isTestClock = (clock: Clock.Clock): boolean => "adjust" in clock

/**
 * What a process knows of the clock of its store. A store puts it into `capabilities.clock`. Before each call it reads
 * `monotonicMillis`, and it passes that and the time in the response to `observe`. The store must have had one response
 * before it opens.
 *
 * The estimate is an offset from the monotonic clock, so a jump of the process's own wall clock does not move it.
 */
export class StoreClock {
  /** The clock of this process. */
  private readonly localClock: Clock.Clock
  private readonly isInTest: boolean
  private readonly warn: (message: string) => void
  private readonly followedByClock = new WeakMap<Clock.Clock, boolean>()
  /** The store's time minus the monotonic time. */
  private offset: number
  /** The process's wall time minus its monotonic time, at the last response. `hasJumped` compares with it. */
  private localWallOffset: number
  /** The monotonic time of the last response. */
  private observedMillis: number
  /** The time that `nowMillis` has last returned. */
  private lastMillis = Number.NEGATIVE_INFINITY
  /** How far the process's clock was ahead at the last response, in milliseconds. `undefined` if it was about right. */
  skewMillis: number | undefined = undefined

  /**
   * Makes a `StoreClock` for the clock and the logger of the caller. `label` names the store in the warning of a wrong
   * clock.
   */
  static readonly make = (label: string): Effect.Effect<StoreClock> =>
    Effect.map(Effect.all([Clock.Clock, Effect.context<never>()]), ([localClock, context]) => {
      const warn = (skew: string) =>
        Effect.logWarning(
          `The clock of this process is ${skew} that of ${label}. Weft uses the store's clock for delays, limits, schedules and expiry. Find out which of the two is wrong, and synchronize it`
        )
      return new StoreClock(localClock, (skew) => void Effect.runForkWith(context)(warn(skew)))
    })

  private constructor(localClock: Clock.Clock, warn: (skew: string) => void) {
    this.localClock = localClock
    this.isInTest = isTestClock(localClock)
    this.warn = warn
    this.observedMillis = this.monotonicMillis()
    this.offset = this.localWallOffset = localClock.currentTimeMillisUnsafe() - this.observedMillis
  }

  /** Reads the process's monotonic clock. */
  monotonicMillis(): number {
    return monotonicMillis(this.localClock)
  }

  /**
   * Corrects the estimate by a response. `millis` is the store's time in that response, in whole milliseconds since
   * 1970. `sentMillis` is what `monotonicMillis()` returned before the call was sent.
   */
  observe(millis: number, sentMillis: number): void {
    if (this.isInTest || !Number.isFinite(millis)) return
    const now = (this.observedMillis = this.monotonicMillis())
    this.localWallOffset = this.localClock.currentTimeMillisUnsafe() - now
    // The store has read its clock at some moment of the round trip, so the response only tells that the offset is
    // between `minOffset` and `maxOffset`. If our offset is within these bounds, we keep it. Otherwise the time would
    // jitter with each slow response.
    const minOffset = millis - now
    const maxOffset = millis + 1 - sentMillis
    const nearest = Math.min(maxOffset, Math.max(minOffset, this.offset))
    this.offset = Math.abs(nearest - this.offset) > jumpMillis ? (minOffset + maxOffset) / 2 : nearest
    const isSkewed =
      this.localWallOffset > maxOffset + maxSkewMillis || this.localWallOffset < minOffset - maxSkewMillis
    this.skewMillis = isSkewed ? this.localWallOffset - this.offset : undefined
    if (isSkewed && isFirstWarning(this.localClock, "store")) this.warn(skewInWords(this.localWallOffset - this.offset))
  }

  /**
   * Whether a fiber that has this `Clock` uses the store's time. A fiber with a `TestClock`, or any clock with a
   * monotonic time of its own, does not. A clock that only shifts the wall time does, because it behaves like a machine
   * whose clock is wrong.
   */
  isFollowedBy(clock: Clock.Clock): boolean {
    if (clock === this.localClock) return !this.isInTest
    let isFollowed = this.followedByClock.get(clock)
    if (isFollowed === undefined) {
      // The clock has our monotonic time if its reading falls between two readings of our own clock.
      const [before, given, after] = [this.localClock, clock, this.localClock].map((each) =>
        each.monotonicTimeNanosUnsafe()
      )
      isFollowed = !isTestClock(clock) && !this.isInTest && before! <= given! && given! <= after!
      this.followedByClock.set(clock, isFollowed)
    }
    return isFollowed
  }

  /** Returns the store's time, in whole milliseconds since 1970. */
  nowMillis(): number {
    const estimate = Math.floor(this.monotonicMillis() + this.offset)
    const localClock = this.localClock.currentTimeMillisUnsafe()
    const now = Math.abs(estimate - localClock) <= roundingMillis ? localClock : estimate
    if (now > this.lastMillis || now < this.lastMillis - jumpMillis) this.lastMillis = now
    return this.lastMillis
  }

  /**
   * Whether the process's wall clock has jumped since the last response. That may have been a sleep of the machine,
   * during which the monotonic clock stands still. Only the store can tell.
   */
  hasJumped(now = this.monotonicMillis()): boolean {
    return Math.abs(this.localClock.currentTimeMillisUnsafe() - now - this.localWallOffset) > jumpMillis
  }

  /** Whether the estimate needs a new response. */
  isInDoubt(): boolean {
    const now = this.monotonicMillis()
    return this.hasJumped(now) || now - this.observedMillis > maxAgeMillis
  }
}
