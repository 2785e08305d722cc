/**
 * An immutable map, for the states of replicated objects such as `Objects.dict`. `with` and `without` return a changed
 * copy, which shares most of its memory with the original. Entries are in the order in which their keys were added,
 * like those of a `Map`, so all replicas have the same order. Keys are equal if their contents are.
 *
 * Cost: O(log n) for a key, O(n) for all entries.
 */
import * as HashMap from "effect/HashMap"
import * as Option from "effect/Option"
import { typeId } from "../core/typeId.ts"

/** The value of a key, and the key's position in the order of insertion. */
interface Positioned<V> {
  readonly position: number
  readonly value: V
}

/**
 * A removed key leaves a gap in the positions, which iteration must skip. The map is rebuilt when the gaps exceed the
 * number of keys by this much.
 */
const MAX_GAPS = 32

export class PersistentMap<K, V> implements ReadonlyMap<K, V> {
  static readonly is = typeId(this, "PersistentMap")
  private readonly byKey: HashMap.HashMap<K, Positioned<V>>
  /** The keys by position. */
  private readonly order: HashMap.HashMap<number, K>
  private readonly first: number
  /** The position of the next new key. */
  private readonly next: number

  private constructor(
    byKey: HashMap.HashMap<K, Positioned<V>>,
    order: HashMap.HashMap<number, K>,
    first: number,
    next: number
  ) {
    this.byKey = byKey
    this.order = order
    this.first = first
    this.next = next
  }

  static readonly empty: PersistentMap<never, never> = new PersistentMap(HashMap.empty(), HashMap.empty(), 0, 0)

  static from<K, V>(entries: Iterable<readonly [K, V]>): PersistentMap<K, V> {
    return new PersistentMap<K, V>(HashMap.empty(), HashMap.empty(), 0, 0).withAll(entries)
  }

  get size(): number {
    return HashMap.size(this.byKey)
  }

  has(key: K): boolean {
    return HashMap.has(this.byKey, key)
  }

  get(key: K): V | undefined {
    return Option.getOrUndefined(HashMap.get(this.byKey, key))?.value
  }

  /** Returns a map with the key set to the value. An existing key keeps its position. */
  with(key: K, value: V): PersistentMap<K, V> {
    const { first, next, order } = this
    const old = Option.getOrUndefined(HashMap.get(this.byKey, key))
    const position = old?.position ?? next
    const byKey = HashMap.set(this.byKey, key, { position, value })
    return old === undefined
      ? new PersistentMap(byKey, HashMap.set(order, next, key), first, next + 1)
      : new PersistentMap(byKey, order, first, next)
  }

  /** Returns a map with all entries set, in order, as by `with`. */
  withAll(entries: Iterable<readonly [K, V]>): PersistentMap<K, V> {
    let result: PersistentMap<K, V> = this
    for (const [key, value] of entries) result = result.with(key, value)
    return result
  }

  /** Returns a map without the key, or this map if the key is absent. */
  without(key: K): PersistentMap<K, V> {
    const found = Option.getOrUndefined(HashMap.get(this.byKey, key))
    if (found === undefined) return this
    const byKey = HashMap.remove(this.byKey, key)
    const order = HashMap.remove(this.order, found.position)
    let { first } = this
    while (first < this.next && !HashMap.has(order, first)) first++
    const result = new PersistentMap(byKey, order, first, this.next)
    return this.next - first > 2 * result.size + MAX_GAPS ? PersistentMap.from(result) : result
  }

  *[Symbol.iterator](): MapIterator<[K, V]> {
    for (let position = this.first; position < this.next; position++) {
      const key = HashMap.get(this.order, position)
      if (Option.isSome(key)) yield [key.value, HashMap.getUnsafe(this.byKey, key.value).value]
    }
  }

  entries(): MapIterator<[K, V]> {
    return this[Symbol.iterator]()
  }

  *keys(): MapIterator<K> {
    for (const [key] of this) yield key
  }

  *values(): MapIterator<V> {
    for (const [, value] of this) yield value
  }

  forEach(callback: (value: V, key: K, map: ReadonlyMap<K, V>) => void): void {
    for (const [key, value] of this) callback(value, key, this)
  }
}
