/** Removes a range by listing its keys. Clients of a server use this too, so it imports nothing of the engine. */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Bounds, Range } from "../../schema/KeyRange.ts"
import { StepLimit } from "../../store/StepLimit.ts"

/** Most keys of one step. */
const maxKeys = 1_024

interface Keyed<K, R> {
  readonly keys: (range: Range<K>) => Effect.Effect<ReadonlyArray<K>, StoreError, R>
  readonly removeMany: (keys: ReadonlyArray<K>) => Effect.Effect<number, StoreError, R>
}

/** Returns how many items it has removed. Unlike `removeRange`, it has no limit of its own inside a transaction. */
export const removeByKeys = Effect.fnUntraced(function* <K, R>(collection: Keyed<K, R>, bounds: Bounds<K>) {
  const steps = new StepLimit(maxKeys)
  let count = 0
  for (let rest: Bounds<K> | undefined = bounds; rest !== undefined;) {
    rest = yield* steps.run(
      Effect.fnUntraced(function* (limit): Effect.fn.Return<Bounds<K> | undefined, StoreError, R> {
        const keys = yield* collection.keys({ ...rest, limit })
        count += yield* collection.removeMany(keys)
        return keys.length < limit ? undefined : { ...bounds, after: keys.at(-1) }
      })
    )
  }
  return count
})
