/**
 * Tells whether a transaction has timed out while it waited in `Tx.retry`. The caller expects such a timeout, so it is
 * not reported as a fault. Timeouts caused by conflicts, a slow body or a slow store are faults (`reports/faults.ts`).
 */
import * as Effect from "effect/Effect"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { typeId } from "../../core/typeId.ts"
import type { AbortReason } from "../kernel/AbortReason.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"

/**
 * A waiting transaction wakes at each change of its read set, runs again, and usually resumes waiting. The timeout may
 * expire during such an attempt. So a transaction still counts as waiting for this time after a wait, but at most for
 * half of its timeout.
 */
const maxAwakeMillis = 1_000

export class LastWait implements Participant {
  static readonly is = typeId(this, "LastWait")
  private readonly transaction: RunningTransaction
  /** By the monotonic clock. `Infinity` during a wait. */
  private waitEndMillis = -Infinity

  private constructor(transaction: RunningTransaction) {
    this.transaction = transaction
  }

  /** Returns the participant of a transaction. It sees only the waits that begin after the first call. */
  static of(transaction: RunningTransaction): LastWait {
    return transaction.find(LastWait.is) ?? transaction.join(new LastWait(transaction))
  }

  aroundWait(wait: Effect.Effect<void, unknown>, { _tag }: AbortReason): Effect.Effect<void, unknown> {
    if (_tag !== "Wait") return wait
    this.waitEndMillis = Infinity
    return Effect.onExitPrimitive(wait, () => void (this.waitEndMillis = this.now()))
  }

  /**
   * Whether a timeout of this length, expiring now, counts as the end of a wait. Never during an outage, because the
   * wait would not learn of a change then.
   */
  isWaiting(timeoutMillis: number): boolean {
    const awakeMillis = this.now() - this.waitEndMillis
    return awakeMillis <= Math.min(maxAwakeMillis, timeoutMillis / 2) && !this.transaction.engine.outages.isDown
  }

  private now(): number {
    return monotonicMillis(this.transaction.engine.clock)
  }
}
