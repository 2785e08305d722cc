/** Finds data that is stored in a different partition than `partitionBy` says, for `Migrations.check`. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../backend/StoreError.ts"
import { formatEntry } from "../../core/keys/KeyDecode.ts"
import { isExpiredNow } from "../../data/collections/base/Collection.ts"
import type { Description } from "../../data/collections/base/Description.ts"
import { hasExpired } from "../../data/expiry/renewals.ts"
import type { Partition } from "../../stm/client/StoreClient.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { exportTo } from "../archive/Exporter.ts"
import type { Line } from "../archive/Layout.ts"
import { layoutOf } from "../archive/layouts.ts"
import { pagesOf } from "./storedValues.ts"

/** The search stops after this many entries, which the message lists. */
const maxListedEntries = 10

/**
 * Returns the entries that have not expired. Expired entries don't matter: no call would find them in any partition.
 */
const liveAmong = <A extends Item>({ counterCells }: Description, tx: TxView, items: ReadonlyArray<A>) => {
  if (counterCells === undefined) return items.filter(({ value }) => !isExpiredNow(tx, value))
  counterCells.prefetchPeriods(
    tx,
    items.map(({ key }) => key)
  )
  return items.filter(({ key }) => {
    const period = counterCells.periodOf(tx, counterCells.counterAt(key))
    return period === undefined || !hasExpired(tx, period.endMillis)
  })
}

/**
 * For a collection with keys: returns a message that names the first misplaced entries. Reads about `maxEntries`
 * entries at most.
 */
export const misplacedEntries = Effect.fnUntraced(function* (
  description: Description,
  { count, index, label }: Partition,
  maxEntries: number
): Effect.fn.Return<string | undefined, StoreError, any> {
  const { base, placement } = description
  if (maxEntries === 0 || typeof placement?.partitionBy !== "function") return undefined
  const { schemaContext } = (yield* base.store).engine
  const ifMisplaced = (item: Item) => {
    const home = Result.try(() => placement.homeOfCell(count, item.key, base.items.length, schemaContext))
    if (Result.isFailure(home)) return [{ ...item, why: `has no partition (${String(home.failure)})` }]
    return home.success === undefined || home.success === index
      ? []
      : [{ ...item, why: `belongs to partition ${home.success}` }]
  }
  const opening = base.registration.openingTo("check")
  let scanned = 0
  const misplacedItems = yield* pagesOf(base).pipe(
    Stream.takeUntil(({ length }) => (scanned += length) >= maxEntries),
    Stream.map((items) => items.flatMap(ifMisplaced)),
    Stream.filter(({ length }) => length > 0),
    Stream.mapEffect((items) => base.operation("check", (tx) => liveAmong(description, tx, items), opening)),
    Stream.flattenIterable,
    Stream.take(maxListedEntries),
    Stream.runCollect
  )
  if (misplacedItems.length === 0) return undefined
  return [
    `In ${label}, ${JSON.stringify(base.name)} has entries that \`partitionBy\` does not put there, so no call by key finds them. The first are:`,
    ...misplacedItems.map(({ key, why }) => `- ${formatEntry(key)} ${why}`),
    "They are unchanged. If `partitionBy` is wrong, correct it. Otherwise move each entry: " +
      "read it by a range in this partition, remove it, and `send` it in the same transaction (docs/guide/partitions.md)"
  ].join("\n")
})

/**
 * Whether a line of an export has data. The line of a counter that is back at 0, or of an emptied `DBytes`, has none.
 */
const isData = ({ size, value }: Line) => size !== 0 && value !== 0

/** For a collection without keys that lives in the partition `home`: returns a message if it has data in this one. */
export const misplacedKeyless = Effect.fnUntraced(function* (
  description: Description,
  { index, label }: Partition,
  home: number
): Effect.fn.Return<string | undefined, StoreError, any> {
  if (home === index) return undefined
  const { base } = description
  const data = exportTo(
    { name: "Migrations.check", ofSchemas: () => [], ofLines: (_, lines) => lines.filter(isData) },
    [{ base, description, layout: layoutOf(description) }]
  )
  if (Option.isNone(yield* Stream.runHead(data))) return undefined
  return (
    `In ${label}, ${JSON.stringify(base.name)} has data, but it belongs to partition ${home}, so no call finds that data. It is unchanged. ` +
    'If `partitionBy` is wrong, correct it. Otherwise read the data in this partition through a second handle with `partitionBy: "local"`, ' +
    "`send` it, and empty the collection in the same transaction. `Migrations.drop` in this partition removes what is left (docs/guide/partitions.md)"
  )
})
