/** Lets an operation that encodes many values before it writes one stop in time (`writeLimits.ts`). */
import type { Value } from "../../core/values/Value.ts"
import { asAttempt } from "../kernel/Attempt.ts"
import type { TxView } from "../kernel/TxView.ts"
import { checkOpenWrites } from "../kernel/writeLimits.ts"

/** Returns a function that counts each value as a write of its own, and ends the transaction if they are too many. */
export const planWrites = (tx: TxView): ((value: Value) => void) => {
  let count = 0
  let bytes = 0
  return ({ size }) => checkOpenWrites(asAttempt(tx), ++count, (bytes += size))
}
