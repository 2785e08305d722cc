/**
 * Lets a waiting operation decide from a commit's changes whether to wake. After a plain `retry`, each commit that
 * changes the read set runs the operation again, which may cost a read from the store only to find that it must keep
 * waiting.
 */
import { asAttempt } from "../kernel/Attempt.ts"
import type { WakeFilter } from "../kernel/EngineParts.ts"
import { retry, type TxView } from "../kernel/TxView.ts"

/**
 * Waits like `retry`, but only a commit that passes `wakes` ends the wait. If the engine may have missed a commit, the
 * wait ends without calling `wakes`. Only for an operation that is a transaction of its own.
 */
export const retryUntil = (tx: TxView, wakes: WakeFilter): never => {
  asAttempt(tx).wakes = wakes
  throw retry
}
