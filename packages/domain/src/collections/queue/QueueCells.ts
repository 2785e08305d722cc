/**
 * Reads and writes the items of a queue in the store. The functions are synchronous and run inside a transaction.
 *
 * An offer appends without reading, so offers don't conflict. A take reads up to the last item that it returns, so it
 * conflicts only with other takes. A bounded queue reserves capacity before each offer. The keys are the same with and
 * without a capacity.
 *
 * A queue has four sections: items that are available, delayed, in flight (taken, but not acknowledged), or dead
 * letters. In a priority queue, the keys of available items begin with the priority. All keys also end with it, so that
 * the other sections have it, too.
 */
import type { Collection } from "../base/Collection.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { isExpiredNow } from "../base/Collection.ts"
import {
  expiryOf,
  deliveredBytes,
  deliveriesOf,
  withDeliveries,
  withoutExpiry
} from "../../core/values/ValueMetadata.ts"
import { type Key, prefixEnd, type Stamp, successor } from "../../core/keys/Key.ts"
import { encodePart, stampLength } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import type { MoveBack, RequeueItem } from "../../core/sessions/SessionCells.ts"
import type { Value } from "../../core/values/Value.ts"
import type { ExpiringCollection } from "../../transaction/engine/Evictor.ts"
import { type Item, retry, type TxView } from "../../transaction/run/TxView.ts"
import { checkRoomToGrow, limitsOf } from "../../transaction/run/refusals.ts"
import { nextPageLength } from "../../transaction/scan.ts"
import { ShardedCapacity } from "../base/ShardedCapacity.ts"

/** Bytes of a number in a key. */
const numberLength = 9

/** Due items of a priority queue that a take looks at. If there are more, it finds the best of those due first. */
const maxDueItems = 256

/** Most items at the front of each section that an eviction looks at. */
export const maxEvictedItems = 256

/** Least time between two searches for expired items because the queue is full, in milliseconds. */
const fullSearchMillis = 60_000

/** What `findExpired` returns. */
interface ExpiredItems {
  readonly keys: ReadonlyArray<Key>
  readonly next: number
  readonly unseen: ReadonlyArray<Range>
}

/** Key prefixes and single cells of one queue. */
export class QueueCells {
  /** Prefix of the keys of available items. */
  readonly items: Key
  readonly itemsEnd: Key
  /** Prefix of the keys of delayed items: `(name, false, "delayed", dueMillis, stamp)`. */
  readonly delayed: Key
  /** Prefix of the keys of items that were taken, but not acknowledged. */
  readonly inFlight: Key
  /** The part of `inFlight` with the items of takes that are between their two commits (`QueueClaims.ts`). */
  readonly claimed: Key
  /** Prefix of the keys of dead letters. */
  readonly dead: Key
  /** Key of the counter of items in flight and dead letters. */
  readonly taken: Key
  /** Counts the items of all sections. */
  readonly capacity: ShardedCapacity
  readonly maxDeliveries: number
  /** Looks once for other processes that have died while they processed items. */
  observing: ExpiringCollection | undefined = undefined
  readonly #base: Collection<any>
  /** Backoff in milliseconds after the given number of deliveries. */
  readonly #backoffMillis: (deliveries: number) => number
  readonly #first: "lowest" | "highest" | undefined
  /** When the queue was last full and a search for expired items began, for each engine. */
  readonly #searchedMillis = new WeakMap<object, number>()

  /** `first`: the priority that a priority queue takes first. */
  constructor(
    base: Collection<any>,
    capacity: number | undefined,
    maxDeliveries: number,
    backoffMillis: (deliveries: number) => number,
    first?: "lowest" | "highest"
  ) {
    this.#base = base
    this.items = base.items
    this.itemsEnd = prefixEnd(base.items)
    this.delayed = base.index + encodePart("delayed")
    this.inFlight = base.index + encodePart("inFlight")
    this.claimed = this.inFlight + encodePart("claimed")
    this.dead = base.index + encodePart("dead")
    this.taken = base.meta + encodePart("taken")
    this.capacity = new ShardedCapacity(base.meta + encodePart("capacity"), capacity)
    this.maxDeliveries = maxDeliveries
    this.#backoffMillis = backoffMillis
    this.#first = first
  }

  /** Returns the number of available and delayed items. */
  size(tx: TxView): number {
    return this.capacity.count(tx) - tx.counter(this.taken)
  }

  /** Reserves capacity for up to `count` items. Returns for how many. */
  reserve(tx: TxView, count: number): number {
    const reserved = this.capacity.reserve(tx, count)
    if (reserved < count) this.#evictFromFullQueue(tx)
    return reserved
  }

  /**
   * Removes expired items soon. If their process has died, no other one may know of them. An offer that waits wakes
   * when the next search may begin.
   */
  #evictFromFullQueue(tx: TxView): void {
    const now = tx.nowMillis()
    const before = this.#searchedMillis.get(tx.store) ?? Number.NEGATIVE_INFINITY
    if (Math.abs(now - before) < fullSearchMillis) {
      tx.wakeAt(before + fullSearchMillis)
      return
    }
    this.#searchedMillis.set(tx.store, now)
    tx.scheduleEviction(this.#base.expiring!, now, "foreignWrite")
  }

  /**
   * Drops the oldest items and reserves their capacity for `count` new ones. Returns for how many, which can be fewer,
   * because items being processed are never dropped.
   */
  reserveByDropping(tx: TxView, count: number): number {
    const drop = (max: number) => {
      const items = this.droppableItems(tx, max)
      for (const item of items) this.remove(tx, item)
      return items.length
    }
    const dropped = drop(count)
    const reserved = this.reserve(tx, count)
    // If the capacity was lowered, too many items are left to free any. Then two go for each that comes.
    const extra = Math.max(0, dropped - reserved)
    if (extra > 0) drop(extra)
    this.capacity.reserveBeyondLimit(tx, extra)
    return reserved + extra
  }

  /** Appends an item, now or delayed. The caller has reserved its capacity. */
  append(tx: TxView, value: Value, dueMillis: number | undefined, priority: number): void {
    checkRoomToGrow(tx, this.items, value, deliveredBytes)
    const order = this.#orderPart(this.orderOf(priority))
    const prefix = dueMillis === undefined ? this.items + order : this.delayed + encodePart(dueMillis)
    tx.append(prefix, tx.nextIndex(), order, value)
  }

  /** The position of a priority: items with a lower one are taken first. */
  orderOf(priority: number): number {
    return this.#first === "highest" ? -priority : priority
  }

  #orderPart(order: number): Key {
    return this.#first === undefined ? "" : encodePart(order)
  }

  /**
   * Writes an item at a stamp, even if the queue is full. `dueOrDead`: when it is due, or that it is a dead letter.
   * `order`: as `orderOf` returns it.
   */
  restore(tx: TxView, stamp: Stamp, value: Value, dueOrDead: number | "dead" | undefined, order: number): void {
    this.capacity.reserveBeyondLimit(tx)
    const suffix = encodePart(stamp) + this.#orderPart(order)
    if (dueOrDead === "dead") {
      tx.add(this.taken, 1)
      return tx.set(this.dead + suffix, value)
    }
    tx.set(dueOrDead === undefined ? this.availableKey(suffix) : this.delayed + encodePart(dueOrDead) + suffix, value)
  }

  /** The `orderOf` an item, whichever section its key is in. 0 if the queue has no priorities. */
  storedOrderOf(key: Key): number {
    return this.#first === undefined ? 0 : (decodePart(key, key.length - numberLength).part as number)
  }

  /** The key of an available item. */
  availableKey(suffix: Key): Key {
    return this.items + (this.#first === undefined ? "" : suffix.slice(-numberLength)) + suffix
  }

  /** The stamp of an item, whichever section its key is in. */
  stampOf(key: Key): Stamp {
    return decodePart(this.keySuffix(key), 0).part as Stamp
  }

  /** The end of an item's key, from the stamp on. It is the same in all sections. */
  keySuffix(key: Key): Key {
    return key.slice(-stampLength - (this.#first === undefined ? 0 : numberLength))
  }

  /**
   * Returns up to `max` available items in the order in which they are taken. Removes the expired items that it finds.
   * If the caller then waits, it undoes that. So this process also removes them soon after.
   */
  nextAvailable(tx: TxView, max: number): ReadonlyArray<Item> {
    for (let count = max; ;) {
      const found = this.findAvailable(tx, count, (range) => tx.range(range))
      const live: Array<Item> = []
      for (const item of found) {
        if (this.#base.isExpired(tx, item.value)) this.remove(tx, item)
        else live.push(item)
      }
      if (live.length >= max || found.length < count) return live.slice(0, max)
      count = Math.max(max, nextPageLength(tx, found))
    }
  }

  /**
   * Returns the keys of expired items at the front of the queue and among the delayed ones, and the next expiry time
   * there, or `Infinity`. It is past if there may be more expired items behind these.
   *
   * Expired items take up capacity in a bounded queue, wherever they are. So for such a queue this also returns the
   * ranges that it has not looked at. If you pass them as `unseen`, it looks at the next part of them, too. `limit`:
   * how many items it looks at in each place.
   */
  findExpired(tx: TxView, limit: number, unseen?: ReadonlyArray<Range>): ExpiredItems {
    const keys: Array<Key> = []
    let next = Number.POSITIVE_INFINITY
    const lookAt = ({ end, start }: Range): ReadonlyArray<Range> => {
      const items = tx.range({ start, end, limit })
      for (const { key, value } of items) {
        const expiry = expiryOf(value) ?? Number.POSITIVE_INFINITY
        const isOver = expiry <= tx.nowMillis()
        if (isOver) keys.push(key)
        if (!isOver || items.length === limit) next = Math.min(next, expiry)
      }
      return items.length < limit ? [] : [{ start: successor(items.at(-1)!.key), end }]
    }
    const behindFront = [this.delayed, this.items].flatMap((start) => lookAt({ start, end: prefixEnd(start) }))
    if (!this.capacity.isBounded) return { keys, next, unseen: [] }
    const rest = unseen === undefined ? behindFront : [...unseen.slice(0, 1).flatMap(lookAt), ...unseen.slice(1)]
    return { keys, next, unseen: rest }
  }

  /** Removes those of the given items that are still there and have expired. */
  evict(tx: TxView, keys: ReadonlyArray<Key>): void {
    tx.prefetch(keys, [])
    for (const key of keys) {
      const value = tx.get(key)
      if (value !== undefined && isExpiredNow(tx, value)) this.remove(tx, { key, value })
    }
  }

  /**
   * Returns up to `max` available items: first the delayed ones that are due, then the others. In a priority queue, due
   * items have no precedence.
   */
  findAvailable(tx: TxView, max: number, read: (range: Range) => ReadonlyArray<Item>): ReadonlyArray<Item> {
    const isOrdered = this.#first !== undefined
    const due = read({ start: this.delayed, end: this.dueEnd(tx), limit: isOrdered ? Math.max(max, maxDueItems) : max })
    const rest = isOrdered ? max : max - due.length
    const ready = rest > 0 ? read({ start: this.items, end: this.itemsEnd, limit: rest }) : []
    if (due.length === 0) return ready
    const all = [...due, ...ready]
    if (!isOrdered) return all
    const withKeys = all.map((item) => ({ item, sortKey: this.availableKey(this.keySuffix(item.key)) }))
    withKeys.sort((a, b) => (a.sortKey < b.sortKey ? -1 : 1))
    return withKeys.slice(0, max).map(({ item }) => item)
  }

  /** End of the range of delayed items that are due now. */
  dueEnd(tx: TxView): Key {
    return this.delayed + encodePart(tx.nowMillis()) + "\xff"
  }

  /** Ends a wait of the transaction, or of its live query, when the next delayed item is due. */
  wakeWhenDue(tx: TxView): void {
    const item = tx.range({ start: this.dueEnd(tx), end: prefixEnd(this.delayed), limit: 1 })[0]
    if (item !== undefined) tx.wakeAt(this.dueMillis(item.key))
  }

  /**
   * Waits for an offer, for the next delayed item to become due, or for an item of a process that has died. `waitsFor`: for
   * all who wait for one item.
   */
  wait(tx: TxView, waitsFor?: object): never {
    this.wakeWhenDue(tx)
    tx.scheduleEviction(this.observing!, Number.POSITIVE_INFINITY, "foreignWrite")
    if (waitsFor !== undefined) tx.waitInQueue(waitsFor)
    throw retry
  }

  /** Whether any process has taken items that it has not acknowledged. */
  isAnyInFlight(tx: TxView): boolean {
    return tx.range({ start: this.inFlight, end: prefixEnd(this.inFlight), limit: 1 }).length > 0
  }

  /** Whether a delayed item is due. */
  isAnyDue(tx: TxView): boolean {
    return tx.range({ start: this.delayed, end: this.dueEnd(tx), limit: 1 }).length > 0
  }

  /** The time at which a delayed item is due. */
  dueMillis(key: Key): number {
    return decodePart(key, this.delayed.length).part as number
  }

  /** Up to `max` items that can be dropped to free capacity: available ones first, then delayed ones. */
  droppableItems(tx: TxView, max: number): ReadonlyArray<Item> {
    const items = this.nextAvailable(tx, max)
    if (items.length >= max) return items
    const due = new Set(items.map(({ key }) => key))
    const delayed = tx.range({ start: this.delayed, end: prefixEnd(this.delayed), limit: max })
    return [...items, ...delayed.filter(({ key }) => !due.has(key))].slice(0, max)
  }

  /** Removes an item permanently. */
  remove(tx: TxView, { key, value }: Item): void {
    tx.delete(key, value)
    this.capacity.release(tx)
  }

  /** Removes an item in flight or a dead letter permanently. */
  removeTaken(tx: TxView, key: Key): void {
    tx.delete(key)
    tx.add(this.taken, -1)
    this.capacity.release(tx)
  }

  /** Requeues an item that `remove` took, even if the queue is full now. */
  undoTake(tx: TxView, { key, value }: Item): void {
    tx.set(key, value)
    this.capacity.reserveBeyondLimit(tx)
  }

  /**
   * The cleanup action of an item's session: what to do with the item if the session ends during its `deliveries`th
   * delivery.
   */
  cleanupFor(key: Key, deliveries: number, backoffMillis = this.#backoffMillis(deliveries)): RequeueItem {
    const tail = this.keySuffix(key)
    return {
      kind: "giveBack",
      inFlight: this.inFlight + tail,
      ready: this.availableKey(tail),
      dead: this.dead + tail,
      maxDeliveries: this.maxDeliveries,
      taken: this.taken,
      // JSON has no infinity.
      ...(backoffMillis > 0
        ? { backoff: { delayed: this.delayed, tail, millis: Math.min(backoffMillis, Number.MAX_VALUE) } }
        : {})
    }
  }

  /**
   * Counts a failed delivery of an item that this process cannot read. The item waits for at least a second, so that
   * another process can take it. This one would only fail again.
   */
  delayUnreadable(tx: TxView, { key, value }: Item, failure: string): void {
    const deliveries = deliveriesOf(value) + 1
    const cleanup = this.cleanupFor(key, deliveries, Math.max(unreadableMillis, this.#backoffMillis(deliveries)))
    tx.delete(key)
    tx.add(this.taken, 1)
    requeueOrMakeDead(tx, cleanup, withFailure(tx, withDeliveries(value, deliveries), failure))
  }
}

const unreadableMillis = 1_000

/**
 * Requeues an item that is being processed. Does nothing if it no longer is. After a `failure` the item waits for its
 * next delivery, or becomes a dead letter. Without one it returns to its position at once.
 */
export const requeue = (tx: TxView, cleanup: RequeueItem, failure?: string): void => {
  const value = tx.get(cleanup.inFlight)
  if (value === undefined) return
  tx.delete(cleanup.inFlight)
  if (failure === undefined) requeueOrMakeDead(tx, { ...cleanup, backoff: undefined }, value)
  else requeueOrMakeDead(tx, cleanup, withFailure(tx, value, failure))
}

/** Returns the items that are left of a claim to their positions. */
export const moveBack = (tx: TxView, { from, to }: MoveBack): void => {
  for (const { key, value } of tx.range({ start: from, end: prefixEnd(from) })) {
    tx.delete(key)
    tx.set(to + key.slice(from.length), value)
  }
}

/** Adds the error of a delivery to its item, unless that would be too large then. It could never be requeued. */
const withFailure = (tx: TxView, value: Value, failure: string): Value => {
  const next = withDeliveries(value, deliveriesOf(value), failure)
  return next.size <= limitsOf(tx).valueBytes ? next : value
}

/**
 * In a bounded queue a dead letter occupies capacity until it is deleted. It has no expiry time any more. Otherwise it
 * would expire as soon as it is retried.
 */
const requeueOrMakeDead = (
  tx: TxView,
  { dead, maxDeliveries, backoff, ready, taken }: RequeueItem,
  value: Value
): void => {
  if (deliveriesOf(value) >= maxDeliveries) {
    tx.set(dead, withoutExpiry(value))
    return
  }
  tx.set(
    backoff === undefined ? ready : backoff.delayed + encodePart(tx.nowMillis() + backoff.millis) + backoff.tail,
    value
  )
  tx.add(taken, -1)
}
