/**
 * Scans the stored values of a collection of any kind, and tests whether this process can read them.
 *
 * `Migrations.check` and the steps of `Migrations.migrate` share these functions.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import { StoreError } from "../../backend/StoreError.ts"
import type { Collection, Examiner } from "../../data/collections/base/Collection.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { pageReader, type ValueLocations } from "../../data/schema/registry/valueCells.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { evictAtEnd } from "../../stm/operations/evictAtEnd.ts"
import { isMissingSetting } from "../../data/schema/synchronous.ts"

/** The ranges that may have values. Most cells of a map may be those of its indexes, which need not be read. */
export const spansOf = ({ items, registration }: Collection<any>): ValueLocations["spans"] =>
  ["DMap", "DSet", "DCounterByKey"].includes(registration.kind)
    ? Effect.succeed([{ start: items, end: prefixEnd(items) }])
    : registration.locations.spans

/** Streams the cells in the ranges of `spansOf`, page by page. Each page may be read at a different version. */
export const pagesOf = (base: Collection<any>): Stream.Stream<ReadonlyArray<Item>, StoreError, any> =>
  Stream.flatMap(Stream.fromIterableEffect(spansOf(base)), ({ end, start: first }) => {
    const readPage = pageReader(base.store, end)
    return Stream.paginate(
      first,
      Effect.fnUntraced(function* (start) {
        yield* Effect.yieldNow
        const { entries, next } = yield* readPage(start)
        return [[entries.map(({ cell, key }) => ({ key, value: cell.value }))], Option.fromUndefinedOr(next)] as const
      })
    )
  })

/**
 * Returns for each cell the result of the collection's `Examiner`, which tests whether this process can write the value
 * back. A failure says why this process can't read or migrate the value.
 */
export const examineAll = (
  base: Collection<any>,
  tx: TxView,
  items: ReadonlyArray<Item>
): ReadonlyArray<Result.Result<ReturnType<Examiner>, StoreError>> => {
  const examine = base.examiner(tx)
  const checkKey = base.removal?.().checkKey
  return base.values.convertAll(items, (item) => {
    try {
      checkKey?.(tx, item.key)
      return Result.succeed(base.registration.locations.tagIn(item) === 0 ? undefined : examine(item))
    } catch (error) {
      if (StoreError.is(error) && perValueErrorTags.includes(error.reason._tag) && !isMissingSetting(error))
        return Result.fail(error)
      throw error
    }
  })
}

const perValueErrorTags: ReadonlyArray<string> = ["Undecodable", "InvalidInput", "SchemaMismatch", "Corrupt"]

/**
 * A step of `migrate`: stores the values that `choose` picks under this process's schema, and returns how many. Reads
 * single keys, not their range, so it does not conflict with new entries between them.
 */
export const rewriteChosen = (
  base: Collection<any>,
  tx: TxView,
  keys: ReadonlyArray<Key>,
  choose: (items: ReadonlyArray<Item>) => ReadonlyArray<Item>
): number => {
  tx.prefetch(keys, [])
  const current = keys.flatMap((key) => {
    const value = tx.get(key)
    return value === undefined ? [] : [{ key, value }]
  })
  const items = choose(current)
  const chosenKeys = new Set(keys)
  // These values are read only once, so they should not stay in the read cache.
  evictAtEnd(tx, (key) => chosenKeys.has(key))
  if (items.length === 0) return 0
  base.rewrite(tx, items)
  // Tells change streams that this commit is a step of `migrate`.
  tx.add(base.migratedKey, 1)
  return items.length
}
