/**
 * Reads the first items of a queue or a tuple space, so that `weft problems` can find late work and dead letters. It
 * decodes no value, so it needs no Schema. Consumers change these cells all the time, so the reads stay out of the read
 * set.
 */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Collection, isExpiredNow } from "../../data/collections/base/Collection.ts"
import { liveItems } from "../../data/collections/base/Items.ts"
import { ShardedCapacity } from "../../data/collections/base/ShardedCapacity.ts"
import type { QueueCells } from "../../data/collections/queue/QueueCells.ts"
import { checkLimit, toUndelivered } from "../../data/leases/DeadLetters.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { type Key, prefixEnd, type Stamp } from "../../core/keys/Key.ts"
import { encode } from "../../core/keys/KeyCodec.ts"
import { decodeFrom } from "../../core/keys/KeyDecode.ts"
import { historyOf } from "../../core/values/ValueMetadata.ts"
import { inSmallSteps } from "../../stm/store/StepLimit.ts"
import { Store } from "../../stm/store/Store.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import * as Operation from "../../stm/operations/Operation.ts"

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
}

export interface Items {
  readonly waiting: ReadonlyArray<Found>
  readonly delayed: ReadonlyArray<Found>
  readonly inFlight: ReadonlyArray<Lease>
  readonly dead: ReadonlyArray<Found>
}

export const none: Items = { waiting: [], delayed: [], inFlight: [], dead: [] }

type Read = Effect.Effect<Items, StoreError, Store>

/** The maximum number of dead letters, of delayed items and of items in flight that are read. */
export const maxItems = 50

const firstCellsUnder = (start: Key, limit: number) => ({ start, end: prefixEnd(start), limit })

// The cast is right, because the stamp is the only object in the key of an item.
const stampOf = (key: Key) => decodeFrom(key, 0).findLast((part) => typeof part === "object") as Stamp

export const summarizeItem = ({ key, value }: Item): Found => {
  const { deliveries, error } = historyOf(value)
  return { version: stampOf(key).version, failure: error, deliveries }
}

const leasesOf = (tx: TxView, range: Range): ReadonlyArray<Lease> => {
  const keys = tx.peek(range).map(({ key }) => key)
  tx.prefetch(keys, [])
  return keys.map((key) => ({ key, version: tx.versionOf(key) })).filter(({ version }) => version > 0)
}

const unexpired = (tx: TxView, items: ReadonlyArray<Item>) => items.filter(({ value }) => !isExpiredNow(tx, value))

/** Returns the time at which the delayed item or tuple at `key` is due. */
export const dueMillisOf = (key: Key, prefix: Key): number => Number(decodeFrom(key, prefix.length)[0])

const delayedIn = (tx: TxView, range: Range): ReadonlyArray<Found> =>
  unexpired(tx, tx.peek(range)).map((item) => ({
    ...summarizeItem(item),
    dueMillis: dueMillisOf(item.key, range.start)
  }))

/**
 * Returns the first items in each section of a queue. `waiting` has the first ready and the first delayed one. The
 * layout of the keys is that of `QueueCells`.
 */
export const ofQueue = (name: string): Read =>
  inSmallSteps(maxItems, (limit) =>
    Operation.make(Store, "inspect.items", (tx) => {
      const section = (part: string, maxCells = 1) => firstCellsUnder(encode([name, false, part]), maxCells)
      const [ready, delayed] = [firstCellsUnder(encode([name, true]), 1), section("delayed", limit)]
      const [inFlight, dead] = [section("inFlight", limit), section("dead", limit)]
      tx.prefetch([], [ready, delayed, inFlight, dead])
      const later = delayedIn(tx, delayed)
      return {
        waiting: [...unexpired(tx, tx.peek(ready)).map(summarizeItem), ...later.slice(0, 1)],
        delayed: later,
        inFlight: leasesOf(tx, inFlight),
        dead: tx.peek(dead).map(summarizeItem)
      }
    })
  )

/** Like `ofQueue`, for the tuple space with these key prefixes. */
export const ofSpace = (keys: Readonly<Record<"tuples" | "delayed" | "inFlight" | "dead", Key>>): Read =>
  inSmallSteps(maxItems, (limit) =>
    Operation.make(Store, "inspect.tuples", (tx) => {
      const [oldest, inFlight, dead] = [
        firstCellsUnder(keys.tuples, 1),
        firstCellsUnder(keys.inFlight, limit),
        firstCellsUnder(keys.dead, limit)
      ]
      const delayed = firstCellsUnder(keys.delayed, limit)
      tx.prefetch([], [oldest, delayed, inFlight, dead])
      const later = delayedIn(tx, delayed)
      return {
        waiting: [...tx.peek(oldest).map(summarizeItem), ...later.slice(0, 1)],
        delayed: later,
        inFlight: leasesOf(tx, inFlight),
        dead: tx.peek(dead).map(summarizeItem)
      }
    })
  )

/** Returns how many items or tuples count towards the capacity of a queue or a tuple space. */
export const count = (name: string): Effect.Effect<number, StoreError, Store> =>
  Operation.make(Store, "inspect.items", (tx) => new ShardedCapacity(encode([name, null, "capacity"])).count(tx))

/** Decodes the first items or tuples whose keys begin with `prefix`, or the next ones `after` a key. */
export const listed = <A>(base: Collection<A>, prefix: Key, limit: number, after?: Key) =>
  base.operation("inspect", (tx) => {
    const start = after === undefined ? prefix : prefixEnd(after)
    const items = tx.peek({ start, end: prefixEnd(prefix), limit: checkLimit(limit) })
    return toUndelivered(base, tx, items, stampOf).map((each, i) => ({ ...each, key: items[i]!.key }))
  })

/** Decodes the first items or tuples whose keys begin with `prefix`, and skips the expired ones. */
export const unexpiredListed = <A>(base: Collection<A>, prefix: Key, limit: number) =>
  base.operation("inspect", (tx) =>
    toUndelivered(base, tx, liveItems(base, tx, firstCellsUnder(prefix, limit)), stampOf)
  )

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
