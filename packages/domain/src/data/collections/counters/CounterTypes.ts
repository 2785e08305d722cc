/** The public type of `DCounter.byKey`. */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Range } from "../../schema/keys/KeyRange.ts"
import type { Store } from "../../../stm/store/Store.ts"
import type { SetOptions } from "../base/Collection.ts"

/**
 * A whole number for each key. Each method is a transaction, or joins the one that it runs in.
 *
 * The first addition with a TTL sets the expiry time of its counter, and later ones keep it. From that time on the
 * counter is 0, and the next addition starts a new one.
 *
 * - Errors: those of all collections. {@link Store} lists them, and explains conflicts and costs. A number or a result
 *   that is not a safe integer is `InvalidInput`.
 */
export interface ByKey<in out K, out R = Store> {
  /** Identifies the collection in its store. Handles with the same name share their data. */
  readonly name: string
  /**
   * Returns the number of a key, or 0 if it has none.
   *
   * - Errors: `InvalidInput` if the key does not match its Schema.
   * - Conflicts: writers of this counter.
   * - Cost: 2 reads in one round trip.
   */
  readonly get: (key: K) => Effect.Effect<number, StoreError, R>
  /**
   * Adds `delta`. If you interrupt it, it may or may not have been applied.
   *
   * - Errors: `InvalidInput` if the number or the result is not a safe integer.
   * - Conflicts: only a commit that sets or removes the expiry time of this counter.
   * - Cost: 1 addition, and 1 read of the expiry time. Outside a transaction that read usually needs no round trip.
   */
  readonly add: (key: K, delta: number, options?: SetOptions) => Effect.Effect<void, StoreError, R>
  /**
   * Adds `delta`, and returns the number right after this addition.
   *
   * - Errors: `Undecodable` with the code `ResultOfWrite`, if the addition was applied, but an outage lost the sum.
   *   `InvalidInput` if the number or the result is not a safe integer.
   * - Conflicts: as `add`, because the store's response has the sum. Inside a transaction, and so on the server of a
   *   client, it reads the counter, and conflicts with its writers.
   * - Cost: as `add`.
   */
  readonly addAndGet: (key: K, delta: number, options?: SetOptions) => Effect.Effect<number, StoreError, R>
  /**
   * Removes the counter of a key, with its expiry time. A counter that additions have brought to 0 still takes up
   * space.
   *
   * - Errors: `InvalidInput` if the key does not match its Schema.
   * - Conflicts: as `add`.
   * - Cost: 1 read, 1 or 3 writes.
   */
  readonly reset: (key: K) => Effect.Effect<void, StoreError, R>
  /**
   * Returns the keys of a range with their numbers, in key order.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys. `Undecodable` if this process can't read a key.
   * - Conflicts: writers in the range, up to the last key returned.
   * - Cost: 1 range, and 1 read for each counter, in two round trips.
   */
  readonly entries: (range?: Range<K>) => Effect.Effect<ReadonlyArray<readonly [K, number]>, StoreError, R>
  /**
   * Removes all counters. More than 1,024 take several transactions, as in `DMap.clear`.
   *
   * - Errors: `LimitExceeded` inside a transaction, if there are more than `deleteRangeKeys` counters.
   * - Conflicts: none. In steps, writers of the counters that a step removes.
   * - Cost: 1 range, 3 range deletions. In steps, it reads every counter.
   */
  readonly clear: Effect.Effect<void, StoreError, R>
}
