/**
 * The data structure of `LocalTupleSpace`: it keeps tuples, and the takes and reads that wait for them. It is
 * synchronous, so a waiting call passes a callback, `deliver`.
 *
 * A new tuple first goes to every waiting reader that it matches, then to the matching taker that has waited longest.
 * It is kept only if there is no such taker. The same holds for a tuple that is put back, which keeps its age. So no
 * kept tuple ever matches a waiting taker. A take gets the oldest match.
 *
 * Tuples and waiters are indexed by their number of fields, and by the fields in which templates have plain values. So
 * a match doesn't check tuples with other values. Removed tuples are marked and dropped many at a time, because V8's
 * Map becomes very slow if a hot key is deleted and set again.
 *
 * A pattern has no index. So a search that passes many tuples leaves a `Bookmark`, at which the next one begins.
 */
import type { DeliveryHistory } from "@weft/domain/core/values/ValueMetadata"
import { setRecent } from "@weft/domain/core/setRecent"
import { type Compiled, doesMatch, hasPattern, isIndexableAt, literalsOf, PredicateFailed } from "./Template.ts"
import { isStable, keyOfTemplate, maxRememberedTemplates, maySkip, minMismatches } from "./templateKeys.ts"

/** A tuple in the space. */
export interface Entry<T> {
  readonly tuple: T
  /** Smaller is older. */
  readonly stamp: number
  /** The deliveries, interruptions and last error of its earlier leases. */
  readonly history: DeliveryHistory
  /** The tuple matches nothing from this time on. `Infinity` means never. */
  readonly expiresAtMillis: number
  /** Whether it was removed or taken, or has expired. */
  isRemoved: boolean
}

/** A take or read that waits. */
export interface Waiter<T> {
  readonly template: Compiled
  /** Whether it removes the tuple. */
  readonly takes: boolean
  /** Position in the queue. Smaller is earlier. */
  readonly stamp: number
  /** The template as text, for `interests`. */
  readonly templateText: ReadonlyArray<unknown>
  readonly deliver: (entry: Entry<T>) => void
  /** Called if a predicate of this waiter throws. It is then no longer in the queue. */
  readonly fail: (error: PredicateFailed) => void
  isRemoved: boolean
}

/** Items by age. Removed ones are skipped, and dropped from the front. */
interface Bucket<I extends { readonly stamp: number; isRemoved: boolean }> {
  items: Array<I>
  /** All items before this index are removed. */
  head: number
}

/** Items by their values in certain fields of the tuple. Bit i of `mask` is set if field i is one of them. */
interface Index<I extends { readonly stamp: number; isRemoved: boolean }> {
  readonly mask: number
  buckets: Map<unknown, Bucket<I>>
}

/** All tuples with the same number of fields, and the takes and reads that wait for such tuples. */
interface ArityGroup<T> {
  readonly arity: number
  /** `tuples[0]` has mask 0 and contains all tuples by age. */
  readonly tuples: Array<Index<Entry<T>>>
  readonly waiters: Array<Index<Waiter<T>>>
  /** Number of tuples. */
  tupleCount: number
  /** Number of waiting takes and reads. */
  waitingCount: number
  /** Removed tuples and waiters that are still in a bucket. */
  removedCount: number
}

/** How far the searches for one template have come. */
interface Bookmark<T> {
  /** Tuples with earlier stamps don't match, except perhaps those in `returned`. */
  from: number
  /** How many more searches may begin here. `Infinity` if the template is stable. */
  searchesLeft: number
  readonly arity: number
  /** The tuples that were put back before `from`, and have not been tested since. */
  readonly returned: Bucket<Entry<T>>
}

const noHistory: DeliveryHistory = { deliveries: 0, crashes: 0, interruptions: 0, error: undefined }

/** Removed items are dropped when there are at least this many, and they outnumber the items that are not removed. */
const minRemovedToDrop = 1024
/**
 * The empty buckets of an index are dropped too, once they are at least a quarter (1 in this many) of all its buckets.
 */
const maxBucketsPerEmptyOne = 4

/**
 * A class instead of an object literal. V8 would learn from the first thousands of literals that they live long, and
 * then allocate all later ones in the old space, which doubles the cost of short-lived ones.
 */
class StoredEntry<T> implements Entry<T> {
  readonly tuple: T
  readonly stamp: number
  readonly history: DeliveryHistory
  readonly expiresAtMillis: number
  isRemoved: boolean

  constructor(tuple: T, stamp: number, history: DeliveryHistory, expiresAtMillis: number) {
    this.tuple = tuple
    this.stamp = stamp
    this.history = history
    this.expiresAtMillis = expiresAtMillis
    this.isRemoved = false
  }
}

export class SpaceTable<T extends ReadonlyArray<unknown>> {
  private readonly groups = new Map<number, ArityGroup<T>>()
  private readonly bookmarks = new Map<string, Bookmark<T>>()
  private lastStamp = 0
  private canExpire = false
  /** No tuple expires before this time. */
  private nextExpiryMillis = Infinity

  /** Returns the number of tuples, including expired ones that are not yet removed. */
  get size(): number {
    let size = 0
    for (const { tupleCount } of this.groups.values()) size += tupleCount
    return size
  }

  /** Returns the number of waiters. */
  get waitingCount(): number {
    let waiting = 0
    for (const group of this.groups.values()) waiting += group.waitingCount
    return waiting
  }

  /** Delivers a tuple to all matching readers and one taker. Without a taker, keeps the tuple and returns true. */
  out(tuple: T, expiresAtMillis: number = Infinity): boolean {
    if (expiresAtMillis !== Infinity) this.canExpire = true
    return this.deliverOrKeep(new StoredEntry(tuple, ++this.lastStamp, noHistory, expiresAtMillis))
  }

  /** Puts a tuple back with its old age. If a taker waits for it, that taker gets it immediately. */
  requeue({ expiresAtMillis, history, stamp, tuple }: Entry<T>): void {
    const entry = new StoredEntry(tuple, stamp, history, expiresAtMillis)
    for (const [key, { arity, from, returned }] of this.bookmarks) {
      if (arity !== tuple.length || stamp >= from) continue
      addToBucket(returned, entry)
      // Otherwise a template that is no longer used would keep ever more removed tuples in memory.
      if (returned.items.length > 2 * this.size + minRemovedToDrop) this.bookmarks.delete(key)
    }
    this.deliverOrKeep(entry)
  }

  /** Returns the oldest match. Throws `PredicateFailed`. */
  find(template: Compiled, nowMillis: number): Entry<T> | undefined {
    const group = this.groups.get(template.arity)
    if (group === undefined || group.tupleCount === 0) return undefined
    const bucket = this.tupleIndex(group, template.mask).buckets.get(template.literals)
    if (bucket === undefined) return undefined
    dropRemovedFromFront(bucket)
    const key = this.bookmarks.size > 0 && hasPattern(template) && maySkip(template) ? keyOfTemplate(template) : ""
    const bookmark = this.bookmarks.get(key)
    if (bookmark !== undefined) {
      if (bookmark.searchesLeft-- > 0) {
        const found =
          this.findReturned(group, bookmark, template, nowMillis) ??
          this.findFrom(group, bucket, indexOfStamp(bucket, bookmark.from), template, nowMillis)
        if (found !== undefined || isStable(template)) return this.mark(key, bookmark, found)
      }
      this.bookmarks.delete(key)
    }
    const found = this.findFrom(group, bucket, bucket.head, template, nowMillis)
    if (!hasPattern(template)) return found
    const passed = indexOfStamp(bucket, found?.stamp ?? Infinity) - bucket.head
    if (passed < minMismatches || !(found === undefined ? isStable(template) : maySkip(template))) return found
    const searchesLeft = isStable(template) ? Infinity : passed / minMismatches
    const made = { from: 0, searchesLeft, arity: template.arity, returned: { items: [], head: 0 } }
    return this.mark(keyOfTemplate(template), made, found)
  }

  private findFrom(group: ArityGroup<T>, { items }: Bucket<Entry<T>>, first: number, template: Compiled, now: number) {
    for (let i = first; i < items.length; i++) {
      const entry = items[i]!
      if (!entry.isRemoved && !this.isExpired(group, entry, now) && template.matchesRest(entry.tuple)) return entry
    }
    return undefined
  }

  /** Moves a bookmark forward to the result of a search, and returns that result. */
  private mark(key: string, bookmark: Bookmark<T>, found: Entry<T> | undefined): Entry<T> | undefined {
    bookmark.from = Math.max(bookmark.from, found?.stamp ?? this.lastStamp + 1)
    setRecent(this.bookmarks, key, bookmark, maxRememberedTemplates)
    return found
  }

  /** Returns the oldest match among the tuples that were put back behind a bookmark, and drops those before it. */
  private findReturned(group: ArityGroup<T>, { returned }: Bookmark<T>, template: Compiled, nowMillis: number) {
    for (; returned.head < returned.items.length; returned.head++) {
      const entry = returned.items[returned.head]!
      if (!entry.isRemoved && !this.isExpired(group, entry, nowMillis) && doesMatch(template, entry.tuple)) return entry
    }
    returned.items = []
    returned.head = 0
    return undefined
  }

  /** Returns at most `limit` matches, oldest first. Throws `PredicateFailed`. */
  findAll(template: Compiled, nowMillis: number, limit: number = Infinity): ReadonlyArray<Entry<T>> {
    if (limit === 1) return [this.find(template, nowMillis)].filter((entry) => entry !== undefined)
    const found: Array<Entry<T>> = []
    const group = this.groups.get(template.arity)
    const bucket =
      group === undefined ? undefined : this.tupleIndex(group, template.mask).buckets.get(template.literals)
    if (group === undefined || bucket === undefined) return found
    for (let i = bucket.head; i < bucket.items.length && found.length < limit; i++) {
      const entry = bucket.items[i]!
      if (entry.isRemoved || this.isExpired(group, entry, nowMillis)) continue
      if (template.matchesRest(entry.tuple)) found.push(entry)
    }
    return found
  }

  /** Removes a tuple that was found. */
  remove(entry: Entry<T>): void {
    if (entry.isRemoved) return
    const group = this.groups.get(entry.tuple.length)!
    entry.isRemoved = true
    group.tupleCount--
    this.countRemoved(group)
  }

  /** Removes all expired tuples and returns their number. Takes O(tuples), or nothing if none has expired. */
  expire(nowMillis: number): number {
    if (nowMillis < this.nextExpiryMillis) return 0
    let expired = 0
    this.nextExpiryMillis = Infinity
    for (const group of this.groups.values()) {
      for (const entry of group.tuples[0]!.buckets.get(undefined)?.items ?? []) {
        if (entry.isRemoved) continue
        if (this.isExpired(group, entry, nowMillis)) expired++
        else this.nextExpiryMillis = Math.min(this.nextExpiryMillis, entry.expiresAtMillis)
      }
      if (group.removedCount >= minRemovedToDrop) this.countRemoved(group)
    }
    return expired
  }

  /** Adds a waiter to the queue. The caller must have made sure, by `find`, that no kept tuple matches. */
  wait(waiter: Omit<Waiter<T>, "stamp" | "isRemoved">): Waiter<T> {
    const queued: Waiter<T> = { ...waiter, stamp: ++this.lastStamp, isRemoved: false }
    const group = this.groupOf(waiter.template.arity)
    let index = group.waiters.find(({ mask }) => mask === waiter.template.mask)
    if (index === undefined) group.waiters.push((index = { mask: waiter.template.mask, buckets: new Map() }))
    addByAge(index, waiter.template.literals, queued)
    group.waitingCount++
    return queued
  }

  /** Removes a waiter from the queue. Does nothing if it was served already. */
  cancel(waiter: Waiter<T>): void {
    if (waiter.isRemoved) return
    const group = this.groups.get(waiter.template.arity)!
    waiter.isRemoved = true
    group.waitingCount--
    this.countRemoved(group)
  }

  /** Returns all waiters, oldest first. */
  interests(): ReadonlyArray<Waiter<T>> {
    const found: Array<Waiter<T>> = []
    for (const { waiters } of this.groups.values()) {
      for (const { buckets } of waiters) {
        for (const { items } of buckets.values()) for (const waiter of items) if (!waiter.isRemoved) found.push(waiter)
      }
    }
    return found.sort((a, b) => a.stamp - b.stamp)
  }

  private deliverOrKeep(entry: Entry<T>): boolean {
    const group = this.groupOf(entry.tuple.length)
    if (group.waitingCount > 0 && this.deliverTo(group, entry)) return false
    if (entry.expiresAtMillis < this.nextExpiryMillis) this.nextExpiryMillis = entry.expiresAtMillis
    for (const index of group.tuples) {
      if (isIndexableAt(entry.tuple, index.mask)) addByAge(index, literalsOf(entry.tuple, index.mask), entry)
    }
    group.tupleCount++
    return true
  }

  /** Delivers a tuple to all matching readers and the first matching taker. Returns whether there was a taker. */
  private deliverTo(group: ArityGroup<T>, entry: Entry<T>): boolean {
    let taker: Waiter<T> | undefined
    const readers: Array<Waiter<T>> = []
    for (const { buckets, mask } of group.waiters) {
      const bucket = isIndexableAt(entry.tuple, mask) ? buckets.get(literalsOf(entry.tuple, mask)) : undefined
      if (bucket === undefined) continue
      dropRemovedFromFront(bucket)
      // Keep the array in a local variable: a waiter whose predicate throws is cancelled, which may replace
      // `bucket.items`.
      const { head, items } = bucket
      for (let i = head; i < items.length; i++) {
        const waiter = items[i]!
        if (waiter.isRemoved) continue
        if (waiter.takes && taker !== undefined && taker.stamp < waiter.stamp) continue
        if (!this.doesMatch(waiter, entry.tuple)) continue
        if (waiter.takes) taker = waiter
        else readers.push(waiter)
      }
    }
    for (const reader of readers) {
      this.cancel(reader)
      reader.deliver(entry)
    }
    if (taker === undefined) return false
    this.cancel(taker)
    entry.isRemoved = true
    taker.deliver(entry)
    return true
  }

  /** If a predicate throws, the tuple doesn't match and the waiter fails. */
  private doesMatch(waiter: Waiter<T>, tuple: T): boolean {
    try {
      return waiter.template.matchesRest(tuple)
    } catch (error) {
      if (!PredicateFailed.is(error)) throw error
      this.cancel(waiter)
      waiter.fail(error)
      return false
    }
  }

  /** Whether an entry has expired. If so, this also marks it as removed. */
  private isExpired(group: ArityGroup<T>, entry: Entry<T>, nowMillis: number): boolean {
    if (!this.canExpire || entry.expiresAtMillis > nowMillis) return false
    entry.isRemoved = true
    group.tupleCount--
    group.removedCount++
    return true
  }

  private groupOf(arity: number): ArityGroup<T> {
    let group = this.groups.get(arity)
    if (group === undefined) {
      group = {
        arity,
        tuples: [{ mask: 0, buckets: new Map() }],
        waiters: [],
        tupleCount: 0,
        waitingCount: 0,
        removedCount: 0
      }
      this.groups.set(arity, group)
    }
    return group
  }

  /** Returns the index of a mask. Builds it when a template first uses it. */
  private tupleIndex(group: ArityGroup<T>, mask: number): Index<Entry<T>> {
    for (const index of group.tuples) if (index.mask === mask) return index
    const index: Index<Entry<T>> = { mask, buckets: new Map() }
    for (const entry of group.tuples[0]!.buckets.get(undefined)?.items ?? []) {
      if (!entry.isRemoved && isIndexableAt(entry.tuple, mask)) addByAge(index, literalsOf(entry.tuple, mask), entry)
    }
    group.tuples.push(index)
    return index
  }

  private countRemoved(group: ArityGroup<T>): void {
    group.removedCount++
    if (group.removedCount < minRemovedToDrop || group.removedCount < group.tupleCount + group.waitingCount) return
    group.removedCount = 0
    for (const index of group.tuples) dropRemoved(index)
    for (const index of group.waiters) dropRemoved(index)
  }
}

/** Adds an item by age: at the end, unless the tuple was returned. */
const addByAge = <I extends { readonly stamp: number; isRemoved: boolean }>(
  index: Index<I>,
  literals: unknown,
  item: I
): void => {
  const bucket = index.buckets.get(literals)
  if (bucket === undefined) index.buckets.set(literals, { items: [item], head: 0 })
  else addToBucket(bucket, item)
}

const addToBucket = <I extends { readonly stamp: number; isRemoved: boolean }>(bucket: Bucket<I>, item: I): void => {
  const { items } = bucket
  dropRemovedFromFront(bucket)
  // Drop removed items from the end too. Otherwise they would stay until all removed items are dropped.
  while (items.length > bucket.head && items[items.length - 1]!.isRemoved) items.pop()
  if (items.length === bucket.head || items[items.length - 1]!.stamp < item.stamp) return void items.push(item)
  const position = indexOfStamp(bucket, item.stamp)
  // A tuple that is put back usually finds its removed entry there.
  if (items[position]!.isRemoved) items[position] = item
  else if (position === bucket.head && position > 0) items[--bucket.head] = item
  else items.splice(position, 0, item)
}

/** Returns the index of the first item whose stamp is at least `stamp`. */
const indexOfStamp = (
  { head, items }: Bucket<{ readonly stamp: number; isRemoved: boolean }>,
  stamp: number
): number => {
  let [low, high] = [head, items.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (items[middle]!.stamp < stamp) low = middle + 1
    else high = middle
  }
  return low
}

/** Drops removed items from the front of a bucket. */
const dropRemovedFromFront = <I extends { readonly stamp: number; isRemoved: boolean }>(bucket: Bucket<I>): void => {
  const { items } = bucket
  let { head } = bucket
  while (head < items.length && items[head]!.isRemoved) head++
  if (head === items.length && head > 0) {
    items.length = 0
    head = 0
  } else if (head > 64 && head * 2 > items.length) {
    items.splice(0, head)
    head = 0
  }
  bucket.head = head
}

/**
 * Drops all removed items of an index. If only a few buckets are empty, it keeps them, because dropping them means
 * building a new `Map`, which is costly for a large index.
 */
const dropRemoved = <I extends { readonly stamp: number; isRemoved: boolean }>(index: Index<I>): void => {
  let emptyBuckets = 0
  for (const bucket of index.buckets.values()) {
    if (bucket.items.some(isItemRemoved)) {
      bucket.items = bucket.items.filter((item) => !item.isRemoved)
      bucket.head = 0
    }
    if (bucket.items.length === 0) emptyBuckets++
  }
  if (emptyBuckets * maxBucketsPerEmptyOne < index.buckets.size) return
  const nonEmpty = new Map<unknown, Bucket<I>>()
  for (const [literals, bucket] of index.buckets) if (bucket.items.length > 0) nonEmpty.set(literals, bucket)
  index.buckets = nonEmpty
}

const isItemRemoved = (item: { readonly isRemoved: boolean }): boolean => item.isRemoved
