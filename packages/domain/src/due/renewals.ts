/**
 * Keeps an entry that was renewed in time from looking expired. An attempt reads the time when it first needs it, and its
 * snapshot may be older than that (docs/internals/CLOCKS.md).
 */
import { monotonicMillis } from "../backend/time/StoreClock.ts"
import { typeId } from "../core/typeId.ts"
import { engineIn } from "../transaction/engine/Engine.ts"
import { asAttempt, type Attempt } from "../transaction/kernel/Attempt.ts"
import type { Participant } from "../transaction/kernel/Participant.ts"
import type { TxView } from "../transaction/kernel/TxView.ts"
import { SyncReader } from "../transaction/memory/SyncReader.ts"
import { isAsync } from "../transaction/reads/AsyncSnapshot.ts"

/** Joins a transaction that has found something expired which may have been renewed since its snapshot. */
class Renewals implements Participant {
  static readonly is = typeId(this, "Renewals")
  /** The current attempt, if it may have missed a renewal. */
  doubted: Attempt | undefined = undefined
  /** Whether the attempt has fixed its time before its first read, so that nothing can expire after the snapshot. */
  hasReadTimeFirst = false

  beforeBody(attempt: Attempt): undefined {
    const last = this.doubted
    this.doubted = undefined
    // Where entries expire all the time, each attempt of a reader would need a check, and would fail it.
    this.hasReadTimeFirst = last?.ending !== undefined && !last.journal.hasWrites && !attempt.mustAskTime
    if (this.hasReadTimeFirst) attempt.nowMillis()
  }

  /** Has the reads checked even if the attempt writes nothing. A store in memory checks them at once. */
  beforeCommit(attempt: Attempt, isWriting: boolean): void {
    // A time to live would count from the start of the body, and could be over before the commit.
    if (this.hasReadTimeFirst && isWriting)
      attempt.abort({ _tag: "Restart", reason: "its time was too old for a write" })
    if (this.doubted === undefined) return
    const { reader } = attempt.engine
    if (!SyncReader.is(reader)) return attempt.snapshot.doubt()
    const conflict = reader.conflictOf(attempt)
    if (conflict !== undefined) attempt.abort(conflict)
  }
}

/**
 * Whether an expiry time that the attempt has read has passed. If not, calls `wakeAt`. If it may have passed only after
 * the read, another transaction may have renewed it in time. The engine then checks the reads before it returns a result.
 */
export const hasExpired = (tx: TxView, expiryMillis: number): boolean => {
  if (expiryMillis > tx.nowMillis()) {
    tx.wakeAt(expiryMillis)
    return false
  }
  const { root, transaction } = asAttempt(tx)
  if (mayMissCommitsBefore(root, expiryMillis)) {
    const renewals = transaction.find(Renewals.is) ?? transaction.join(new Renewals())
    if (!renewals.hasReadTimeFirst) renewals.doubted = root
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
