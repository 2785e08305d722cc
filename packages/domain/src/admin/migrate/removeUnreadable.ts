/** Implements `Migrations.removeUnreadable`: removes the items that this process can't read, in short transactions. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Collection, Removal } from "../../data/collections/base/Collection.ts"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import { tryRead } from "../../data/schema/CollectionValues.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"

/** The maximum number of items that one transaction reads. */
const itemsPerStep = 256

/** Returns how many items it has removed. */
export const removeUnreadableInSteps = Effect.fnUntraced(function* (
  base: Collection<any>,
  { checkKey, prefixes, remove }: Removal
): Effect.fn.Return<number, StoreError, any> {
  // A tuple space with old tuples opens only after `migrate`, which can't finish while a tuple is unreadable. So this
  // opens the collection in a mode for repairs, which accepts old values.
  const opening = base.hasIndexes ? base.opening : base.registration.openingTo("repair")
  const isUnreadable = (tx: TxView, { key, value }: Item) =>
    !base.values.isReadable(tx, value, key) || Result.isFailure(tryRead(() => checkKey?.(tx, key)))
  const step = (start: Key, end: Key) =>
    inSmallSteps(itemsPerStep, (limit) =>
      base.operation(
        "removeUnreadable",
        (tx) => {
          const items = tx.range({ start, end, limit })
          const flags = base.values.convertAll(items, (item) => isUnreadable(tx, item))
          const unreadable = items.filter((_, i) => flags[i])
          if (unreadable.length === 0)
            return { count: 0, next: items.length < limit ? undefined : successor(items.at(-1)!.key) }
          remove(tx, unreadable)
          // The later items of a list move into the free positions, so the next step reads these again.
          return { count: unreadable.length, next: unreadable[0]!.key }
        },
        opening
      )
    )
  let removed = 0
  for (const prefix of prefixes) {
    for (let start: Key | undefined = prefix; start !== undefined;) {
      const done: Effect.Success<ReturnType<typeof step>> = yield* step(start, prefixEnd(prefix))
      removed += done.count
      start = done.next
      yield* Effect.yieldNow
    }
  }
  return removed
})
