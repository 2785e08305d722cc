/** Defers an operation until the body of its transaction has returned, failed or asked to wait. */
import * as Effect from "effect/Effect"
import { typeId } from "../../core/typeId.ts"
import { asAttempt, type Attempt } from "../kernel/Attempt.ts"
import type { Participant, Work } from "../kernel/Participant.ts"
import type { TxView } from "../kernel/TxView.ts"

/** `commitsWrites`: the body has written and succeeded, so all that the operation reads can cause a conflict. */
type LastOperation = (tx: TxView, commitsWrites: boolean) => void

/** The deferred operations, which run when the body of the current attempt has ended. */
class LastOperations implements Participant {
  static readonly is = typeId(this, "LastOperations")
  operations: Array<LastOperation> = []

  beforeBody(): undefined {
    this.operations = []
  }

  afterBody(attempt: Attempt, hasSucceeded: boolean): Work {
    if (this.operations.length === 0) return undefined
    const commitsWrites = hasSucceeded && attempt.journal.hasWrites
    const perform = (run: LastOperation) =>
      Effect.withFiber((fiber) => attempt.perform((tx) => run(tx, commitsWrites), fiber))
    return Effect.forEach(this.operations.splice(0), perform, { discard: true })
  }
}

/**
 * Defers an operation to the end of the transaction's body. In a single-operation transaction, does nothing and returns
 * `false`.
 */
export const afterBody = (tx: TxView, operation: LastOperation): boolean => {
  const { transaction } = asAttempt(tx)
  if (transaction.isOneOperation) return false
  const deferred = transaction.find(LastOperations.is) ?? transaction.join(new LastOperations())
  deferred.operations.push(operation)
  return true
}
