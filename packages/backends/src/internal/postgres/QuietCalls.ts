/**
 * Lets the calls of a quiet process take turns, so that they need one connection. A heartbeat that happens to meet a poll
 * would otherwise open a second one, and a server admits only about a hundred.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"

/** A call waits at most so long for the one before it, in milliseconds. That one may wait for a lock, or be lost. */
const maxTurnMillis = 250

/** Each call that meets another adds this to a leaky bucket, in milliseconds. So ten of them a second fill it. */
const overlapMillis = 100

/** The process is under load while the bucket has more than this, in milliseconds. The bucket holds twice as much. */
const loadMillis = 2000

export class QuietCalls {
  /** Open once the newest call has ended. */
  private last = Latch.makeUnsafe(true)
  private emptyAtMillis = 0

  inTurn<A, E>(call: Effect.Effect<A, E>): Effect.Effect<A, E> {
    return Effect.suspend(() => {
      const [before, own] = [this.last, Latch.makeUnsafe()]
      this.last = own
      const mayStart = before.isOpen() || this.countOverlap() > loadMillis
      const turn = mayStart ? call : Effect.andThen(Effect.timeoutOption(before.await, maxTurnMillis), call)
      return Effect.ensuring(turn, own.open)
    })
  }

  /** Returns what the bucket has then. */
  private countOverlap(): number {
    const now = performance.now()
    const level = Math.min(Math.max(this.emptyAtMillis - now, 0) + overlapMillis, 2 * loadMillis)
    this.emptyAtMillis = now + level
    return level
  }
}
