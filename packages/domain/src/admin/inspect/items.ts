/**
 * Reads the first items of a queue or a tuple space, so that `weft problems` can find late work and dead letters. It
 * decodes no value, so it needs no Schema. Consumers change these cells all the time, so the reads stay out of the read
 * set.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Collection, isExpiredNow } from "../../data/collections/base/Collection.ts"
import { liveItems } from "../../data/collections/base/Items.ts"
import { ShardedCapacity } from "../../data/collections/base/ShardedCapacity.ts"
import type { QueueCells } from "../../data/collections/queue/QueueCells.ts"
import { checkLimit, toUndelivered } from "../../data/leases/DeadLetters.ts"
import { isPrefetched } from "../../data/leases/redelivery.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { type Key, type KeySpan, keysWithin, prefixEnd, type Stamp } from "../../core/keys/Key.ts"
import { encode, encodePart } from "../../core/keys/KeyCodec.ts"
import { decodeFrom } from "../../core/keys/KeyDecode.ts"
import { expiryOf, historyOf } from "../../core/values/ValueMetadata.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import { Store } from "../../stm/store/Store.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { maxDead, scan, type Scanned } from "./scan.ts"

/** What `weft problems` needs to know of a waiting item or a dead letter. */
export interface Found {
  /** The version of the commit that has added it. */
  readonly version: number
  /** Only of a delayed item. */
  readonly dueMillis?: number | undefined
  readonly failure?: string | undefined
  readonly deliveries?: number | undefined
}

/** An item that a consumer has taken, and has not acknowledged yet. */
export interface Lease {
  /** The key of the cell in flight. */
  readonly key: Key
  /** The version of the commit that has taken the item. */
  readonly version: number
  /** The error of the last delivery, if that has failed, and how many have come before this one. */
  readonly failure: string | undefined
  readonly deliveries: number
}

export interface Items {
  readonly waiting: ReadonlyArray<Found>
  readonly delayed: ReadonlyArray<Found>
  readonly inFlight: ReadonlyArray<Lease>
  readonly dead: Scanned<Found>
}

export const none: Items = { waiting: [], delayed: [], inFlight: [], dead: { found: [], hasMore: false } }

type Read = Effect.Effect<Items, StoreError, Store>

/** The maximum number of delayed items and of items in flight that are read. */
export const maxItems = 50

const firstCellsUnder = (start: Key, limit: number) => ({ start, end: prefixEnd(start), limit })

// The cast is right, because the stamp is the only object in the key of an item.
const stampOf = (key: Key) => decodeFrom(key, 0).findLast((part) => typeof part === "object") as Stamp

export const summarizeItem = ({ key, value }: Item): Found => {
  const { deliveries, error } = historyOf(value)
  return { version: stampOf(key).version, failure: error, deliveries }
}

const leasesOf = (tx: TxView, range: Range): ReadonlyArray<Lease> => {
  const items = tx.peek(range)
  tx.prefetch(
    items.map(({ key }) => key),
    []
  )
  return items
    .map(({ key, value }) => {
      const { deliveries, error } = historyOf(value)
      const failure = isPrefetched(value) ? undefined : error
      return { key, version: tx.versionOf(key), failure, deliveries: deliveries - 1 }
    })
    .filter(({ version }) => version > 0)
}

const unexpired = (tx: TxView, items: ReadonlyArray<Item>): ReadonlyArray<Item> =>
  items.filter(({ value }) => !isExpiredNow(tx, value))

/** Returns the time at which the delayed item or tuple at `key` is due. */
export const dueMillisOf = (key: Key, prefix: Key): number => Number(decodeFrom(key, prefix.length)[0])

const delayedIn = (tx: TxView, range: Range): ReadonlyArray<Found> =>
  unexpired(tx, tx.peek(range)).map((item) => ({
    ...summarizeItem(item),
    dueMillis: dueMillisOf(item.key, range.start)
  }))

/** The key prefixes of a queue or a tuple space. */
type Prefixes = Readonly<Record<"tuples" | "delayed" | "inFlight" | "dead", Key>>

/** `waiting` has the first ready item, if `keep` keeps it, and the first delayed one. */
const firstItems = (keys: Prefixes, keep: typeof unexpired): Read =>
  Effect.zipWith(
    inSmallSteps(maxItems, (limit) =>
      Operation.make(Store, "inspect.items", (tx) => {
        const ready = firstCellsUnder(keys.tuples, 1)
        const [delayed, inFlight] = [firstCellsUnder(keys.delayed, limit), firstCellsUnder(keys.inFlight, limit)]
        tx.prefetch([], [ready, delayed, inFlight])
        const later = delayedIn(tx, delayed)
        return {
          waiting: [...keep(tx, tx.peek(ready)).map(summarizeItem), ...later.slice(0, 1)],
          delayed: later,
          inFlight: leasesOf(tx, inFlight)
        }
      })
    ),
    scan(firstCellsUnder(keys.dead, maxDead), summarizeItem),
    (items, dead) => ({ ...items, dead }),
    { concurrent: true }
  )

/** Returns the first items in each section of a queue. The layout of the keys is that of `QueueCells`. */
export const ofQueue = (name: string): Read => {
  const section = (part: string) => encode([name, false, part])
  const keys = { delayed: section("delayed"), inFlight: section("inFlight"), dead: section("dead") }
  return firstItems({ ...keys, tuples: encode([name, true]) }, unexpired)
}

/** Like `ofQueue`, for a tuple space. Live tuples may follow an expired one, so that one counts, too. */
export const ofSpace = (keys: Prefixes): Read => firstItems(keys, (_, items) => items)

/** The length of a list. `hasMore` says that the count has stopped before its end. */
export interface Counted {
  readonly count: number
  readonly hasMore: boolean
}

type Count = Effect.Effect<Counted, StoreError, Store>

/** Counts the cells of a range, up to `limit`. */
export const countCells = (range: KeySpan, limit: number): Count =>
  Effect.map(
    scan({ ...range, limit }, () => true),
    ({ found, hasMore }) => ({ count: found.length, hasMore })
  )

const expiriesIn = (range: KeySpan, limit: number) =>
  scan({ ...range, limit }, ({ value }, tx) =>
    expiryOf(value) === undefined ? "stays" : isExpiredNow(tx, value) ? "expired" : "expires"
  )

const liveAmong = (...scans: ReadonlyArray<Scanned<string>>): Counted => ({
  count: scans.flatMap(({ found }) => found).filter((each) => each !== "expired").length,
  hasMore: scans.some(({ hasMore }) => hasMore)
})

/** Counts the cells that have not expired, among the first `limit` of a range. */
export const countLive = (range: KeySpan, limit: number): Count => Effect.map(expiriesIn(range, limit), liveAmong)

/** Returns the ranges of a queue's delayed items: those that are due, and the others. */
export const delayedRanges = (base: Collection<unknown>, cells: QueueCells) =>
  Effect.map(base.now, (now) => {
    const dueEnd = prefixEnd(cells.delayed + encodePart(now))
    return { due: { start: cells.delayed, end: dueEnd }, later: { start: dueEnd, end: prefixEnd(cells.delayed) } }
  })

/** Counts all delayed items or tuples under `prefix` that `retryDelayed` would move up. */
export const countBackoffs = Effect.fnUntraced(function* (
  base: Collection<unknown>,
  prefix: Key,
  isInBackoff: (tx: TxView, item: Item) => boolean
): Effect.fn.Return<number, StoreError, Store> {
  const later = { start: prefixEnd(prefix + encodePart(yield* base.now)), end: prefixEnd(prefix), limit: Infinity }
  return (yield* scan(later, (item, tx) => isInBackoff(tx, item))).found.filter(Boolean).length
})

/**
 * Counts the items that a take can get now. The queue's `size` also has the delayed and the expired ones. So it gives the
 * length of a long list only if all delayed items are counted, and no item was seen that can expire.
 */
export const countWaiting = Effect.fnUntraced(function* (
  base: Collection<unknown>,
  cells: QueueCells,
  size: Effect.Effect<number, StoreError, Store>,
  limit: number
): Effect.fn.Return<Counted, StoreError, Store> {
  const ranges = yield* delayedRanges(base, cells)
  const [all, ready, due, later] = yield* Effect.all(
    [size, expiriesIn(keysWithin(cells.items), limit), expiriesIn(ranges.due, limit), countCells(ranges.later, limit)],
    { concurrency: 4 }
  )
  const counted = liveAmong(ready, due)
  const fitsSize = !later.hasMore && [...ready.found, ...due.found].every((each) => each === "stays")
  return counted.hasMore && fitsSize ? { count: Math.max(counted.count, all - later.count), hasMore: false } : counted
})

/** Returns how many items or tuples count towards the capacity of a queue or a tuple space. */
export const count = (name: string): Effect.Effect<number, StoreError, Store> =>
  Operation.make(Store, "inspect.items", (tx) => new ShardedCapacity(encode([name, null, "capacity"])).count(tx))

const listedBy =
  (read: (base: Collection<any>, tx: TxView, range: Range) => ReadonlyArray<Item>) =>
  <A>(base: Collection<A>, prefix: Key, limit: number, after?: Key) =>
    base.operation("inspect", (tx) => {
      const start = after === undefined ? prefix : prefixEnd(after)
      const items = read(base, tx, { start, end: prefixEnd(prefix), limit: checkLimit(limit) })
      return toUndelivered(base, tx, items, stampOf).map((each, i) => ({ ...each, key: items[i]!.key }))
    })

/** Decodes the first items or tuples whose keys begin with `prefix`, or the next ones `after` a key. */
export const listed = listedBy((_, tx, range) => tx.peek(range))

/** Like `listed`, and skips the expired ones. */
export const unexpiredListed = listedBy(liveItems)

/** Decodes the items of a queue that takes would get next. */
export const waiting = <A>(base: Collection<A>, cells: QueueCells, limit: number) =>
  base.operation("inspect", (tx) =>
    toUndelivered(
      base,
      tx,
      cells.findAvailable(tx, limit, (range) => liveItems(base, tx, range)),
      stampOf
    )
  )
