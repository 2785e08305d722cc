/**
 * One step of a `clear` that a server's client runs. A server runs each call in one transaction, where `clear` itself
 * can't take steps, and fails beyond `deleteRangeKeys`.
 */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import type { Collection } from "./base/Collection.ts"
import type { Description } from "./base/Description.ts"

/** The key of a `DList`'s counter that holds the position of its first item. */
export const listStartKey = (base: Collection<any>): Key => base.meta + encodePart("start")

const remove = ({ base, counterCells, kind, queueCells }: Description, tx: TxView, item: Item): void => {
  if (queueCells !== undefined) return queueCells.remove(tx, item)
  if (counterCells !== undefined) return counterCells.remove(tx, counterCells.counterAt(item.key))
  if (kind !== "DList") return base.remove(tx, item.key, item.value)
  tx.delete(item.key)
  tx.add(listStartKey(base), 1)
}

/**
 * Removes the first `limit` items of a map, a set, a list, a queue or counters, and returns how many it has found. It
 * leaves the items of a queue that workers have reserved or prefetched, so end with `clear`.
 */
export const clearFirst = (description: Description, limit: number): Effect.Effect<number, StoreError, any> => {
  const { base, queueCells } = description
  return base.operation("clear", (tx) => {
    const first = (start: Key, limit: number) => tx.range({ start, end: prefixEnd(start), limit })
    const items = [...first(base.items, limit)]
    if (queueCells !== undefined) items.push(...first(queueCells.delayed, limit - items.length))
    base.beforeRemovals?.(tx, items)
    for (const item of items) remove(description, tx, item)
    return items.length
  })
}
