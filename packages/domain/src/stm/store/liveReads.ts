/**
 * Restarts an attempt if an entry that it has read expires while its snapshot moves (docs/internals/CLOCKS.md). "Live"
 * means "not expired" here, and has nothing to do with live queries.
 *
 * An attempt reads the time once, but its snapshot may move on. It could then see a commit together with an entry that
 * had expired before that commit, a state that never existed. So collections report the expiry time of each entry that
 * they return (`noteLiveRead`). After each move, all these times must still lie ahead.
 */
import { storeMillis } from "../../backend/time/storeTime.ts"
import { typeId } from "../../core/typeId.ts"
import { holdsFromStart } from "../contention/readers.ts"
import { asAttempt, type Attempt } from "../kernel/Attempt.ts"
import type { Participant } from "../kernel/Participant.ts"
import type { ReadPoint } from "../kernel/Snapshot.ts"
import type { TxView } from "../kernel/TxView.ts"
import { hasEndedAsReader } from "../operations/asReader.ts"

/**
 * Priority can't keep entries from expiring, so a slow writer among entries that keep expiring would never end. After
 * this many restarts, the attempt continues with the time that it has read. It still conflicts with each writer that
 * has relied on the expiry of an entry (`expiredReads.ts`).
 */
const maxExpiryRestarts = 2

class LiveReads implements Participant {
  static readonly is = typeId(this, "LiveReads")
  /** The earliest expiry time of the entries that the current attempt has read as live. */
  untilMillis = Number.POSITIVE_INFINITY
  /** Where the snapshot was after its last move, and the store's time then. */
  private moved: (ReadPoint & { readonly millis: number }) | undefined = undefined
  private restarts = 0

  beforeBody({ transaction }: Attempt): undefined {
    this.untilMillis = Number.POSITIVE_INFINITY
    this.moved = undefined
    if (transaction.lastAbortReason?._tag === "Wait") this.restarts = 0
  }

  afterTimedOperation(attempt: Attempt): void {
    const { engine, transaction } = attempt
    const { hasMovedWhileHeld, position, version } = attempt.snapshot
    if (holdsFromStart(transaction) && hasMovedWhileHeld !== true) return
    const last = this.moved ?? attempt.clockPoint!
    if (version > last.version || position > last.position)
      this.moved = { version, position, millis: storeMillis(engine.backend.capabilities, transaction.clock()) }
    if (this.moved === undefined || this.moved.millis < this.untilMillis) return
    if (this.restarts === maxExpiryRestarts || hasEndedAsReader(transaction)) return
    this.restarts++
    // The next attempt of a reader holds its version, so its snapshot moves only if that version becomes unreadable.
    if (!transaction.isWriter) transaction.keepsSnapshot = true
    attempt.abort({ _tag: "Restart", reason: "an entry that it had read had expired" })
  }

  /** After the body has ended, a move of the snapshot can't affect its result, so the check stops. */
  afterBody(): undefined {
    this.untilMillis = Number.POSITIVE_INFINITY
  }
}

/**
 * Records that the attempt has read a live entry that expires at `expiryMillis`, by the store's clock. If the
 * transaction waits for a change, it wakes at that time.
 */
export const noteLiveRead = (tx: TxView, expiryMillis: number): void => {
  tx.wakeAt(expiryMillis)
  const { transaction } = asAttempt(tx)
  if (expiryMillis === Number.POSITIVE_INFINITY || (transaction.options.readOnly === true && !transaction.isWriter))
    return
  const reads = transaction.find(LiveReads.is) ?? transaction.join(new LiveReads())
  reads.untilMillis = Math.min(reads.untilMillis, expiryMillis)
}
