/**
 * Keeps an entry that was renewed in time from looking expired.
 *
 * An attempt reads the time when it first needs it, and its snapshot may be older than that. Another transaction may
 * have renewed the entry in between. The attempt would then compare the old expiry time with the new time. So in that
 * case its reads are validated, even if it writes nothing. docs/internals/CLOCKS.md has the reasons.
 */
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { typeId } from "../../core/typeId.ts"
import { noteLiveRead } from "../../stm/store/liveReads.ts"
import { holdsFromStart } from "../../stm/contention/readers.ts"
import { engineIn } from "../../stm/engine/Engine.ts"
import { asAttempt, type Attempt } from "../../stm/kernel/Attempt.ts"
import type { Participant } from "../../stm/kernel/Participant.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { SyncReader } from "../../stm/memory/SyncReader.ts"
import { isAsync } from "../../stm/reads/AsyncSnapshot.ts"

/** Joins a transaction that has found something expired which may have been renewed since its snapshot. */
class Renewals implements Participant {
  static readonly is = typeId(this, "Renewals")
  /** Whether the current attempt may have missed a renewal. */
  isInDoubt = false

  beforeBody(): undefined {
    this.isInDoubt = false
  }

  /**
   * Forces a validation of the reads even if the attempt writes nothing. A store in memory validates them immediately.
   */
  beforeCommit(attempt: Attempt): void {
    if (!this.isInDoubt) return
    const { reader } = attempt.engine
    if (!SyncReader.is(reader)) return attempt.snapshot.doubt()
    const conflict = reader.conflictOf(attempt)
    if (conflict !== undefined) attempt.abort(conflict)
  }
}

/**
 * Whether an expiry time that the attempt has read has passed. If not, calls `noteLiveRead`. If the time may have
 * passed only after the read, another transaction may have renewed the entry in time. The engine then checks the reads
 * before it returns a result.
 */
export const hasExpired = (tx: TxView, expiryMillis: number): boolean => {
  if (expiryMillis > tx.nowMillis()) {
    noteLiveRead(tx, expiryMillis)
    return false
  }
  const { root, transaction } = asAttempt(tx)
  // A reader that holds its version from the start has the time of that version, so it needs no check.
  if (!holdsFromStart(transaction) && root.hasOldTime !== true && mayMissCommitsBefore(root, expiryMillis)) {
    const renewals = transaction.find(Renewals.is) ?? transaction.join(new Renewals())
    renewals.isInDoubt = true
  }
  return true
}

/** Whether the snapshot may lack a commit that was made before a past time of the store. */
const mayMissCommitsBefore = (attempt: Attempt, millis: number): boolean => {
  const engine = engineIn(attempt)
  if (engine.sync !== undefined) return engine.sync.version !== attempt.version
  if (!isAsync(attempt) || attempt.snapshot.firstReadMillis === undefined) return false
  const ageMillis = Math.floor(monotonicMillis(engine.clock) - attempt.snapshot.firstReadMillis)
  return millis > engine.nowMillis(attempt.transaction.clock()) - ageMillis
}
