/**
 * One step of a `clear` that a server's client runs. A server runs each call in one transaction, where `clear` itself
 * can't take steps, and fails beyond `deleteRangeKeys`.
 */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { type Collection, deleteSpan } from "./base/Collection.ts"
import type { Description } from "./base/Description.ts"

/** The key of a `DList`'s counter that holds the position of its first item. */
export const listStartKey = (base: Collection<any>): Key => base.meta + encodePart("start")

const remove = ({ base, counterCells, kind, queueCells }: Description, tx: TxView, items: ReadonlyArray<Item>) => {
  if (queueCells !== undefined) return items.forEach((item) => queueCells.remove(tx, item))
  if (counterCells !== undefined) return counterCells.removeSpan(tx, items)
  if (kind !== "DList") return base.removeSpan(tx, items)
  deleteSpan(tx, items)
  tx.add(listStartKey(base), items.length)
}

/**
 * Removes the first `limit` items of a map, a set, a list, a queue or counters, and returns how many it has found. It
 * leaves the items of a queue that workers have reserved or prefetched, so end that with `clear`.
 */
export const clearFirst = (description: Description, limit: number): Effect.Effect<number, StoreError, any> => {
  const { base, queueCells } = description
  return base.operation("clear", (tx) => {
    const first = (start: Key, limit: number) => tx.range({ start, end: prefixEnd(start), limit })
    const items = [...first(base.items, limit)]
    if (queueCells !== undefined) items.push(...first(queueCells.delayed, limit - items.length))
    remove(description, tx, items)
    return items.length
  })
}
