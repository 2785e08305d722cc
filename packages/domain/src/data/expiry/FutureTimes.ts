/**
 * Keeps a rate limit in force when a time that the limit has stored as "now" lies in the future. Either the clock that
 * wrote the time is ahead of this process's clock, or it has been set back since. A process that ignored the stored
 * time would end the limit, and one that waited for it would stop all work.
 *
 * So for that limit, the process takes the stored time as the present, and counts on from there by its monotonic clock.
 * All processes thus follow the fastest clock that has used the limit.
 */
import type * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../backend/copies.ts"
import { isFirstWarning, maxSkewMillis, skewInWords } from "../../backend/time/clockWarnings.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { StoreClient } from "../../stm/client/StoreClient.ts"
import { engineIn } from "../../stm/engine/Engine.ts"
import { asAttempt } from "../../stm/kernel/Attempt.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"

/**
 * The maximum number of rate limits that a process tracks. It evicts the oldest, which costs that limit one period at
 * most.
 */
const maxLimits = 10_000

class FutureTimes {
  private readonly engine: StoreClient
  /** For each limit that is ahead: its time minus the monotonic time. */
  private readonly offsets = new Map<Key, number>()

  constructor(engine: StoreClient) {
    this.engine = engine
  }

  /** Implements `nowMillisAfter`. `now` is the time of the attempt, and `clock` that of its fiber. */
  after(limit: Key, storedMillis: number, now: number, clock: Clock.Clock): number {
    const offset = this.offsets.get(limit)
    if (offset === undefined && !(storedMillis > now)) return now
    const monotonic = monotonicMillis(clock)
    const extrapolatedMillis = offset === undefined ? now : Math.floor(offset + monotonic)
    if (storedMillis > Math.max(extrapolatedMillis, now)) {
      this.offsets.delete(limit)
      // The fraction keeps a rounding error from giving a time before the stored one.
      this.offsets.set(limit, storedMillis + 0.01 - monotonic)
      if (this.offsets.size > maxLimits) this.offsets.delete(this.offsets.keys().next().value!)
      this.report(storedMillis, clock)
      return storedMillis
    }
    if (extrapolatedMillis <= now) this.offsets.delete(limit)
    return Math.max(extrapolatedMillis, now)
  }

  /** Logs a warning about clock skew if a time that was stored as "now" is far in the future. */
  report(storedMillis: number, clock: Clock.Clock): void {
    const engine = this.engine
    const skewMillis = engine.nowMillis(clock) - storedMillis
    if (-skewMillis <= maxSkewMillis || !isFirstWarning(engine.clock, "future")) return
    const whose = engine.backend.capabilities.clock === undefined ? "this process" : "the store"
    engine.fork(
      Effect.logWarning(
        `The clock of ${whose} is ${skewInWords(skewMillis)} a clock that has written to the store. Either it was set back, or the clocks of your machines differ. Rate limits still hold, but delays and expiry can be off by that much. Synchronize the clocks`
      )
    )
  }
}

const byEngine = sharedByCopies("futureTimes", () => new WeakMap<StoreClient, FutureTimes>())

export const futureTimesOf = (engine: StoreClient): FutureTimes => {
  if (!byEngine.has(engine)) byEngine.set(engine, new FutureTimes(engine))
  return byEngine.get(engine)!
}

/**
 * Returns the current time for a rate limit, or for a hold (a temporary stop of jobs). `storedMillis` is the latest
 * time that this limit has stored as the present, and the result is never before it. So the result may be ahead of
 * `nowMillis`, to which `wakeAt` refers.
 */
export const nowMillisAfter = (tx: TxView, limit: Key, storedMillis: number | undefined): number =>
  futureTimesOf(engineIn(tx)).after(limit, storedMillis ?? -Infinity, tx.nowMillis(), asAttempt(tx).transaction.clock())
