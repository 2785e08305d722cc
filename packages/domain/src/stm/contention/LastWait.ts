/**
 * Tells why a transaction has reached its time limit. A wait for a change that does not come is an outcome that the caller
 * expects. Conflicts, a slow body and a slow store are faults (`reports/faults.ts`).
 */
import * as Effect from "effect/Effect"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { typeId } from "../../core/typeId.ts"
import type { AbortReason } from "../kernel/AbortReason.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"

/**
 * Each change of its reads wakes a transaction, which runs again and mostly continues waiting. A limit may end during
 * such an attempt. So a transaction still counts as waiting for this time after a wait, but at most for half of its
 * limit.
 */
const maxAwakeMillis = 1_000

export class LastWait implements Participant {
  static readonly is = typeId(this, "LastWait")
  private readonly transaction: RunningTransaction
  /** By the monotonic clock. `Infinity` during a wait. */
  private endMillis = -Infinity

  private constructor(transaction: RunningTransaction) {
    this.transaction = transaction
  }

  /** Returns the participant of a transaction. It knows the waits from the first call on. */
  static of(transaction: RunningTransaction): LastWait {
    return transaction.find(LastWait.is) ?? transaction.join(new LastWait(transaction))
  }

  aroundWait(wait: Effect.Effect<void, unknown>, { _tag }: AbortReason): Effect.Effect<void, unknown> {
    if (_tag !== "Wait") return wait
    this.endMillis = Infinity
    return Effect.onExitPrimitive(wait, () => void (this.endMillis = this.now()))
  }

  /** Whether a limit of this length ends a wait now. During an outage, a wait would not hear of its change. */
  isWaiting(timeoutMillis: number): boolean {
    const awakeMillis = this.now() - this.endMillis
    return awakeMillis <= Math.min(maxAwakeMillis, timeoutMillis / 2) && !this.transaction.engine.outages.isDown
  }

  private now(): number {
    return monotonicMillis(this.transaction.engine.clock)
  }
}
