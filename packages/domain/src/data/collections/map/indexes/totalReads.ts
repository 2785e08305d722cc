/**
 * Makes the handle of a total, such as `orders.totals.sales`, with `get`, `getMany` and `entries`. A key whose entries
 * are all gone keeps a counter of 0 until the cleanup removes it (`TotalCells.ts`).
 */
import * as Effect from "effect/Effect"
import { withAllItems } from "../../base/BulkInput.ts"
import type { Range as CellRange } from "../../../../core/commits/Commit.ts"
import { toCounter } from "../../../../core/values/Value.ts"
import type { Item, TxView } from "../../../../stm/kernel/TxView.ts"
import { filteredItems } from "../../base/Items.ts"
import type { IndexCells } from "../stored/IndexCells.ts"
import { read, readRange } from "./indexReads.ts"
import type { MapIndexes } from "./MapIndexes.ts"
import type { MapTotal } from "../MapTypes.ts"
import { selectCells } from "./nullGaps.ts"
import { TotalCounters } from "../stored/TotalCells.ts"
import { schemaContextOf } from "../../../../stm/engine/Engine.ts"
import type { SchemaContext } from "../../../schema/synchronous.ts"

/** Returns the counts of a range that are not 0, up to its limit. Fetches their sums. */
const countsIn = (tx: TxView, counters: TotalCounters, range: CellRange): ReadonlyArray<Item> => {
  const found = filteredItems(tx, range, (counts) => counters.withoutEmpty(tx, counts))
  tx.prefetch(
    found.map(({ key }) => counters.sumKeyOf(key)),
    []
  )
  return found
}

/** Makes the handle of a total. */
export const totalHandle = <K, V>(indexes: MapIndexes<K, V>, name: string): MapTotal<any, any> => {
  const countersOf = (total: IndexCells<K, V>) => new TotalCounters(indexes.base, total)
  const getMany = (label: string, given: ReadonlyArray<unknown>) => {
    const planOf = (total: IndexCells<K, V>, context: SchemaContext) => {
      const counters = countersOf(total)
      const countKeys = given.map((key) => total.key.encode(total.cells, key, context))
      return { counters, countKeys, keys: countKeys.flatMap((key) => [key, counters.sumKeyOf(key)]) }
    }
    return read(indexes, name, label, planOf, ({ plan, tx }) =>
      plan.countKeys.map((key) => plan.counters.read(tx, key))
    )
  }
  return {
    get: (key) => Effect.map(getMany("get", [key]), ([total]) => total!),
    getMany: (keys) => withAllItems(keys, (all) => getMany("getMany", all)),
    entries: (range) => {
      const cellsOf = (total: IndexCells<K, V>, context: SchemaContext) => selectCells(total, range, context)
      return readRange(indexes, name, "entries", cellsOf, ({ index, plan, tx }) => {
        const counters = countersOf(index)
        return plan.page
          .read(plan.range, (cells) => countsIn(tx, counters, cells))
          .map(({ key, value }) => {
            const total = { count: toCounter(value)!, sum: tx.counter(counters.sumKeyOf(key)) }
            return [index.key.decode(key, index.cells.length, schemaContextOf(tx)), total] as const
          })
      })
    }
  }
}
