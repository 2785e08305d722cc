/**
 * Removes expired items whose index cells this process can't compute. A *pass* first removes the items, and then
 * searches the indexes for cells whose item is gone. Readers skip such cells meanwhile.
 *
 * A pass may be spread over many short-lived processes, so its position is stored, in the cell `(name, null, "pass")`.
 * A pass is slow. So it skips items that have only just expired, and leaves them to the processes that have the
 * collection's handle.
 *
 * `sweep.ts` uses this for maps with indexes and for tuple spaces. It knows a collection only by its name, and so lacks
 * the application's code that finds the index cells of an item.
 *
 * A writer may lack that code too, as an older release does. If it removes an entry, it requests such a search by the
 * cell `(name, null, "search", time)`.
 */
import type { Collection } from "../collections/base/Collection.ts"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { graceMillis } from "../../core/ReminderCells.ts"
import { jsonOf, jsonValue } from "../../core/values/JsonValue.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"

/** Where a kind of collection has its cells. */
interface Layout {
  /** The prefix of the cells that tell the expiry times, and whether these are in the order of their times. */
  readonly items: Key
  readonly isOrdered: boolean
  readonly expiryOf: (item: Item) => number
  readonly remove: (expired: ReadonlyArray<Key>) => void
  /** The prefix of the index cells, and the key of the item that one of them belongs to. */
  readonly indexCells: Key
  readonly itemOf: (indexCell: Item) => Key
}

interface Pass {
  readonly phase: "items" | "indexCells" | "done"
  /** The next key, without the prefix of the phase. */
  readonly from: Key
  /**
   * Whether items were removed, by this pass or by a writer that has requested a search. Then the indexes must be
   * searched.
   */
  readonly hasRemoved: boolean
  /** The first expiry time of the items that stay. */
  readonly nextMillis: number
  readonly steps: number
}

/** Stands for "never". A `Pass` is stored as JSON, which has no infinity. */
const neverMillis = Number.MAX_VALUE

const initialPass: Pass = { phase: "items", from: "", hasRemoved: false, nextMillis: neverMillis, steps: 0 }

/** A search reads all index cells of a map. So all requests of a day share one search. In milliseconds. */
const searchEveryMillis = 86_400_000

const searchRequestPrefix = ({ meta }: Collection<any>): Key => meta + encodePart("search")

/** Asks for a search, because the transaction removes an entry and leaves its index cells. Reads nothing. */
export const requestSearch = (tx: TxView, base: Collection<any>): void => {
  const remind = base.expiring?.remind
  // `remind` is missing only in the `Collection` that `sweep.ts` makes. The pass of that sweep searches anyway.
  if (remind === undefined) return
  const millis = Math.ceil((tx.nowMillis() + graceMillis) / searchEveryMillis) * searchEveryMillis
  tx.add(searchRequestPrefix(base) + encodePart(millis), 1)
  remind(tx, millis)
}

/** Returns the first requests for a search, the earliest first. */
const searchRequestsIn = (tx: TxView, base: Collection<any>, limit: number) => {
  const start = searchRequestPrefix(base)
  const cells = tx.peek({ start, end: prefixEnd(start), limit })
  return cells.map(({ key }) => ({ key, millis: Number(decodePart(key, start.length).part) }))
}

/** Reads a page without a conflict with writers. `from` is where the next page begins, if there may be one. */
const pageOf = (tx: TxView, prefix: Key, pass: Pass, limit: number) => {
  const cells = tx.peek({ start: prefix + pass.from, end: prefixEnd(prefix), limit })
  return { cells, from: cells.length < limit ? undefined : successor(cells.at(-1)!.key).slice(prefix.length) }
}

const removeItems = (tx: TxView, layout: Layout, pass: Pass, limit: number): Pass => {
  const { cells, from } = pageOf(tx, layout.items, pass, limit)
  const isOverdue = (item: Item) => layout.expiryOf(item) + graceMillis <= tx.nowMillis()
  const expired = cells.filter(isOverdue).map(({ key }) => key)
  const later = cells.filter((item) => !isOverdue(item)).map(layout.expiryOf)
  if (expired.length > 0) layout.remove(expired)
  const hasRemoved = pass.hasRemoved || expired.length > 0
  const found = { ...pass, hasRemoved, nextMillis: Math.min(pass.nextMillis, ...later) }
  if (from !== undefined && !(layout.isOrdered && later.length > 0)) return { ...found, from }
  return { ...found, phase: hasRemoved ? "indexCells" : "done", from: "" }
}

const removeIndexCells = (tx: TxView, layout: Layout, pass: Pass, limit: number): Pass => {
  const { cells, from } = pageOf(tx, layout.indexCells, pass, limit)
  const items = cells.map(layout.itemOf)
  tx.prefetch(items, [])
  const orphanCells = cells.filter((_, i) => tx.get(items[i]!) === undefined).map(({ key }) => key)
  // Another item may take over the cell of a unique key, so each cell is read before it is removed.
  tx.prefetch(orphanCells, [])
  for (const key of orphanCells) {
    const value = tx.get(key)
    if (value !== undefined && tx.get(layout.itemOf({ key, value })) === undefined) tx.delete(key)
  }
  return from === undefined ? { ...pass, phase: "done" } : { ...pass, from }
}

/**
 * Begins a pass, and deletes the search requests that are due. If there are any, the pass searches the indexes even if
 * it removes no item.
 */
const beginPass = (tx: TxView, requests: ReturnType<typeof searchRequestsIn>): Pass => {
  const due = requests.filter(({ millis }) => millis <= tx.nowMillis())
  for (const { key } of due) tx.delete(key)
  return { ...initialPass, hasRemoved: due.length > 0 }
}

/** Does the next step of a collection's pass. Returns when more is due, or `Infinity`. */
export const continuePass = (tx: TxView, base: Collection<unknown>, limit: number, layout: Layout): number => {
  const key = base.meta + encodePart("pass")
  const stored = tx.get(key)
  const requests = searchRequestsIn(tx, base, limit)
  let pass = stored === undefined ? beginPass(tx, requests) : (jsonOf(stored) as Pass)
  if (pass.phase === "items") pass = removeItems(tx, layout, pass, limit)
  if (pass.phase === "indexCells") pass = removeIndexCells(tx, layout, pass, limit)
  const steps = pass.steps + 1
  if (pass.phase === "items" || pass.phase === "indexCells") {
    tx.set(key, jsonValue({ ...pass, steps }))
    return tx.nowMillis()
  }
  if (stored !== undefined) tx.delete(key)
  // The next pass waits one minute for each step that this one took. So on average, passes cost about one step a
  // minute, however large the collection is.
  const earliestMillis = tx.nowMillis() + steps * graceMillis
  // While a pass of several steps ran, a writer may have added an item at a position that it had already passed. The
  // reminder of that item may have been used up for a step of this pass. So plan another pass.
  if (stored !== undefined && pass.hasRemoved) return earliestMillis
  const requested = requests.filter((each) => !tx.hasWritten(each.key)).map(({ millis }) => millis)
  const nextMillis = Math.min(pass.nextMillis, ...requested)
  return nextMillis === neverMillis ? Number.POSITIVE_INFINITY : Math.max(nextMillis, earliestMillis)
}
