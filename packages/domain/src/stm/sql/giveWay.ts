/**
 * Makes a transaction that commits with the user's SQL give way to a transaction with priority.
 *
 * An ordinary commit is held back, and just waits, while a transaction with priority has read a key that the commit
 * writes. Here the SQL transaction would stay open during that wait, with its locks. So the attempt ends instead, and
 * the wait comes before the next attempt. That next attempt may be held back again, if another transaction has priority
 * by then.
 */
import * as Effect from "effect/Effect"
import { typeId } from "../../core/typeId.ts"
import { isHeldBack } from "../contention/checks.ts"
import { contenderIn } from "../contention/Contender.ts"
import { engineIn } from "../engine/Engine.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { type Abort, conflictOn } from "../kernel/AbortReason.ts"
import type { Participant } from "../kernel/Participant.ts"

const untilNotHeldBack = (attempt: Attempt): Effect.Effect<void> => {
  const engine = engineIn(attempt)
  if (!isHeldBack(engine, attempt)) return Effect.void
  contenderIn(attempt.transaction)?.stepAside()
  return Effect.flatMap(engine.localPriority.changed, () => untilNotHeldBack(attempt))
}

class HeldBack implements Participant {
  static readonly is = typeId(this, "HeldBack")
  /** The current attempt, if it was held back. */
  attempt: Attempt | undefined = undefined

  beforeBody(): undefined {
    this.attempt = undefined
  }

  aroundWait(wait: Effect.Effect<void, unknown>): Effect.Effect<void, unknown> {
    const { attempt } = this
    return attempt === undefined ? wait : Effect.flatMap(wait, () => untilNotHeldBack(attempt))
  }
}

/**
 * Returns the abort reason of an attempt that is held back. The first such abort does not count as a conflict, because
 * the priority may have ended without this process knowing yet. Later aborts count, so that the options `retry` and
 * `escalate` apply.
 */
export const giveWay = (attempt: Attempt): Abort => {
  const { transaction } = attempt
  const joined = transaction.find(HeldBack.is)
  const heldBack = joined ?? transaction.join(new HeldBack())
  heldBack.attempt = attempt
  if (joined === undefined) return { _tag: "Restart", reason: "another transaction had priority" }
  return conflictOn({ keys: [], ranges: [] }, !engineIn(attempt).localPriority.isInUseElsewhere)
}
