/** The base class of `DMap` and `DSet`, with the methods that both have. Their items are ordered by key. */
import * as Effect from "effect/Effect"
import { ifBounded } from "../../../backend/selections.ts"
import type { Key } from "../../../core/keys/Key.ts"
import type { KeyOf } from "../../schema/keys/Key.ts"
import { type Bounds, type Range, rangeOf, type ReadBounds } from "../../schema/keys/KeyRange.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import * as Changes from "./Changes.ts"
import type { Collection } from "./Collection.ts"
import { follow } from "./follow.ts"
import { firstRow, forPages, type RangeSlice } from "./inPages.ts"
import * as Items from "./Items.ts"
import type { Placement } from "./Placement.ts"
import { schemaContextOf } from "../../../stm/engine/Engine.ts"
import type { SchemaContext } from "../../schema/synchronous.ts"

export class KeyedCollection<K, V> {
  readonly name: string
  protected readonly base: Collection<V>
  protected readonly key: KeyOf<K>
  private readonly placement: Placement<K>

  constructor(base: Collection<V>, key: KeyOf<K>, placement: Placement<K>) {
    this.name = base.name
    this.base = base
    this.key = key
    this.placement = placement
  }

  /**
   * Encodes a key of the collection as a key of the store. Operations use `cellKey` or `keyToRemove` instead, which
   * also check the partition.
   */
  protected encode(key: K, context: SchemaContext): Key {
    return this.key.encode(this.base.items, key, context)
  }

  /** Returns the key of the store for a read or a write. Throws `StoreError` for a key of another partition. */
  protected cellKey(tx: TxView, key: K): Key {
    const cellKey = this.encode(key, schemaContextOf(tx))
    this.placement.check(tx, key, cellKey)
    return cellKey
  }

  /** Lets Weft's own code find the cell of an item, from a public handle of a map or a set. */
  static cellKeyIn<K>(handle: { readonly has: (key: K) => unknown }, tx: TxView, key: K): Key {
    // The cast is right, because the type of a handle only hides its class.
    return (handle as KeyedCollection<K, unknown>).cellKey(tx, key)
  }

  /** Like `cellKeyIn`, for the cells of a range. */
  static cellsIn<K>(handle: { readonly has: (key: K) => unknown }, tx: TxView, range: Range<K>) {
    const { base, key } = handle as KeyedCollection<K, unknown>
    return rangeOf(base.items, key, range, schemaContextOf(tx))
  }

  /** Like `cellKey`, for an operation that may add the key. */
  protected keyToStore(tx: TxView, key: K): Key {
    const cellKey = this.cellKey(tx, key)
    this.key.refuseEncrypted(key, schemaContextOf(tx))
    return cellKey
  }

  /** Like `cellKey`, but also accepts a key of another partition if its item is here. */
  protected keyToRemove(tx: TxView, key: K): Key {
    const cellKey = this.encode(key, schemaContextOf(tx))
    this.placement.checkRemoval(tx, key, cellKey)
    return cellKey
  }

  /** Decodes the key of an item. */
  protected keyOf(tx: TxView, item: Item): K {
    return this.key.decode(item.key, this.base.items.length, schemaContextOf(tx))
  }

  /** Returns one slice of the items of a range. */
  protected range(tx: TxView, range: Range<K> | undefined, slice: RangeSlice): ReadonlyArray<Item> {
    return slice.read(rangeOf(this.base.items, this.key, range, schemaContextOf(tx)), (cells) =>
      Items.liveItems(this.base, tx, cells)
    )
  }

  protected firstItem(tx: TxView, range: Range<K> | undefined): Item | undefined {
    return this.range(tx, range, firstRow)[0]
  }

  readonly has = (key: K) =>
    this.base.checkedOperation("has", (tx) => this.base.getLive(tx, this.cellKey(tx, key)) !== undefined)

  readonly removeMany = (keys: Iterable<K>) => {
    const removed = forPages(this.base, "removeMany", keys, (tx, given) => {
      const list = given.map((key) => this.encode(key, schemaContextOf(tx)))
      tx.prefetch(list, [])
      given.forEach((key, i) => this.placement.checkRemoval(tx, key, list[i]!))
      this.base.beforeRemovals?.(tx, Items.itemsAt(tx, list))
      return list.filter((itemKey) => Items.removeAt(this.base, tx, itemKey))
    })
    return Effect.map(removed, ({ length }) => length)
  }

  readonly removeRange = (bounds: Bounds<K>) =>
    ifBounded(
      bounds,
      Items.removeRange(this.base, (tx) => rangeOf(this.base.items, this.key, bounds, schemaContextOf(tx)))
    )

  get size() {
    return this.base.checkedOperation("size", (tx) => Items.size(this.base, tx))
  }

  get isEmpty() {
    return this.base.checkedOperation("isEmpty", (tx) => this.firstItem(tx, undefined) === undefined)
  }

  readonly evictExpired = (limit?: number) =>
    this.base.operation("evictExpired", (tx) => Items.evictExpired(this.base, tx, limit))

  readonly changes = (options?: Changes.Options) => Changes.entries(this.base, this.key, options)

  readonly follow = (range?: ReadBounds<K>) => follow(this.base, this.key, range)
}
