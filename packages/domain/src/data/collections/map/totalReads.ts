/**
 * Makes the handle of a total, such as `orders.totals.sales`, with `get`, `getMany` and `entries`. A key whose entries
 * are all gone keeps a counter of 0, because writers don't read the counters. This file also removes such counters.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Range as CellRange } from "../../../core/commits/Commit.ts"
import { type Key, successor } from "../../../core/keys/Key.ts"
import { toCounter } from "../../../core/values/Value.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import type { IndexCells } from "./IndexCells.ts"
import { read, readRange } from "./indexReads.ts"
import { rangeWithin } from "./IndexRegistry.ts"
import type { MapIndexes } from "./MapIndexes.ts"
import type { MapTotal } from "./MapTypes.ts"
import { selectCells } from "./nullGaps.ts"
import { TotalCounters } from "./TotalCells.ts"

/** Most keys without entries whose counters one transaction removes. */
const maxRemovedKeys = 500

const isEmpty = ({ value }: Item): boolean => toCounter(value) === 0

/** Returns the counts of a range that are not 0, up to its limit. Removes some of the others that it passes. */
const countsIn = (tx: TxView, counters: TotalCounters, range: CellRange): ReadonlyArray<Item> => {
  const { limit = Infinity, reverse } = range
  const found: Array<Item> = []
  const empty: Array<Key> = []
  let { end, limit: count, start } = range
  while (found.length < limit) {
    const cells = tx.range({ start, end, limit: count, reverse })
    for (const cell of cells) {
      if (isEmpty(cell)) empty.push(cell.key)
      else if (found.length < limit) found.push(cell)
    }
    if (count === undefined || cells.length < count) break
    if (reverse === true) end = cells.at(-1)!.key
    else start = successor(cells.at(-1)!.key)
    count *= 2
  }
  tx.prefetch([...found.map(({ key }) => counters.sumKeyOf(key)), ...empty.slice(0, maxRemovedKeys)], [])
  counters.removeEmpty(tx, empty.slice(0, maxRemovedKeys))
  return found
}

/** Makes the handle of a total. */
export const totalHandle = <K, V>(indexes: MapIndexes<K, V>, name: string): MapTotal<any, any> => {
  const countersOf = (total: IndexCells<K, V>) => new TotalCounters(indexes.base.meta, total)
  const getMany = (label: string, given: ReadonlyArray<unknown>) => {
    const planOf = (total: IndexCells<K, V>) => {
      const counters = countersOf(total)
      const countKeys = given.map((key) => total.key.encode(total.cells, key))
      return { counters, countKeys, keys: countKeys.flatMap((key) => [key, counters.sumKeyOf(key)]) }
    }
    return read(indexes, name, label, planOf, ({ plan, tx }) =>
      plan.countKeys.map((key) => plan.counters.read(tx, key))
    )
  }
  return {
    get: (key) => Effect.map(getMany("get", [key]), ([total]) => total!),
    getMany: (keys) => getMany("getMany", Array.from(keys)),
    entries: (range) => {
      const cellsOf = (total: IndexCells<K, V>) => selectCells(total, range)
      return readRange(indexes, name, "entries", cellsOf, ({ index, plan, tx }) => {
        const counters = countersOf(index)
        return plan.page
          .read(plan.range, (cells) => countsIn(tx, counters, cells))
          .map(({ key, value }) => {
            const total = { count: toCounter(value)!, sum: tx.counter(counters.sumKeyOf(key)) }
            return [index.key.decode(key, index.cells.length), total] as const
          })
      })
    }
  }
}

/** Removes the counters of all keys of a total that no entry has, in short transactions. */
export const removeEmptyKeys = Effect.fnUntraced(function* (
  indexes: MapIndexes<any, any>,
  total: IndexCells<any, any>
): Effect.fn.Return<void, StoreError, any> {
  const counters = new TotalCounters(indexes.base.meta, total)
  const all = rangeWithin(counters.counts)
  let start: Key | undefined = all.start
  const step = inSmallSteps(maxRemovedKeys, (limit) =>
    indexes.operation((tx) => {
      // With `range`, the step would conflict with the writers of all these keys.
      const cells = tx.peek({ start: start!, end: all.end, limit })
      counters.removeEmpty(
        tx,
        cells.filter(isEmpty).map(({ key }) => key)
      )
      return cells.length < limit ? undefined : successor(cells.at(-1)!.key)
    })
  )
  while (start !== undefined) start = yield* Effect.tap(step, Effect.yieldNow)
})
