/**
 * Requeues a tuple after the process that took it has died. This is not in the package of tuple
 * spaces, because any process may have to clean up after another one.
 */
import { buildingValue } from "../../core/commits/TupleMasks.ts"
import { prefixEnd } from "../../core/keys/Key.ts"
import type { RequeueTuple } from "../../core/sessions/SessionCells.ts"
import { isDeadLetter } from "../../core/sessions/TupleRules.ts"
import { Value } from "../../core/values/Value.ts"
import { encodeString } from "../../core/values/ValueCodec.ts"
import { deliveriesOf, withDeliveries } from "../../core/values/ValueMetadata.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"

/** Value of an index entry. Only its key matters. */
export const entryValue = new Value(encodeString("", 0))

/**
 * Requeues a tuple in flight at its old position. Does nothing if the tuple is no longer in flight. With `counts`, this
 * counts as a return by its taker, and after `maxReturns` returns the tuple becomes a dead letter.
 */
export const requeueTuple = (tx: TxView, cleanup: RequeueTuple, counts: boolean): void => {
  const value = tx.get(cleanup.inFlight)
  if (value === undefined) return
  tx.delete(cleanup.inFlight)
  const returns = deliveriesOf(value) + (counts ? 1 : 0)
  if (isDeadLetter(returns, cleanup.maxReturns)) {
    tx.set(cleanup.dead, value)
    return
  }
  // The action has the tuple's cells only for the indexes in `masks`. Any other index of the space would lack the
  // tuple, so it is set back to `building`.
  const known = new Set(cleanup.masks)
  for (const { key } of tx.range({ start: cleanup.registry, end: prefixEnd(cleanup.registry) })) {
    if (!known.has(key)) tx.set(key, buildingValue)
  }
  tx.set(cleanup.ready, counts ? withDeliveries(value, returns) : value)
  for (const key of cleanup.index) tx.set(key, entryValue)
}
