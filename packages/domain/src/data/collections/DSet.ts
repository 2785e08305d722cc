/**
 * `DSet`: a set in a store, ordered by element. An element can be whatever a map key can be, such as a string, a number
 * or a tuple of them. Two elements are equal if they encode identically.
 *
 * Conflicts: `add`, `remove` and `has` conflict only with transactions that add or remove the same element. Adding an
 * element that is there writes nothing. `size` conflicts with added and removed elements. Writers never conflict
 * because of the size. Cost: one cell of the store per element, and another one if it has a TTL.
 */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import type * as Stream from "effect/Stream"
import type * as Types from "effect/Types"
import type { Hint } from "../../backend/input/hints.ts"
import { boundFields, unlessUndefined } from "../../backend/selections.ts"
import type { CallbackArgument } from "../../backend/input/knownOptions.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Key } from "../../core/keys/Key.ts"
import { expiryOf } from "../../core/values/ValueMetadata.ts"
import { eviction } from "../expiry/reminders.ts"
import { type Check, KeyOf } from "../schema/keys/Key.ts"
import type { Bounds, DefinedRange, Range, ReadBounds } from "../schema/keys/KeyRange.ts"
import type { Store } from "../../stm/store/Store.ts"
import type { StoreKey } from "../../stm/engine/StoreKey.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { assumeNew } from "../../stm/reads/assumeNew.ts"
import type { Change, Followed, Options as ChangesOptions } from "./base/Changes.ts"
import { Collection, type Hooks, presenceMarker, type SetOptions, timeToLiveOf } from "./base/Collection.ts"
import { withDescription } from "./base/Description.ts"
import { checkFeatures } from "./base/features.ts"
import { forPages, type RangePage, rangeOperation } from "./base/inPages.ts"
import * as Items from "./base/Items.ts"
import { KeyedCollection } from "./base/KeyedCollection.ts"
import { type PartitionBy, Placement } from "./base/Placement.ts"
import { setOptionNames } from "./base/optionNames.ts"

export type { SetOptions } from "./base/Collection.ts"
export type { Range } from "../schema/keys/KeyRange.ts"

/**
 * A set in a store. Each method is a transaction, or joins the one that it runs in.
 *
 * An interrupted write may or may not have happened. For a timeout, use `Tx.transactWith({ timeout })`, which reports
 * the outcome. That includes `remove`: a removal that has committed stays. Only `takeFirst` is a take, and is requeued.
 *
 * - Errors: those of all collections. {@link Store} lists them, and explains conflicts and costs.
 */
export interface DSet<in out A, out R = Store> {
  /** Identifies the collection in its store. Handles with the same name share their data. */
  readonly name: string
  /**
   * Returns whether the element is in the set, and has not expired.
   *
   * - Errors: `InvalidInput` if a value does not match the Schema.
   * - Conflicts: writers of the element.
   * - Cost: 1 read.
   */
  readonly has: (value: A) => Effect.Effect<boolean, StoreError, R>
  /** Adds an element. */
  readonly add: {
    /**
     * Adds an element. Returns whether it is new. With a TTL, an existing element gets a new expiry time.
     *
     * - Errors: `InvalidInput` if a value does not match the Schema.
     * - Conflicts: writers of the element. Adding one that is there writes nothing, unless its expiry time changes.
     * - Cost: 1 read. For a new element also 1 write, and 1 addition to the size.
     */
    (this: never, value: A, argument: CallbackArgument & SetOptions): Effect.Effect<boolean, StoreError, R>
    (value: A, options?: SetOptions): Effect.Effect<boolean, StoreError, R>
  }
  /**
   * Adds elements. Returns how many are new.
   *
   * - Errors: `InvalidInput` if a value does not match the Schema.
   * - Conflicts: as `add`, for each element.
   * - Cost: as `add` for each element, with all reads in one round trip.
   */
  readonly addMany: (values: Iterable<A>, options?: SetOptions) => Effect.Effect<number, StoreError, R>
  /**
   * Removes an element. Returns whether it was there.
   *
   * - Errors: `InvalidInput` if a value does not match the Schema.
   * - Conflicts: writers of the element.
   * - Cost: 1 read, 1 write, 1 addition to the size.
   */
  readonly remove: (value: A) => Effect.Effect<boolean, StoreError, R>
  /**
   * Removes elements. Returns how many were there.
   *
   * - Errors: `InvalidInput` if a value does not match the Schema.
   * - Conflicts: writers of the elements.
   * - Cost: as `remove` for each element, with all reads in one round trip.
   */
  readonly removeMany: (values: Iterable<A>) => Effect.Effect<number, StoreError, R>
  /**
   * Returns the elements in order.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys. `Undecodable` if this process can't read an
   *   element.
   * - Conflicts: writers in the range, up to the last element returned.
   * - Cost: 1 range, with all its elements in memory.
   */
  readonly values: (range?: Range<A>) => Effect.Effect<ReadonlyArray<A>, StoreError, R>
  /**
   * Returns the lowest element of the range, or the highest if `reverse` is set. Returns `None` if the range is empty.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys. `Undecodable` if this process can't read an
   *   element.
   * - Conflicts: writers in the range, up to that element.
   * - Cost: 1 range of 1 element.
   */
  readonly first: (range?: Range<A>) => Effect.Effect<Option.Option<A>, StoreError, R>
  /**
   * Removes the element that `first` finds, and returns it. Returns `None` if the range is empty, and does not wait.
   *
   * If you interrupt it, a second commit requeues the element, unless the transaction has other writes than takes, or a
   * `Tx.onCommit`. Until then, other callers find the element missing, and their `remove` of it has no effect.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys. `Undecodable` if this process can't read an
   *   element.
   * - Conflicts: writers in the range, up to that element.
   * - Cost: 1 range of 1 element, 1 write, 1 addition to the size.
   */
  readonly takeFirst: (range?: DefinedRange<A>) => Effect.Effect<Option.Option<A>, StoreError, R>
  /**
   * Returns the number of elements.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: added and removed elements.
   * - Cost: 1 read, and 1 for each expired element that is not deleted yet.
   */
  readonly size: Effect.Effect<number, StoreError, R>
  /**
   * Returns whether the set has no element.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: writers up to the first element.
   * - Cost: 1 range of 1 element.
   */
  readonly isEmpty: Effect.Effect<boolean, StoreError, R>
  /**
   * Removes everything. More than 1,024 elements take several transactions, as in `DMap.clear`.
   *
   * - Errors: `LimitExceeded` inside a transaction, if there are more than `deleteRangeKeys` items.
   * - Conflicts: none if it takes one transaction. If it takes several, each conflicts with the writers of the elements
   *   that it removes.
   * - Cost: 1 read, 3 range deletions. If it takes several transactions, it reads every element.
   */
  readonly clear: Effect.Effect<void, StoreError, R>
  /**
   * Removes the elements within bounds, and returns how many. Outside a transaction it works in steps, each of which is
   * a short transaction.
   *
   * - Errors: `InvalidInput` without a bound, or with one that is `undefined`. `LimitExceeded` inside a transaction, if
   *   the range has more than `deleteRangeKeys` elements.
   * - Conflicts: writers in the range, or in the part that a step removes.
   * - Cost: reads and deletes every element of the range.
   */
  readonly removeRange: (bounds: Bounds<A>) => Effect.Effect<number, StoreError, R>
  /**
   * Deletes up to `limit` (default: 256) expired elements and returns how many. You don't need to call it.
   *
   * - Errors: `InvalidInput` for a negative or fractional `limit`.
   * - Conflicts: writers of the expired elements.
   * - Cost: 2 writes per element.
   */
  readonly evictExpired: (limit?: number) => Effect.Effect<number, StoreError, R>
  /**
   * Streams every change in commit order. The element is the `key`, and there is no value.
   *
   * - Errors: `InvalidInput` for an invalid `from`. Data that this process can't read is emitted as `Unreadable`.
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: follows the store's change feed, and decodes each change that it emits.
   */
  readonly changes: (options?: ChangesOptions) => Stream.Stream<Change<A, void>, StoreError, R>
  /**
   * Streams a `Snapshot` of the elements in a range, then every change after it, as `DMap.follow` does.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys.
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: reads the range for each snapshot, and follows the store's change feed.
   */
  readonly follow: (range?: ReadBounds<A>) => Stream.Stream<Followed<A, void>, StoreError, R>
}

/** Options of `DSet.make`. */
export interface MakeOptions<S extends Schema.Constraint, Id> {
  /** The Schema of the elements. It must be valid as the key of a map. */
  readonly value: S & Check<S>
  /** The service key of the store that holds the data. Default: `Store`. */
  readonly store?: StoreKey<Id> | undefined
  /**
   * Time to live (TTL): how long an element lives after it was added. Default: forever. A change applies to those that
   * are added from then on. The others keep their expiry time, or stay without one.
   */
  readonly timeToLive?: Duration.Input | undefined
  /** Selects the partition of an element in `Partitions`, as for `DMap.make`. The function gets the element. */
  readonly partitionBy?: PartitionBy<S["Type"]> | undefined
}

/**
 * Creates a set called `name`. Nothing is read or written until its first operation.
 *
 * @example
 * ```ts run
 * import { Effect, Schema } from "effect"
 * import { DSet, Store } from "@weft/domain"
 *
 * const subscribers = DSet.make("subscribers", { value: Schema.String })
 *
 * const program = Effect.gen(function* () {
 *   console.log(yield* subscribers.add("ada@example.org")) // => true
 *   console.log(yield* subscribers.add("ada@example.org")) // => false
 *   console.log(yield* subscribers.values()) // => [ 'ada@example.org' ]
 * })
 *
 * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
 * ```
 */
export const make = <S extends Schema.Constraint, Id = Store>(
  name: string,
  options: Hint<"For a key, use DMap.make. For indexes or totals, use DMap.indexed"> & MakeOptions<S, Id>
): DSet<S["Type"], Types.NoInfer<Id>> => {
  checkFeatures("DSet.make", options, setOptionNames)
  const key = new KeyOf<S["Type"]>(options.value, `set ${JSON.stringify(name)}`)
  const placement = new Placement(key, options.partitionBy)
  const { store, timeToLive } = options
  const hooks: Hooks = {
    evict: eviction(() => evict),
    removeExpired: (tx, items) => Items.removeAll(base, tx, items),
    removal: () => Items.removalOf(base, key)
  }
  const base: Collection<void> = new Collection({ name, kind: "DSet", store, timeToLive, key }, hooks)
  const evict = Items.evictionOf(base)
  return withDescription(new Impl<S["Type"]>(base, key, placement), {
    kind: "DSet",
    base,
    store,
    key: options.value,
    placement
  })
}

class Impl<A> extends KeyedCollection<A, void> implements DSet<A, any> {
  #add(tx: TxView, cellKey: Key, timeToLive: Duration.Input | undefined): boolean {
    const stored = tx.get(cellKey)
    const isNew = stored === undefined || this.base.isExpired(tx, stored, cellKey)
    const expiry = this.base.expiry(tx, timeToLive)
    if (isNew || expiry !== expiryOf(stored)) {
      this.base.values.registerSchema(tx)
      this.base.write(tx, cellKey, stored, presenceMarker, expiry)
    }
    return isNew
  }

  readonly add = (value: A, options?: SetOptions) =>
    this.base.checkedOperation("add", (tx) => {
      const cellKey = this.keyToStore(tx, value)
      // Guess that the element is new, which saves a round trip. The commit checks the guess.
      assumeNew(tx, this.base.items, [cellKey])
      return this.#add(tx, cellKey, timeToLiveOf(options))
    })

  readonly addMany = (values: Iterable<A>, options?: SetOptions) => {
    const add = (tx: TxView, given: ReadonlyArray<A>) => {
      const list = given.map((value) => this.keyToStore(tx, value))
      assumeNew(tx, this.base.items, list)
      tx.prefetch(list, [])
      return list.filter((cellKey) => this.#add(tx, cellKey, timeToLiveOf(options)))
    }
    return Effect.map(forPages(this.base, "addMany", values, add, "checkedOperation"), ({ length }) => length)
  }

  readonly remove = (value: A) =>
    this.base.operation("remove", (tx) => Items.removeAt(this.base, tx, this.keyToRemove(tx, value)))

  readonly values = (range?: Range<A>) => {
    const run = (tx: TxView, page: RangePage) => this.range(tx, range, page).map((item) => this.keyOf(tx, item))
    return rangeOperation(this.base, "values", run, "checkedOperation")
  }

  #first(tx: TxView, range: Range<A> | undefined, take: boolean): Option.Option<A> {
    const item = this.firstItem(tx, range)
    if (item === undefined) return Option.none()
    if (take) tx.asTake(() => this.base.remove(tx, item.key, item.value))
    return Option.some(this.keyOf(tx, item))
  }

  readonly first = (range?: Range<A>) => this.base.checkedOperation("first", (tx) => this.#first(tx, range, false))

  readonly takeFirst = (range?: Range<A>) =>
    unlessUndefined(
      "takeFirst",
      range,
      boundFields,
      this.base.operation("takeFirst", (tx) => this.#first(tx, range, true))
    )

  get clear() {
    return Items.clear(this.base)
  }
}
