/** Finds the stored entries that an application can't read, migrate or write back, for `Migrations.check`. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Collection, isExpiredNow } from "../../data/collections/base/Collection.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { SecondConversions } from "./convertTwice.ts"
import { examineAll, pagesOf } from "./storedValues.ts"

/**
 * The search in one collection lists at most this many entries that can't be read, and as many that can't be written
 * back.
 */
const maxListedEntries = 10

export interface BadEntry {
  readonly error: StoreError
  /** Whether only updates of the entry fail. */
  readonly isReadable: boolean
}

const unreadable = (error: StoreError): BadEntry => ({ error, isReadable: false })

/** Returns the first bad entries. Reads about `maxEntries` cells at most, and writes nothing. */
export const badEntries = Effect.fnUntraced(function* (
  base: Collection<any>,
  maxEntries: number
): Effect.fn.Return<ReadonlyArray<BadEntry>, StoreError, any> {
  if (maxEntries === 0 || (base.codec === undefined && base.removal === undefined)) return []
  const opening = base.registration.openingTo("check")
  const errorsIn = (tx: TxView, items: ReadonlyArray<Item>) =>
    examineAll(base, tx, items).flatMap((result, i): ReadonlyArray<BadEntry> => {
      const error = Result.merge(result)
      if (error === undefined || error === "kept" || isExpiredNow(tx, items[i]!.value)) return []
      return [{ error, isReadable: Result.isSuccess(result) }]
    })
  const check = (items: ReadonlyArray<Item>) => {
    const secondConversions = new SecondConversions()
    const checkOnce = (tx: TxView) => {
      base.values.onConversion = secondConversions.add
      try {
        return errorsIn(tx, items)
      } finally {
        base.values.onConversion = undefined
      }
    }
    const nondeterminismErrors = Effect.flatMap(base.store, ({ engine }) =>
      secondConversions.errorsIn(engine.schemaContext)
    )
    return Effect.zipWith(base.operation("check", checkOnce, opening), nondeterminismErrors, (entries, errors) => [
      ...entries,
      ...errors.map(unreadable)
    ])
  }
  let [count, readableCount, unreadableCount] = [0, 0, 0]
  return yield* pagesOf(base).pipe(
    Stream.takeUntil(({ length }) => (count += length) >= maxEntries),
    Stream.filter(({ length }) => length > 0),
    Stream.mapEffect(check),
    Stream.flattenIterable,
    // All cells of a document fail with the same error.
    Stream.changesWith((a, b) => a.error === b.error),
    // A readable entry does not block the application's startup, so such entries must not end the search for one that
    // does.
    Stream.filter(({ isReadable }) => !isReadable || ++readableCount <= maxListedEntries),
    Stream.takeUntil(({ isReadable }) => !isReadable && ++unreadableCount === maxListedEntries),
    Stream.runCollect
  )
})
