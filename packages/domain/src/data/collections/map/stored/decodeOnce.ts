/**
 * Lets all indexes of a map share one decoded entry, when `IndexCells.ts` computes their keys. Most stored values cache
 * their decoded form, but a value with a migration, a map or a byte array does not. Decoding such a value for each
 * index would cost more than the rest of the index.
 */
import * as Result from "effect/Result"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import type { Value } from "../../../../core/values/Value.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { Collection } from "../../base/Collection.ts"

/** The maximum number of values that an attempt caches. A page of `setMany` has 1,024 old and as many new ones. */
const maxKeptValues = 4_096

/** The decoded values of each attempt. It caches only those of the map that it has indexed last. */
const decodedByAttempt = new WeakMap<TxView, { readonly base: object; readonly values: Map<Value, unknown> }>()

/** Like `decodeOrError`. The result is shared, so only `of` and `sum` of an index or total may get it. */
export const decodeOnce = <V>(
  base: Collection<V>,
  tx: TxView,
  cellKey: Key,
  value: Value
): Result.Result<V, StoreError> => {
  // The casts are right, because the codec of `base` has decoded the value.
  if (value.codec === base.codec) return Result.succeed(value.decoded as V)
  const copy = base.codec?.copyOf(value)
  if (copy !== undefined) return Result.succeed(copy)
  let cache = decodedByAttempt.get(tx)
  if (cache?.base === base && cache.values.has(value)) return Result.succeed(cache.values.get(value) as V)
  const read = base.values.decodeOrError(tx, value, cellKey)
  if (Result.isFailure(read) || value.codec === base.codec) return read
  if (cache?.base !== base || cache.values.size === maxKeptValues)
    decodedByAttempt.set(tx, (cache = { base, values: new Map() }))
  cache.values.set(value, read.success)
  return read
}
