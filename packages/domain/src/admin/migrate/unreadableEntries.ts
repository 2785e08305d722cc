/** Finds the stored entries that an application can't read or migrate, for `Migrations.check`. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Collection, isExpiredNow } from "../../data/collections/base/Collection.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { SecondConversions } from "./convertTwice.ts"
import { examineAll, pagesOf } from "./storedValues.ts"

/** The search in one collection ends at so many errors. */
const maxListedEntries = 10

/** Returns the errors of the first such entries. Reads about `maxEntries` cells at most, and writes nothing. */
export const unreadableEntries = Effect.fnUntraced(function* (
  base: Collection<any>,
  maxEntries: number
): Effect.fn.Return<ReadonlyArray<StoreError>, StoreError, any> {
  if (maxEntries === 0 || (base.codec === undefined && base.removal === undefined)) return []
  const opening = base.registration.openingTo("check")
  const errorsIn = (tx: TxView, items: ReadonlyArray<Item>) =>
    examineAll(base, tx, items).flatMap((result, i) =>
      Result.isFailure(result) && !isExpiredNow(tx, items[i]!.value) ? [result.failure] : []
    )
  const check = (items: ReadonlyArray<Item>) => {
    const second = new SecondConversions()
    const first = (tx: TxView) => {
      base.values.onConversion = second.add
      try {
        return errorsIn(tx, items)
      } finally {
        base.values.onConversion = undefined
      }
    }
    return Effect.map(base.operation("check", first, opening), (errors) => [...errors, ...second.errors(base.codec!)])
  }
  let count = 0
  return yield* pagesOf(base).pipe(
    Stream.takeUntil(({ length }) => (count += length) >= maxEntries),
    Stream.filter(({ length }) => length > 0),
    Stream.mapEffect(check),
    Stream.flattenIterable,
    // All cells of a document fail with the same error.
    Stream.changesWith((a, b) => a === b),
    Stream.take(maxListedEntries),
    Stream.runCollect
  )
})
