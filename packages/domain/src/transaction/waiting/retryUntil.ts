/** Lets an operation follow the changes of what it has read, so that it needs no read after each. */
import { asAttempt, type WakeFilter } from "../kernel/Attempt.ts"
import { retry, type TxView } from "../kernel/TxView.ts"

/**
 * Waits like `retry`, but only a commit that passes `wakes` ends the wait. If the engine may have missed a commit, the wait
 * ends without asking. Only for an operation that is a transaction of its own.
 */
export const retryUntil = (tx: TxView, wakes: WakeFilter): never => {
  asAttempt(tx).wakes = wakes
  throw retry
}
