/**
 * Removes expired counters of `DCounter.byKey`, for their handle and for sweeps. `CounterCells.ts` describes their
 * cells.
 */
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../core/keys/KeyDecode.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { Collection } from "../base/Collection.ts"

export const periodsOf = ({ meta }: Collection<any>): Key => meta + encodePart("period")

/** Removes up to `limit` counters that have expired. Returns the next expiry time. */
export const evictCounters = (tx: TxView, base: Collection<any>, limit: number): number | undefined => {
  const { index, items } = base
  const periods = periodsOf(base)
  for (const { key } of tx.range({ start: index, end: prefixEnd(index + encodePart(tx.nowMillis())), limit })) {
    const suffix = key.slice(decodePart(key, index.length).next)
    for (const each of [key, items + suffix, periods + suffix]) tx.delete(each)
  }
  const [next] = tx.range({ start: index, end: prefixEnd(index), limit: 1 })
  return next && Number(decodePart(next.key, index.length).part)
}
