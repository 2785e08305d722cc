/**
 * The public types of `DMap`, a map in a store. They have their own file so that the implementation can import them.
 */
import type * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import type * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import type * as Stream from "effect/Stream"
import type { KnownFields } from "../../../backend/input/KnownFields.ts"
import type { ReadsEncrypted } from "./indexes/encryptedReads.ts"
import type { IsEncrypted } from "../../schema/keys/encryptedParts.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Version } from "../../../core/commits/Version.ts"
import type { Check } from "../../schema/keys/Key.ts"
import type { Bounds, DefinedRange, Range, ReadBounds } from "../../schema/keys/KeyRange.ts"
import type { Store } from "../../../stm/store/Store.ts"
import type { Change, Difference, Followed, Options as ChangesOptions, Snapshot } from "../base/Changes.ts"
import type { SetOptions } from "../base/Collection.ts"
import type { FieldName, IndexKey } from "./indexes/fieldKeys.ts"
import type { KeyNotFound } from "./KeyNotFound.ts"

/** A value and the version of the commit that wrote it. Pass the version to `compareAndSet`. */
export interface Versioned<out V> {
  readonly value: V
  /** The version of the commit that last wrote the value. */
  readonly version: Version
  /** When the entry expires, in milliseconds since 1970 by the store's clock. Absent if it has no TTL. */
  readonly expiresAtMillis?: number
}

/** Selects one page of a range. Pass the same bounds and `reverse` for all pages. */
export interface PageOptions<K> extends Omit<Range<K>, "offset"> {
  /**
   * The maximum number of entries on the page, at least 1. With `untilCursor`, the page may have up to 4 times as many.
   */
  readonly limit: number
  /** `next` or `previous` of another page. Without it, you get the first page. */
  readonly cursor?: string | undefined
  /**
   * Fixes the end of the page, for a live query that reads the same page repeatedly. Pass the `next` cursor that the
   * page had at first, or its `previous` if you are paging backwards. The page then has all entries up to that cursor,
   * and returns the same cursor again. So no entry gets lost between it and the following page. If the page had no such
   * cursor, pass `"end"`, which stands for the end of the range.
   *
   * A page that grows to more than 4 times its `limit` is cut, and returns an earlier cursor.
   */
  readonly untilCursor?: string | undefined
}

/**
 * A page of a range. A cursor is a URL-safe string. It is valid in every process, does not expire, and contains the key
 * at the edge of its page, unencrypted. It can only narrow the range that you pass with it, so you can take it from an
 * end user.
 */
export interface Page<out A> {
  /** In the order of the range, even if you page backwards. */
  readonly entries: ReadonlyArray<A>
  /** The cursor of the next page, or `undefined` if this is the last one. */
  readonly next: string | undefined
  /** The cursor of the page before, or `undefined` if this is the first one. */
  readonly previous: string | undefined
  /**
   * Set if a page with `untilCursor` has grown to more than twice its `limit`. It is a cursor in the middle of the
   * page. Replace the page with two pages, one that ends here and one that begins here. Otherwise the page is cut when
   * it reaches 4 times its `limit`.
   */
  readonly splitAt?: string | undefined
}

/**
 * Reads a range of entries: of a map in the order of their keys, or of an index in the order of their index keys. `I`
 * is the type of the keys that give the order. Without a range, each method reads all entries.
 *
 * In an index, entries with equal index keys are in the order of their own keys, and an entry with several index keys
 * occurs several times. `after` skips all entries with that index key, so use `page` or `stream` to read in parts.
 *
 * - Errors: those of {@link DMap}, or of {@link MapIndex}. `InvalidInput` for a bound that does not match the keys.
 * - Conflicts: in a map, writers in the range, up to the last key read. In an index, writers that add or remove an
 *   index key there, and writers of the entries returned.
 */
export interface RangeReads<in out I, in out K, in out V, out R = Store> {
  /**
   * Returns the entries in order. Later changes do not affect the result.
   *
   * - Errors: `Undecodable` if this process can't read a value. `InvalidInput` for a bound that does not match the
   *   keys.
   * - Cost: 1 range of `offset` + `limit` cells, with all its entries in memory. In an index, also 1 read per entry
   *   returned.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const sales = DMap.make("sales", { key: Schema.String, value: Schema.Int })
   *
   * const program = Effect.gen(function* () {
   *   yield* sales.setMany(Object.entries({ "2026-01-31": 4, "2026-02-01": 7, "2026-03-01": 2 }))
   *   console.log(yield* sales.entries({ from: "2026-02-01", until: "2026-03-01" })) // => [ [ '2026-02-01', 7 ] ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly entries: (range?: Range<I>) => Effect.Effect<ReadonlyArray<readonly [K, V]>, StoreError, R>
  /**
   * Returns the values of the entries that `entries` would return.
   *
   * - Errors: `Undecodable` if this process can't read a value. `InvalidInput` for a bound that does not match the
   *   keys.
   * - Cost: as `entries`.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const news = DMap.make("news", { key: Schema.Int, value: Schema.String })
   *
   * const program = Effect.gen(function* () {
   *   yield* news.setMany([[1, "We open"], [2, "New teas"], [3, "Summer sale"]])
   *   console.log(yield* news.values({ reverse: true, limit: 2 })) // => [ 'Summer sale', 'New teas' ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly values: (range?: Range<I>) => Effect.Effect<ReadonlyArray<V>, StoreError, R>
  /**
   * Returns the keys of the entries that `entries` would return. These are keys of the map, even in an index. Does not
   * decode the values.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys. `Undecodable` if this process can't read a key.
   * - Conflicts: in a map, as `entries`. In an index, writers that add or remove an index key in the range, up to the
   *   last key read. Also those that change the map's first expiry time.
   * - Cost: 1 range of `offset` + `limit` cells. An index reads their entries only while an expired one awaits its
   *   removal, or if a process without the index has changed them.
   */
  readonly keys: (range?: Range<I>) => Effect.Effect<ReadonlyArray<K>, StoreError, R>
  /**
   * Returns the first entry that `entries` would return, or `None`. With `reverse`, that is the highest one.
   *
   * - Errors: `Undecodable` if this process can't read a value. `InvalidInput` for a bound that does not match the
   *   keys.
   * - Cost: 1 range of `offset` + 1 cells. In an index, also 1 read.
   *
   * @example
   * ```ts run
   * import { Effect, Option, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const scores = DMap.indexed("scores", {
   *   key: Schema.String,
   *   value: Schema.Int,
   *   indexes: { points: { key: Schema.Int, of: (points) => [points] } }
   * })
   *
   * const program = Effect.gen(function* () {
   *   yield* scores.setMany(Object.entries({ ada: 40, bob: 70, eve: 55 }))
   *   console.log(Option.getOrNull(yield* scores.by.points.first({ reverse: true }))) // => [ 'bob', 70 ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly first: (range?: Range<I>) => Effect.Effect<Option.Option<readonly [K, V]>, StoreError, R>
  /**
   * Returns how many entries `entries` would return. Pass a `limit` to cap the count, as for "99+".
   *
   * - Errors: `LimitExceeded` if others replace more than `maxSnapshotBytes` of the map while it counts, as for every
   *   `readOnly` transaction. Inside a transaction without `readOnly`, it continues if the counted cells are unchanged.
   *   `InvalidInput` for a bound that does not match the keys.
   * - Conflicts: as `keys`.
   * - Cost: as `keys`, so it grows with the count. `size` and totals count at a fixed cost. It needs memory for a few
   *   pages. Only inside a transaction without `readOnly`, each cell stays in the read set: about 170 bytes in an
   *   index, and the entry in a map. Without a range, a map is counted as by `size` and reads no entry, unless one has
   *   expired and is not deleted yet.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const posts = DMap.indexed("posts", {
   *   key: Schema.Int,
   *   value: Schema.Struct({ tags: Schema.Array(Schema.String) }),
   *   indexes: { tag: { fields: ["tags"] } }
   * })
   *
   * const program = Effect.gen(function* () {
   *   yield* posts.setMany([[1, { tags: ["tea"] }], [2, { tags: ["rum"] }], [3, { tags: ["rum", "tea"] }]])
   *   console.log(yield* posts.by.tag.count({ equals: "tea" })) // => 2
   *   console.log(yield* posts.by.tag.keys({ equals: "tea", offset: 1 })) // => [ 3 ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly count: (range?: Range<I>) => Effect.Effect<number, StoreError, R>
  /**
   * Returns one page of `entries`. A page may end among equal index keys. Others may write while you go from page to
   * page. If an entry has a key during all that time, you get it exactly once for that key.
   *
   * - Errors: `InvalidInput` for a cursor of another map or index, or from before a change that rebuilt the index.
   *   `Undecodable` if this process can't read a value.
   * - Conflicts: as `entries`, for the page and the next entry.
   * - Cost: reads `limit` + 1 entries, or the entries up to `untilCursor`.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const orders = DMap.make("orders", { key: Schema.Int, value: Schema.String })
   *
   * const program = Effect.gen(function* () {
   *   yield* orders.setMany([[1, "tea"], [2, "rum"], [3, "jam"]])
   *   const first = yield* orders.page({ limit: 2 })
   *   console.log(first.entries) // => [ [ 1, 'tea' ], [ 2, 'rum' ] ]
   *   // A cursor is a string, so a client can send it back with its next request.
   *   const second = yield* orders.page({ limit: 2, cursor: first.next })
   *   console.log(second.entries, second.next) // => [ [ 3, 'jam' ] ] undefined
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly page: (options: PageOptions<I>) => Effect.Effect<Page<readonly [K, V]>, StoreError, R>
  /**
   * Streams what `entries` would return when the stream starts, whatever others write meanwhile. For ranges that are
   * too large for `entries`. Needs memory for about 1,000 entries. An entry that expires after the stream has started
   * is still in it.
   *
   * Inside a transaction, it has the transaction's earlier writes, and none of those made while it runs. The
   * transaction keeps the entries in its read set. As any read of the transaction, a later page may show what others
   * have written or what has expired since the start, provided that all earlier reads are unchanged.
   *
   * - Errors: `LimitExceeded` if others replace more than `maxSnapshotBytes` meanwhile. For a map, only the entries
   *   that the stream has not reached yet count. `Undecodable` if this process can't read a value.
   * - Conflicts: none outside a transaction. Inside, as `entries`, for the pages that it has read.
   * - Cost: as `entries`, for each page. Outside a transaction, it also reads the changes that commit meanwhile.
   */
  readonly stream: (range?: Range<I>) => Stream.Stream<readonly [K, V], StoreError, R>
}

/**
 * A map in a store. Each method is a transaction, or joins the one that it runs in.
 *
 * An interrupted write may or may not have happened. For a timeout, use `Tx.transactWith({ timeout })`, which reports
 * the outcome. That includes `remove`: a removal that has committed stays. Only `takeFirst` is a take, and is requeued.
 *
 * With indexes, a write also reads the entry, and writes one cell for each index key that is added or removed. Each
 * total adds 1 read, 1 write, and up to 2 additions for each key. A key that loses an entry costs 1 more write.
 *
 * - Errors: those of all collections. {@link Store} lists them, and explains conflicts and costs. A read of a value
 *   that this process can't decode fails with `Undecodable`, unless the operation says otherwise. A write fails with
 *   `NotUnique` if another entry has its key in a unique index.
 */
export interface DMap<in out K, in out V, out R = Store> extends RangeReads<K, K, V, R> {
  /** Identifies the collection in its store. Handles with the same name share their data. */
  readonly name: string
  /**
   * Returns the value, or `None` if it is absent or expired.
   *
   * - Errors: `Undecodable` if this process can't read a value.
   * - Conflicts: writers of the key.
   * - Cost: 1 read.
   *
   * @example
   * ```ts run
   * import { Effect, Option, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
   *
   * const program = Effect.gen(function* () {
   *   yield* stock.set("tea", 3)
   *   console.log(Option.getOrElse(yield* stock.get("tea"), () => 0)) // => 3
   *   console.log(Option.getOrElse(yield* stock.get("rum"), () => 0)) // => 0
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly get: (key: K) => Effect.Effect<Option.Option<V>, StoreError, R>
  /**
   * Like `get` for each of the keys, in their order, at one version and in one round trip.
   *
   * - Errors: `Undecodable` if this process can't read a value.
   * - Conflicts: writers of the keys.
   * - Cost: 1 read per key.
   */
  readonly getMany: (keys: Iterable<K>) => Effect.Effect<ReadonlyArray<Option.Option<V>>, StoreError, R>
  /**
   * Whether the key is there. Does not decode the value.
   *
   * - Errors: `InvalidInput` if a key does not match its Schema.
   * - Conflicts: writers of the key.
   * - Cost: 1 read.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store, Tx } from "@weft/domain"
   *
   * const users = DMap.make("users", { key: Schema.String, value: Schema.String })
   *
   * const signUp = Tx.fn("signUp")(function* (email: string, name: string) {
   *   if (yield* users.has(email)) return "taken"
   *   yield* users.set(email, name)
   *   return "welcome"
   * })
   *
   * const program = Effect.gen(function* () {
   *   console.log(yield* signUp("ada@example.org", "Ada")) // => welcome
   *   console.log(yield* signUp("ada@example.org", "Eve")) // => taken
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly has: (key: K) => Effect.Effect<boolean, StoreError, R>
  /**
   * Returns the value and the version of its commit, which `compareAndSet` expects. An entry with a TTL also has
   * `expiresAtMillis`.
   *
   * - Errors: `Undecodable` if this process can't read the value. `InvalidInput` if the same transaction has written
   *   the value, which has no version yet.
   * - Conflicts: writers of the key.
   * - Cost: 1 read.
   */
  readonly getVersioned: (key: K) => Effect.Effect<Option.Option<Versioned<V>>, StoreError, R>
  /**
   * Sets a value. If a newer release has written to the map, this reads the old value, and keeps the fields that only
   * that release knows.
   *
   * - Errors: `InvalidInput` if the value does not match its Schema. `NotUnique` if it violates a unique index.
   *   `Undecodable` if it can't keep an unknown field.
   * - Conflicts: none, the later commit wins. With an index, a TTL or a newer release, writers of the key.
   * - Cost: 1 write, and no round trip before the commit. With an index or a TTL, also 1 read. Outside a transaction,
   *   that needs no round trip while most keys are new.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const logins = DMap.make("logins", { key: Schema.String, value: Schema.String })
   *
   * const program = Effect.gen(function* () {
   *   yield* logins.set("ada", "laptop")
   *   yield* logins.set("ada", "phone", { timeToLive: "30 days" })
   *   console.log(yield* logins.entries()) // => [ [ 'ada', 'phone' ] ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly set: (key: K, value: V, options?: SetOptions) => Effect.Effect<void, StoreError, R>
  /**
   * Replaces the value, and returns the previous one, or `None` if there was none. Unlike `set`, it discards the fields
   * that only a newer release knows.
   *
   * - Errors: `Undecodable` if this process can't read the previous value. Use `set` to replace such a value.
   *   `InvalidInput` if the key or the new value does not match its Schema. `NotUnique` if it violates a unique index.
   * - Conflicts: writers of the key.
   * - Cost: 1 read, 1 write. A new key also adds to the size.
   */
  readonly getAndSet: (key: K, value: V, options?: SetOptions) => Effect.Effect<Option.Option<V>, StoreError, R>
  /**
   * Sets all entries or none, like `set`. If a key occurs twice, its last entry counts. A unique index is checked for
   * the result, so entries can swap their unique keys.
   *
   * - Errors: `InvalidInput` if a key or value does not match its Schema. `NotUnique` if it violates a unique index.
   * - Conflicts: as `set`, for each key.
   * - Cost: 1 write per key. With an index or a TTL, also 1 read per key.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
   *
   * const program = Effect.gen(function* () {
   *   yield* stock.setMany(Object.entries({ tea: 3, coffee: 5 }))
   *   console.log(yield* stock.entries()) // => [ [ 'coffee', 5 ], [ 'tea', 3 ] ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly setMany: (entries: Iterable<readonly [K, V]>, options?: SetOptions) => Effect.Effect<void, StoreError, R>
  /**
   * Returns the value of a key. If there is none, sets the given one and returns it.
   *
   * - Errors: `Undecodable` if this process can't read the stored value. `InvalidInput` if the key or the new value
   *   does not match its Schema. `NotUnique` if it violates a unique index.
   * - Conflicts: writers of the key.
   * - Cost: 1 read, at most 1 write.
   */
  readonly getOrSet: <Next extends V = V>(
    key: K,
    value: (() => Next | V) & KnownFields<Next, V>,
    options?: SetOptions
  ) => Effect.Effect<V, StoreError, R>
  /**
   * Sets the value only if its version is `expected` (`"empty"`: absent or expired). Returns whether it did. An
   * earlier write of the same transaction changes the version, too. Keeps the expiry time as `modify` does.
   *
   * - Errors: `InvalidInput` if a key or value does not match its Schema. `NotUnique` if it violates a unique index.
   *   `Undecodable` if this process can't read the stored value, or keep its unknown fields.
   * - Conflicts: writers of the key.
   * - Cost: 1 read, at most 1 write.
   */
  readonly compareAndSet: (
    key: K,
    expected: Version | "empty",
    value: V,
    options?: SetOptions
  ) => Effect.Effect<boolean, StoreError, R>
  /**
   * Removes a key and returns its value, or `None` if there was none. If this process can't read the value, it fails
   * with `Undecodable` and removes nothing. `removeMany` removes such a value. If you want `removeMany` to remove only
   * what you can read, call `get` first in the same transaction.
   *
   * Unlike `remove` in Effect, it returns an `Option` instead of a boolean. An `Option` is always truthy, so test it
   * with `Option.isSome`.
   *
   * - Errors: `Undecodable` if this process can't read a value.
   * - Conflicts: writers of the key.
   * - Cost: 1 read, 1 write, 1 addition to the size.
   *
   * @example
   * ```ts run
   * import { Effect, Option, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const coupons = DMap.make("coupons", { key: Schema.String, value: Schema.Int })
   *
   * // Only one caller gets the discount, even if many redeem the code concurrently.
   * const redeem = (code: string) => Effect.map(coupons.remove(code), Option.getOrElse(() => 0))
   *
   * const program = Effect.gen(function* () {
   *   yield* coupons.set("SPRING", 15)
   *   console.log(yield* redeem("SPRING")) // => 15
   *   console.log(yield* redeem("SPRING")) // => 0
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly remove: (key: K) => Effect.Effect<Option.Option<V>, StoreError, R>
  /**
   * Removes keys, including those whose values this process cannot read. Returns how many there were.
   *
   * - Errors: `InvalidInput` if a key does not match its Schema.
   * - Conflicts: writers of the keys.
   * - Cost: as `remove` for each key, with all reads in one round trip.
   */
  readonly removeMany: (keys: Iterable<K>) => Effect.Effect<number, StoreError, R>
  /**
   * Replaces a value with the result of `f`, and fails if there is none. Keeps its expiry time unless `options` has a
   * TTL.
   *
   * - Errors: `KeyNotFound` if the key is absent or has expired. Unless you catch it, the whole transaction writes
   *   nothing. `Undecodable` if this process can't read the stored value, or keep its unknown fields. `InvalidInput` if
   *   the key or the new value does not match its Schema. `NotUnique` if it violates a unique index.
   * - Conflicts: writers of the key.
   * - Cost: 1 read, 1 write.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
   *
   * const program = Effect.gen(function* () {
   *   yield* stock.set("tea", 3)
   *   yield* stock.update("tea", (count) => count + 10)
   *   const error = yield* Effect.flip(stock.update("rum", (count) => count + 10))
   *   console.log(error._tag, yield* stock.entries()) // => KeyNotFound [ [ 'tea', 13 ] ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly update: <Next extends V = V>(
    key: K,
    f: ((value: V) => Next | V) & KnownFields<Next, V>,
    options?: SetOptions
  ) => Effect.Effect<void, KeyNotFound | StoreError, R>
  /**
   * Replaces an existing value with the result of `f` and returns the previous one. Keeps its expiry time unless
   * `options` has a TTL. Returns `None` and writes nothing if the key is absent. If it must be there, use `update`.
   *
   * - Errors: `Undecodable` if this process can't read the stored value, or keep its unknown fields. `InvalidInput` if
   *   the key or the new value does not match its Schema. `NotUnique` if it violates a unique index.
   * - Conflicts: writers of the key.
   * - Cost: 1 read, 1 write.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
   *
   * const program = Effect.gen(function* () {
   *   yield* stock.set("tea", 3)
   *   yield* stock.modify("tea", (count) => count + 10)
   *   yield* stock.modify("rum", (count) => count + 10) // has no entry, so nothing happens
   *   console.log(yield* stock.entries()) // => [ [ 'tea', 13 ] ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly modify: <Next extends V = V>(
    key: K,
    f: ((value: V) => Next | V) & KnownFields<Next, V>,
    options?: SetOptions
  ) => Effect.Effect<Option.Option<V>, StoreError, R>
  /**
   * Calls `f` with the current value, then sets the result (`Some`) or removes the key (`None`). Keeps the expiry time
   * as `modify` does.
   *
   * - Errors: `Undecodable` if this process can't read the stored value, or keep its unknown fields. `InvalidInput` if
   *   the key or the new value does not match its Schema. `NotUnique` if it violates a unique index.
   * - Conflicts: writers of the key.
   * - Cost: 1 read, 1 write.
   */
  readonly modifyAt: <Next extends Option.Option<V> = Option.Option<V>>(
    key: K,
    f: ((value: Option.Option<V>) => Next) & KnownFields<Next, Option.Option<V>>,
    options?: SetOptions
  ) => Effect.Effect<void, StoreError, R>
  /**
   * Returns the entries like `entries`, but if this process cannot read a value, only that value is a failure.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys. `Undecodable` if this process can't read a key.
   * - Conflicts: writers in the range, up to the last key returned.
   * - Cost: 1 range, with all its entries in memory.
   */
  readonly results: (
    range?: Range<K>
  ) => Effect.Effect<ReadonlyArray<readonly [K, Result.Result<V, StoreError>]>, StoreError, R>
  /**
   * Removes the entry that `first` finds, and returns it. Returns `None` if the range is empty, and does not wait.
   *
   * If you interrupt it, a second commit requeues the entry, unless the transaction has other writes than takes, or a
   * `Tx.onCommit`. Until then, other callers find the entry missing, and their `remove` of it has no effect. If they use
   * its key or one of its unique keys, their entry stays instead.
   *
   * - Errors: `Undecodable` if this process can't read a value. `InvalidInput` for a bound that does not match the
   *   keys.
   * - Conflicts: writers in the range, up to the last key returned.
   * - Cost: 1 range of 1 entry, 1 write, 1 addition to the size.
   */
  readonly takeFirst: (range?: DefinedRange<K>) => Effect.Effect<Option.Option<readonly [K, V]>, StoreError, R>
  /**
   * Returns the number of keys.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: added and removed keys, but not updates.
   * - Cost: 1 read, and 1 for each expired entry that is not deleted yet.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
   *
   * const program = Effect.gen(function* () {
   *   yield* stock.setMany(Object.entries({ tea: 3, coffee: 5 }))
   *   console.log(yield* stock.size) // => 2
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly size: Effect.Effect<number, StoreError, R>
  /**
   * Returns whether the map has no entry.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: writers up to the first key.
   * - Cost: 1 range of 1 entry.
   */
  readonly isEmpty: Effect.Effect<boolean, StoreError, R>
  /**
   * Removes everything. Inside a transaction this is one step. It fails with `LimitExceeded` if there are more keys
   * than `deleteRangeKeys`.
   *
   * Outside a transaction, a map of more than 1,024 items is cleared in many short transactions, in key order. Others
   * may see it partly cleared. Entries that they add behind the current position remain. A server's client takes steps
   * only if one transaction would exceed a limit.
   *
   * - Conflicts: none if it takes one transaction. If it takes several, each conflicts with the writers of the keys
   *   that it removes.
   * - Cost: 1 read, 3 range deletions, and more for indexes. If it takes several transactions, it reads every entry.
   */
  readonly clear: Effect.Effect<void, StoreError, R>
  /**
   * Removes the entries within bounds, such as `{ prefix: "user:7:" }`, and returns how many. It decodes a value only
   * to find its index cells.
   *
   * Inside a transaction this is one step. Outside, and over RPC, it removes up to 1,024 entries at a time, in key
   * order. Others may see the range partly removed. Entries that they add meanwhile may remain, and so does the rest if
   * you interrupt the call.
   *
   * - Errors: `InvalidInput` without a bound, or with one that is `undefined`. `LimitExceeded` inside a transaction, if
   *   the range has more than `deleteRangeKeys` entries.
   * - Conflicts: writers in the range, or in the part that a step removes.
   * - Cost: reads and deletes every entry of the range.
   */
  readonly removeRange: (bounds: Bounds<K>) => Effect.Effect<number, StoreError, R>
  /**
   * Deletes up to `limit` (default: 256) expired items and returns how many. You don't need to call it: the store
   * deletes them soon after their expiry time.
   *
   * - Errors: `InvalidInput` for a negative or fractional `limit`.
   * - Conflicts: writers of the expired entries.
   * - Cost: 2 writes per entry.
   */
  readonly evictExpired: (limit?: number) => Effect.Effect<number, StoreError, R>
  /**
   * Streams every change in commit order, from now on or after a version.
   *
   * - Errors: `InvalidInput` for an invalid `from`. Data that this process can't read is emitted as `Unreadable`.
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: follows the store's change feed, and decodes each change that it emits.
   */
  readonly changes: (options?: ChangesOptions) => Stream.Stream<Change<K, V>, StoreError, R>
  /**
   * Streams a `Snapshot` of the entries in a range, by default all, then every change in it. After a gap in the
   * changes, it starts again with another snapshot. So you can keep a copy with two cases: replace everything, and
   * apply one change. An entry is `Evicted` at its expiry time, even if no process removes it. If a value that this
   * process can't read is replaced by one that it can, the entry is `Added`. While the store is being restored, the
   * stream waits.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys.
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: reads the range for each snapshot, and follows the store's change feed.
   *
   * @example
   * ```ts run
   * import { Effect, Schema, Stream } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
   *
   * const program = Effect.gen(function* () {
   *   yield* stock.set("tea", 3)
   *   const next = yield* Stream.toPull(stock.follow())
   *   console.log((yield* next).map(({ _tag }) => _tag)) // => [ 'Snapshot' ]
   *   yield* stock.set("tea", 2)
   *   console.log((yield* next).map(({ _tag }) => _tag)) // => [ 'Updated' ]
   * })
   *
   * await program.pipe(Effect.scoped, Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly follow: (range?: ReadBounds<K>) => Stream.Stream<Followed<K, V>, StoreError, R>
}

type Fields<V> = readonly [FieldName<V>, ...ReadonlyArray<FieldName<V>>]

/** Declares an index, either by `fields`, or by `key` and `of`. `D` is what you give as `fields` or `key`. */
export interface IndexOptions<D, K, V> {
  /**
   * The fields to index. One field gives keys of its type, and several give tuples. A dot leads into a struct, as in
   * `"address.city"`. One of the fields may be an array, which gives a key for each element. If you change the fields,
   * the index is rebuilt.
   *
   * A field has no value if it is absent, `undefined`, `null`, `None` or an empty array. An entry without a value in
   * the first field is left out. In a later field it has the key part `null`, which sorts first. With
   * `["project", "dueAt"]`:
   * - `{ prefix: [p] }` selects all tasks of a project, and `{ equals: [p, null] }` those without a date.
   * - `{ prefix: [p], until: [p, now] }` leaves out those without a date. Add `from: [p, null]` to include them.
   * - Bounds compare as rows do in SQL. So `{ until: [p, now] }` also selects all tasks of the projects before `p`.
   */
  readonly fields?: D extends Fields<V> ? D : NoInfer<Fields<V>>
  /**
   * Schema of the keys that `of` returns. If you change it, the index is rebuilt. As in the keys of a map, `null` is an
   * ordinary value here: it is below every bound, and `unique` applies to it.
   */
  readonly key?: D & NoInfer<D extends Schema.Constraint ? Check<D> : Check<Schema.Constraint>>
  /**
   * Returns the index keys of an entry: usually one, several for a list of tags, none to leave it out. The result must
   * depend on nothing but the entry. If it throws or returns an invalid key, such as `NaN`, the entry can't be set. If
   * such an entry is stored already, the reads of this index fail with `Undecodable`, except `results`, until you
   * change or remove the entry. If the index is unique, so do the writes of new keys. `Migrations.check` lists such
   * entries.
   */
  readonly of?: (value: V, key: K) => ReadonlyArray<NoInfer<IndexKey<D, V>>>
  /**
   * A whole number, 1 by default. Raise it when `of` returns different keys for a stored entry than before, even if the
   * cause is a corrected migration, or a new optional field that `of` now uses. Then the index is rebuilt.
   *
   * If you forget to raise it, reads fail with `SchemaMismatch`, but perhaps not immediately. A process notices that
   * the source text of `of` or of a migration is new. It then compares the index with 500 entries immediately, and with
   * the rest in the background. Until it finds the difference, reads may miss entries, and a write that takes a
   * unique key waits. The text does not show a change in the functions that `of` calls, nor in the transformations of the
   * values' Schema. `Migrations.check` finds these, too.
   */
  readonly version?: number | undefined
  /**
   * Whether two entries can't share an index key. Then setting the second one fails with `NotUnique`. As in SQL, any
   * number of entries may share a key in which one of the `fields` has no value.
   *
   * Duplicates are still possible among entries that were there before the index, that were imported, or that a process
   * without the index has set. Such a process logs a warning, and so does the one that finds the duplicates. `get` then
   * fails with `NotUnique`. Other reads return them all, so you can change or remove them. `weft set` refuses to write
   * to a map with a unique index.
   *
   * A partition can't see the entries of the others, so `Partitions` refuse a map with `true`. `"perPartition"` says
   * that the index need only be unique within each. In a single store, both mean the same.
   */
  readonly unique?: boolean | "perPartition" | undefined
}

/**
 * Finds the entries of a map by something that their values contain. It reads ranges as a map does
 * ({@link RangeReads}).
 *
 * A read never misses an entry. It fails with `Undecodable` if this process cannot index an entry that may belong to
 * the result, and with `SchemaMismatch` if it finds that `of` has changed without a new `version`. If the index is not
 * built yet, the read waits for the build. For a user who may only read, it fails with `Denied` if no process builds.
 *
 * A read first indexes the entries that processes without this index have changed.
 *
 * - Errors: those of `DMap`, and the ones above.
 */
export interface MapIndex<in out I, in out K, in out V, out R = Store> extends RangeReads<I, K, V, R> {
  /**
   * Returns the entries with this index key.
   *
   * - Errors: `Undecodable` if this process can't read a value.
   * - Conflicts: writers that add or remove this index key, and writers of the entries returned.
   * - Cost: 1 range, and 1 read per entry.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const orders = DMap.indexed("orders", {
   *   key: Schema.Int,
   *   value: Schema.Struct({ customer: Schema.String }),
   *   indexes: { customer: { fields: ["customer"] } }
   * })
   *
   * const program = Effect.gen(function* () {
   *   yield* orders.setMany([[1, { customer: "ada" }], [2, { customer: "bob" }], [3, { customer: "ada" }]])
   *   console.log((yield* orders.by.customer.get("ada")).map(([id]) => id)) // => [ 1, 3 ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly get: (key: I) => Effect.Effect<ReadonlyArray<readonly [K, V]>, StoreError, R>
  /**
   * Removes the entries with an index key within bounds, such as `{ equals: "ada" }`, and returns how many.
   *
   * Inside a transaction it removes all or none, and the limits of a commit apply. Outside, and over RPC, it removes up
   * to 1,024 entries at a time. Others may see the range partly removed, and the rest remains if you interrupt the
   * call.
   *
   * - Errors: `InvalidInput` without a bound, or with one that is `undefined`.
   * - Conflicts: as `keys`, and writers of the entries, in the range or in the part that a step removes.
   * - Cost: `keys`, and `removeMany` of the map. That decodes each entry, to find its other index cells.
   */
  readonly removeRange: (bounds: Bounds<I>) => Effect.Effect<number, StoreError, R>
  /**
   * Returns the entries like `entries`, but if this process cannot read a value, only that value is a failure. Those
   * whose index keys are unknown for this reason come last, whatever the bounds and the limit.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys. `Undecodable` if this process can't index an
   *   entry. `SchemaMismatch` if `of` has changed without a new `version`.
   * - Conflicts: writers that add or remove an index key in the range, and writers of the entries returned.
   * - Cost: 1 range, and 1 read per entry.
   */
  readonly results: (
    range?: Range<I>
  ) => Effect.Effect<ReadonlyArray<readonly [K, Result.Result<V, StoreError>]>, StoreError, R>
  /**
   * Streams a `Snapshot` of the entries with an index key in a range, each once, then how they change. An entry that
   * enters the range is `Added`. One that leaves it or expires is `Deleted`. A slow consumer gets one difference for
   * several commits.
   *
   * - Errors: `InvalidInput` for a bound that does not match the keys. `Undecodable` if this process can't index an
   *   entry. `SchemaMismatch` if `of` has changed without a new `version`.
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: it is a live query, so each change within the range costs a read of the whole range.
   */
  readonly follow: (range?: Range<I>) => Stream.Stream<Snapshot<K, V> | Difference<K, V>, StoreError, R>
}

/** An index in which each key has at most one entry. */
export interface UniqueIndex<in out I, in out K, in out V, out R = Store> extends Omit<MapIndex<I, K, V, R>, "get"> {
  /**
   * Returns the entry with this index key, or `None`.
   *
   * - Errors: `NotUnique` if several entries have the key (see `unique`), and `InvalidInput` if one of its `fields` is
   *   `null`. In both cases, `entries({ equals: key })` returns all entries with the key. `Undecodable` if this process
   *   can't read the value.
   * - Conflicts: writers that add or remove this index key, and writers of the entry.
   * - Cost: 1 index cell, and 1 read.
   */
  readonly get: (key: I) => Effect.Effect<Option.Option<readonly [K, V]>, StoreError, R>
}

/** The handle of an index whose option `unique` has the type `U`. */
export type IndexOf<U, I, K, V, R> = U extends true | "perPartition" ? UniqueIndex<I, K, V, R> : MapIndex<I, K, V, R>

/**
 * Declares a total, which is an aggregate: how many entries have each key, and the sum of their amounts. Its keys are
 * declared as those of an index. For one total of the whole map, use `key: Schema.Null` and `of: () => [null]`.
 */
export interface TotalOptions<D, K, V> extends Pick<IndexOptions<D, K, V>, "fields" | "key" | "of"> {
  /**
   * Returns the amount that an entry adds to the sum of each of its keys. It must depend on nothing but the entry. A
   * write fails with `InvalidInput` if the amount or a sum would not be a safe integer. Without it, all sums are 0.
   */
  readonly sum?: ((value: V, key: K) => number) | undefined
  /**
   * A whole number, 1 by default. Raise it when `of` or `sum` returns something else for a stored entry, as for an
   * index.
   */
  readonly version?: number | undefined
}

/** An index or a total with its `key` and `of`. If it has `fields`, both are derived from these. */
export interface Keyed<K, V>
  extends Pick<IndexOptions<any, K, V>, "unique">, Pick<TotalOptions<any, K, V>, "sum" | "version"> {
  readonly fields?: ReadonlyArray<string> | undefined
  /** The positions of those `fields` that give `null` for an entry without a value. */
  readonly nullableFields?: ReadonlyArray<number> | undefined
  /** Whether a value's Schema encrypts one of the `fields`. */
  readonly isEncrypted?: IsEncrypted | undefined
  readonly sumsEncrypted?: ReadsEncrypted | undefined
  readonly returnsEncrypted?: ReadsEncrypted | undefined
  readonly key: Schema.Constraint
  readonly of: (value: V, key: K) => ReadonlyArray<unknown>
}

/** The number of the entries with one key, and the sum of their amounts. */
export interface Total {
  /** The number of entries with the key. */
  readonly count: number
  /** The sum of their amounts, or 0 if the total declares no `sum`. */
  readonly sum: number
}

/**
 * Counts and sums of a map by key. They change in the same transaction as the entries, and writers don't conflict on
 * them.
 *
 * A read is exact, or it fails. As with an index, it builds a new total first, and counts the entries that processes
 * without this total have changed. It fails with `Undecodable` while the map has an entry that this process can't
 * count, such as one with a TTL. It fails with `InvalidInput` if the stored entries overflow a sum.
 *
 * - Errors: those of `MapIndex`, and the ones above.
 */
export interface MapTotal<in out I, out R = Store> {
  /**
   * Returns the count and the sum of a key. Both are 0 if no entry has the key.
   *
   * - Errors: `Undecodable` if this process can't count an entry. `InvalidInput` if the stored entries overflow a sum.
   * - Conflicts: writers that change this count or this sum.
   * - Cost: 3 reads and 1 empty range in one round trip, however many entries there are.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DMap, Store } from "@weft/domain"
   *
   * const orders = DMap.indexed("orders", {
   *   key: Schema.Int,
   *   value: Schema.Struct({ customer: Schema.String, cents: Schema.Int }),
   *   totals: { sales: { fields: ["customer"], sum: (order) => order.cents } }
   * })
   *
   * const program = Effect.gen(function* () {
   *   yield* orders.setMany([[1, { customer: "ada", cents: 250 }], [2, { customer: "ada", cents: 100 }]])
   *   console.log(yield* orders.totals.sales.get("ada")) // => { count: 2, sum: 350 }
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly get: (key: I) => Effect.Effect<Total, StoreError, R>
  /**
   * Like `get` for each of the keys, in their order, at one version and in one round trip.
   *
   * - Errors: `Undecodable` if this process can't count an entry. `InvalidInput` if the stored entries overflow a sum.
   * - Conflicts: writers that change these counts or sums.
   * - Cost: 2 reads per key.
   */
  readonly getMany: (keys: Iterable<I>) => Effect.Effect<ReadonlyArray<Total>, StoreError, R>
  /**
   * Returns the keys that have entries, in their order, each with its count and its sum.
   *
   * - Errors: `Undecodable` if this process can't count an entry. `InvalidInput` if the stored entries overflow a sum.
   *   `InvalidInput` for a bound that does not match the keys.
   * - Conflicts: writers that change a count in the range, or a sum that it returns.
   * - Cost: 1 range, and 1 read per key. The range also has keys whose entries have gone in the last minutes.
   */
  readonly entries: (range?: Range<I>) => Effect.Effect<ReadonlyArray<readonly [I, Total]>, StoreError, R>
}

/**
 * An index or a total as the store has it. After a change, there are several with one name until you drop the unused
 * ones.
 */
export interface StoredIndex {
  /** Distinguishes indexes with the same name. */
  readonly id: number
  /** Its name in the map's `indexes` or `totals`. */
  readonly name: string
  /** The `version` that it was declared with. */
  readonly version: number
  /** Whether it was declared `unique`. */
  readonly isUnique: boolean
  /** Whether it is a total rather than an index. */
  readonly isTotal: boolean
  /** `dropping`: a drop has started, and has not finished. */
  readonly state: "building" | "ready" | "dropping"
  /** While it is `building`: how many entries of the map are done. */
  readonly indexed?: number
  /** Whether the given map uses this index. Other processes may use the other indexes of the same name. */
  readonly isUsed: boolean
}
