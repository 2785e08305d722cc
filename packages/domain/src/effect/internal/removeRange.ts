/** Removes a range of a map, however large it is. */
import * as Effect from "effect/Effect"
import type { Store } from "../../transaction/Store.ts"
import type { DMap } from "../../collections/map/DMap.ts"
import type { Bounds } from "../../schema/KeyRange.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import * as Tx from "../../transaction/Tx.ts"

/** Entries that one transaction removes. */
const maxEntries = 1_000

/**
 * Removes the entries of a range. Inside a transaction this is one step. Outside, others may see a larger range partly
 * removed.
 */
export const removeRange = <K, V>(map: DMap<K, V>, range: Bounds<K>): Effect.Effect<void, StoreError, Store> => {
  const some = Tx.transact(
    Effect.gen(function* () {
      const keys = yield* map.keys({ ...range, limit: maxEntries })
      yield* map.removeMany(keys)
      return keys.length
    })
  )
  return Effect.flatMap(some, (count) => (count < maxEntries ? Effect.void : removeRange(map, range)))
}
