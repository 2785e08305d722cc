/**
 * The interface through which `rangeReads.ts` and `streamEntries.ts` read the entries of a map in some order. That is
 * the order of their keys (`mapSource.ts`), or that of an index (`indexReads.ts`).
 */
import type * as Effect from "effect/Effect"
import type * as Stream from "effect/Stream"
import type { StoreError } from "../../../../backend/StoreError.ts"
import type { Range as CellRange } from "../../../../core/commits/Commit.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import type { KeyOf } from "../../../schema/keys/Key.ts"
import type { Range } from "../../../schema/keys/KeyRange.ts"
import type { Item, TxView } from "../../../../stm/kernel/TxView.ts"
import type { Collection } from "../../base/Collection.ts"
import type { RangeSlice } from "../../base/inPages.ts"
import type { Page, PageOptions } from "../MapTypes.ts"
import { schemaContextOf } from "../../../../stm/engine/Engine.ts"

type Operation<A> = Effect.Effect<A, StoreError, any>

/**
 * Each `read` method makes one operation, which passes what it finds to `use`. An operation may run again, so `use` may
 * be called several times. An *item* is an entry as it is stored. Expired items are left out. `I` is the type of the
 * keys that give the order.
 */
export interface EntrySource<I, K, V> {
  readonly base: Collection<V>
  readonly key: KeyOf<K>
  /** Returns the name of an operation in spans and reports, without the name of the map. */
  labelOf(operation: string): string
  readItems<A>(
    operation: string,
    range: Range<I> | undefined,
    slice: RangeSlice,
    use: (tx: TxView, items: ReadonlyArray<Item>) => A
  ): Operation<A>
  /** Finds only the stored keys of the items, which may be cheaper. */
  readKeys<A>(
    operation: string,
    range: Range<I> | undefined,
    slice: RangeSlice,
    use: (tx: TxView, cellKeys: ReadonlyArray<Key>) => A
  ): Operation<A>
  readPage<A>(options: PageOptions<I>, use: (tx: TxView, page: Page<Item>) => A): Operation<A>
  /**
   * Returns the key ranges of the store on which the items of `range` depend. Only the `use` callback of a read of that
   * range may call it.
   */
  cellsOf(tx: TxView, range: Range<I> | undefined): ReadonlyArray<CellRange>
  /**
   * Counts a range without reading its items, if the source can. If it can't, either the function or the operation that
   * it makes returns `undefined`.
   */
  readonly knownCount?: (range: Range<I> | undefined) => Operation<number | undefined> | undefined
  /** A cheaper `stream` for callers outside a transaction, if the source has one. */
  readonly scan?: (range: Range<I> | undefined) => Stream.Stream<readonly [K, V], StoreError, any>
}

type Codecs<K, V> = Pick<EntrySource<unknown, K, V>, "base" | "key">

export const decodeKey = <K, V>({ base, key }: Codecs<K, V>, tx: TxView, cellKey: Key): K =>
  key.decode(cellKey, base.items.length, schemaContextOf(tx))

export const decodeValues = <K, V>({ base }: Codecs<K, V>, tx: TxView, items: ReadonlyArray<Item>): ReadonlyArray<V> =>
  base.values.convertAll(items, ({ key, value }) => base.values.decode(tx, value, key))

export const decodeEntries = <K, V>(
  source: Codecs<K, V>,
  tx: TxView,
  items: ReadonlyArray<Item>
): ReadonlyArray<readonly [K, V]> => {
  const values = decodeValues(source, tx, items)
  return items.map(({ key }, i) => [decodeKey(source, tx, key), values[i]!] as const)
}
