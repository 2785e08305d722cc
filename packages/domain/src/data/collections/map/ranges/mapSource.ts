/**
 * Reads the entries of a map in the order of their keys. This is the `EntrySource` from which `DMap.ts` makes
 * `entries`, `page`, `stream` and the other reads of ranges.
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { invalidInput } from "../../../../backend/errors.ts"
import type { StoreError } from "../../../../backend/StoreError.ts"
import { storeNow } from "../../../../backend/time/storeTime.ts"
import { isExpired } from "../../../../core/values/ValueMetadata.ts"
import { isPlain } from "../../../schema/json/unknownJson.ts"
import type { KeyOf } from "../../../schema/keys/Key.ts"
import { pageOptionNames, type Range, rangeOf } from "../../../schema/keys/KeyRange.ts"
import { type Page, scan } from "../../../../stm/store/scan.ts"
import { storeIn } from "../../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { countWork } from "../../../../stm/operations/countWork.ts"
import { retryWhole } from "../../../../stm/context/outageRetries.ts"
import type { Collection } from "../../base/Collection.ts"
import type { RangeSlice } from "../../base/inPages.ts"
import { liveItems, sizeUnlessExpired } from "../../base/Items.ts"
import { decodeEntries, type EntrySource } from "./EntrySource.ts"
import { planPage } from "./pages.ts"
import { schemaContextOf } from "../../../../stm/engine/Engine.ts"

const isEmptyObject = (range: object): boolean => isPlain(range) && Object.keys(range).length === 0

export const mapSource = <K, V>(base: Collection<V>, key: KeyOf<K>): EntrySource<K, K, V> => {
  const itemsOf = (tx: TxView, range: Range<K> | undefined, slice: RangeSlice) =>
    slice.read(rangeOf(base.items, key, range, schemaContextOf(tx)), (cells) => liveItems(base, tx, cells))
  const pageSource = { label: `map ${JSON.stringify(base.name)}`, prefix: base.items }
  return {
    base,
    key,
    labelOf: (operation) => operation,
    readItems: (label, range, slice, use) => base.operation(label, (tx) => use(tx, itemsOf(tx, range, slice))),
    readKeys: (label, range, slice, use) =>
      base.checkedOperation(label, (tx) =>
        use(
          tx,
          itemsOf(tx, range, slice).map((item) => item.key)
        )
      ),
    readPage: (options, use) =>
      base.operation("page", (tx) => {
        const range = rangeOf(base.items, key, options, schemaContextOf(tx), pageOptionNames)
        const { cells, pageOf } = planPage(pageSource, range, options)
        return use(tx, pageOf(liveItems(base, tx, cells)))
      }),
    cellsOf: (tx, range) => [rangeOf(base.items, key, range, schemaContextOf(tx))],
    knownCount: (range) =>
      range === undefined || isEmptyObject(range)
        ? base.checkedOperation("count", (tx) => sizeUnlessExpired(base, tx))
        : undefined,
    scan: (range) => Stream.unwrap(scanEntries(base, key, range))
  }
}

/** A sentinel error, after which a scan begins again. */
const outdatedScan = invalidInput("The first page may be from the middle of an import")

/**
 * Streams entries outside a transaction, in pages of one version and one time. The time is taken before the first page.
 * With a later time, an entry that was renewed after that version would seem to have expired.
 *
 * A scan knows which keys it will still read. So unlike a transaction, it keeps no old cells of other keys.
 */
const scanEntries = Effect.fnUntraced(function* <K, V>(
  base: Collection<V>,
  key: KeyOf<K>,
  range: Range<K> | undefined
): Effect.fn.Return<Stream.Stream<readonly [K, V], StoreError, any>, StoreError, any> {
  const { engine } = yield* storeIn(base.store)
  // An invalid bound throws a `StoreError`. Inside an operation, that becomes a typed failure of the stream.
  const select = base.operation("stream", () => rangeOf(base.items, key, range, engine.schemaContext))
  const { end, limit = Infinity, offset = 0, reverse, start } = yield* retryWhole(base.store, select)
  if (limit === 0) return Stream.empty
  const startMillis = yield* storeNow(engine.backend)
  const decode = ({ entries, version }: Page, earlier: number) =>
    base.operation("stream", (tx) => {
      countWork(tx, entries.length)
      // `base.isExpired` is called because it also schedules the removal of the entry.
      const live = entries.filter(
        ({ cell, key }) => !(isExpired(cell.value, startMillis) && base.isExpired(tx, cell.value, key))
      )
      const items = live
        .slice(Math.max(0, offset - earlier), limit - earlier)
        .map(({ cell, key }) => ({ key, value: cell.value }))
      // A slow consumer may get here much later. After a restore, the schema numbers in the values may mean other
      // Schemas.
      for (const { key, value } of items) base.registration.checkSchemaOf(tx, value, key, version)
      return { passed: earlier + live.length, entries: decodeEntries({ base, key }, tx, items) }
    })
  const check = ({ version }: Page) =>
    base.checkedOperation("stream", (tx) => {
      if (base.hasRevisionAfter(tx, version)) throw outdatedScan
    })
  let passed = 0
  const { past, retryingReads: backend } = engine
  return scan([{ start, end }], { name: `${base.name}.stream`, backend, past, reverse, firstPageItems: limit }).pipe(
    Stream.tap((page) => (page.isFirst ? retryWhole(base.store, check(page)) : Effect.void)),
    Stream.mapEffect((page) =>
      Effect.map(retryWhole(base.store, decode(page, passed)), (decoded) => {
        passed = decoded.passed
        return decoded.entries
      })
    ),
    Stream.takeUntil(() => passed >= limit),
    Stream.flattenIterable,
    Stream.catchIf(
      (error) => error === outdatedScan,
      () => Stream.unwrap(scanEntries(base, key, range))
    )
  )
})
