/**
 * Lets the calls of a quiet process take turns, so that they need few connections. A heartbeat that happens to meet a poll
 * would otherwise open a second one, and a server admits only about a hundred.
 *
 * Two calls run at once only while calls often meet another one, and three while they often meet two. A process whose calls
 * often meet three is under load, and only its pool limits them.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"

/** A call holds up later ones for at most so long, in milliseconds. It may wait for a lock, or be lost. */
const maxTurnMillis = 250

/** A leaky bucket that tells whether something happens more than ten times a second, or twenty times at once. */
class Frequency {
  private static readonly eventMillis = 100
  private static readonly oftenMillis = 2000
  private emptyAtMillis = 0

  /** Counts one event, and returns whether they are frequent. That lasts for up to `oftenMillis` after the last. */
  add(nowMillis: number): boolean {
    const { eventMillis, oftenMillis } = Frequency
    const level = Math.min(Math.max(this.emptyAtMillis - nowMillis, 0) + eventMillis, 2 * oftenMillis)
    this.emptyAtMillis = nowMillis + level
    return level > oftenMillis
  }
}

interface Call {
  readonly sinceMillis: number
  readonly hasEnded: Latch.Latch
}

export class QuietCalls {
  /** Of calls that meet at least one, two and three others. */
  private readonly meetings = [new Frequency(), new Frequency(), new Frequency()]
  /** The last calls that may still run or wait, the newest first. */
  private newest: ReadonlyArray<Call> = []

  inTurn<A, E>(self: Effect.Effect<A, E>): Effect.Effect<A, E> {
    return Effect.suspend(() => {
      const now = performance.now()
      const own = { sinceMillis: now, hasEnded: Latch.makeUnsafe() }
      const others = this.newest.filter((call) => !call.hasEnded.isOpen() && now - call.sinceMillis < maxTurnMillis)
      this.newest = [own, ...others].slice(0, this.meetings.length)
      const areFrequent = others.map((_, i) => this.meetings[i]!.add(now))
      const before = others.find((_, i) => !areFrequent[i])
      const turn = before && Effect.andThen(Effect.timeoutOption(before.hasEnded.await, maxTurnMillis), self)
      return Effect.ensuring(turn ?? self, own.hasEnded.open)
    })
  }
}
