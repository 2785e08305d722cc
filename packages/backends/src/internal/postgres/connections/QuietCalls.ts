/**
 * Serializes the calls of a mostly idle process, so that its pool (`Server.ts`) needs few connections. A heartbeat that
 * happens to overlap a poll would otherwise open a second connection, and a server admits only about a hundred.
 *
 * The concurrency limit adapts to the load. It starts at 1. It is 2 while new calls often arrive during one other call,
 * and 3 while they often arrive during two. If they often arrive during three others, only the pool limits them.
 */
import * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"

/** A call holds up later ones for at most this long, in milliseconds. It may wait for a lock, or be lost. */
const maxWaitMillis = 250

/** A leaky bucket that tells whether something happens more than ten times a second, or twenty times in a burst. */
class RateDetector {
  private static readonly eventMillis = 100
  private static readonly thresholdMillis = 2000
  private emptyAtMillis = 0

  /**
   * Counts one event, and returns whether events are frequent. They count as frequent for up to `thresholdMillis` after
   * the last event.
   */
  add(nowMillis: number): boolean {
    const { eventMillis, thresholdMillis } = RateDetector
    const level = Math.min(Math.max(this.emptyAtMillis - nowMillis, 0) + eventMillis, 2 * thresholdMillis)
    this.emptyAtMillis = nowMillis + level
    return level > thresholdMillis
  }
}

interface Call {
  readonly sinceMillis: number
  hasEnded: boolean
  /** Opens when this call ends. The first call that waits for it creates the latch. */
  end: Latch.Latch | undefined
}

export class QuietCalls {
  /** How often a new call overlaps at least one, two and three others. */
  private readonly overlaps = [new RateDetector(), new RateDetector(), new RateDetector()]
  /** The last calls that may still run or wait, the newest first. */
  private recentCalls: ReadonlyArray<Call> = []

  /**
   * Returns a call that first waits for an earlier one, unless calls overlap often. The call counts from now on, so the
   * caller must run the result immediately.
   */
  afterOthers<A, E>(self: Effect.Effect<A, E>): Effect.Effect<A, E> {
    const now = performance.now()
    const own: Call = { sinceMillis: now, hasEnded: false, end: undefined }
    const recentCalls = [own]
    let callToAwait: Call | undefined
    for (const other of this.recentCalls) {
      if (other.hasEnded || now - other.sinceMillis >= maxWaitMillis) continue
      if (!this.overlaps[recentCalls.length - 1]!.add(now)) callToAwait ??= other
      recentCalls.push(other)
    }
    if (recentCalls.length > this.overlaps.length) recentCalls.pop()
    this.recentCalls = recentCalls
    return Effect.onExitPrimitive(callToAwait === undefined ? self : Effect.andThen(waitFor(callToAwait), self), () => {
      own.hasEnded = true
      return own.end && Effect.asVoid(own.end.open)
    })
  }
}

/**
 * Waits until a call has ended, at most `maxWaitMillis`. It uses the real clock, because a test's clock may stand
 * still.
 */
const waitFor = (call: Call): Effect.Effect<void> => {
  call.end ??= Latch.makeUnsafe()
  return Effect.raceFirst(call.end.await, Clock.Clock.defaultValue().sleep(Duration.millis(maxWaitMillis)))
}
