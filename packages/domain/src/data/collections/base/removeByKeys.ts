/**
 * Removes a range of a collection or an index in steps: each step lists some keys, and removes them by `removeMany`.
 * `removeByIndex` is `removeRange` of an index. A server's clients also use it for maps and sets, and then pass the
 * collection itself as the index. These clients load this file, so it imports nothing of the engine.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Bounds, Range } from "../../schema/keys/KeyRange.ts"
import { StepLimit } from "../../../stm/store/StepLimit.ts"

/** The maximum number of keys in one step. */
const maxKeys = 1_024

interface Keyed<K, R> {
  readonly keys: (range: Range<K>) => Effect.Effect<ReadonlyArray<K>, StoreError, R>
  readonly removeMany: (keys: ReadonlyArray<K>) => Effect.Effect<number, StoreError, R>
}

/** Returns how many items it has removed. Unlike `removeRange`, it has no limit of its own inside a transaction. */
export const removeByKeys = Effect.fnUntraced(function* <K, R>(collection: Keyed<K, R>, bounds: Bounds<K>) {
  const steps = new StepLimit(maxKeys)
  let count = 0
  // Keys without a known order refuse `after`. Their only bounds are `prefix` and `equals`.
  const hasOrder = (bounds.from ?? bounds.after ?? bounds.until ?? bounds.through) !== undefined
  for (let rest: Bounds<K> | undefined = bounds; rest !== undefined;) {
    rest = yield* steps.run(
      Effect.fnUntraced(function* (limit): Effect.fn.Return<Bounds<K> | undefined, StoreError, R> {
        const keys = yield* collection.keys({ ...rest, limit })
        count += yield* collection.removeMany(keys)
        return keys.length < limit ? undefined : hasOrder ? { ...bounds, after: keys.at(-1)! } : bounds
      })
    )
  }
  return count
})

/** One step of `removeByIndex`, which must be one transaction. Returns the numbers of keys found and of entries removed. */
export const removeFirstByIndex = <I, K, R>(
  index: { readonly keys: (range: Range<I>) => Effect.Effect<ReadonlyArray<K>, StoreError, R> },
  map: Pick<Keyed<K, R>, "removeMany">,
  range: Range<I>
): Effect.Effect<readonly [found: number, removed: number], StoreError, R> =>
  Effect.flatMap(index.keys(range), (keys) => Effect.map(map.removeMany(keys), (removed) => [keys.length, removed]))

/** Runs `step` until the range is empty. Returns how many entries it has removed. */
export const removeByIndex = Effect.fnUntraced(function* <R>(
  step: (limit: number) => Effect.Effect<readonly [found: number, removed: number], StoreError, R>
) {
  const steps = new StepLimit(maxKeys)
  let count = 0
  for (let hasMore = true; hasMore;) {
    const [limit, [found, removed]] = yield* steps.run((limit) =>
      Effect.map(step(limit), (done) => [limit, done] as const)
    )
    count += removed
    hasMore = found === limit
    yield* Effect.yieldNow
  }
  return count
})
