/**
 * A *sweep* removes what has expired in a collection, an election or a barrier, and knows only its name. This file has
 * the sweep for each kind. `reminders.ts` calls it, perhaps in a process of another application, which has neither the
 * Schemas nor the options.
 *
 * A user of a server can cause the sweep of a collection that it may write. So a sweep changes only what that user
 * could change itself.
 */
import * as Schema from "effect/Schema"
import { Collection, type Hooks } from "../collections/base/Collection.ts"
import * as Items from "../collections/base/Items.ts"
import { ShardedCapacity } from "../collections/base/ShardedCapacity.ts"
import { evictCounters } from "../collections/counters/evictCounters.ts"
import { rangeWithin } from "../collections/map/stored/IndexRegistry.ts"
import { MapIndexes } from "../collections/map/indexes/MapIndexes.ts"
import { TotalCounters } from "../collections/map/stored/TotalCells.ts"
import { QueueCells } from "../collections/queue/QueueCells.ts"
import { Retention } from "../collections/topic/Retention.ts"
import { cellPrefix, type Generation, indexCellsPrefix, splitIndexCell } from "../../core/commits/Generations.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encodePart, stampLength } from "../../core/keys/KeyCodec.ts"
import { decode, decodePart } from "../../core/keys/KeyDecode.ts"
import * as Coordination from "../../core/locks/CoordinationCells.ts"
import { graceMillis } from "../../core/ReminderCells.ts"
import { shared } from "../../core/SystemKeys.ts"
import { expiryOf } from "../../core/values/ValueMetadata.ts"
import { sweepJobs } from "../../work/jobs/stored/states/retention.ts"
import { redeliveryOf } from "../leases/redelivery.ts"
import { KeyOf } from "../schema/keys/Key.ts"
import { isBeingDropped } from "../schema/registry/importMark.ts"
import { type Description, readStored } from "../schema/registry/SchemaCells.ts"
import { refuseDuringRestore } from "../../stm/store/restoreMarker.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { continuePass } from "./pass.ts"

/** What can't be swept now is tried again after this time, in milliseconds. */
export const laterMillis = 86_400_000

const never = Number.POSITIVE_INFINITY

/**
 * Removes up to about `limit` expired items. Returns the time at which to sweep again, in milliseconds since 1970. That
 * is the present time if expired items are left, and `undefined` or `never` if no further sweep is needed.
 */
type Sweep = (tx: TxView, base: Collection<unknown>, limit: number) => number | undefined

/**
 * Sweeps a map. Three groups of its cells matter here:
 * - The entries, under `entryPrefix`.
 * - The expiry cells, under `expiryPrefix`. Each entry that expires has one, and they are ordered by the expiry time.
 * - The index cells, which make up the indexes that the application has declared (`mapIndexes`).
 *
 * Only the application's code can compute the index cells of an entry. So if the map has indexes, this removes the
 * entries first, and then searches the indexes for cells without an entry (`pass.ts`). This also removes the
 * empty counters of totals.
 */
const sweepMap: Sweep = (tx, { index: expiryPrefix, items: entryPrefix, meta, name }, limit) => {
  const hooks: Hooks = {
    beforeChange: (tx, key, before, after) => mapIndexes.update(tx, key, before, after),
    beforeRemovals: (tx, removed) => mapIndexes.prefetchRemovals(tx, removed)
  }
  const base = new Collection<unknown>({ name, kind: "DMap" }, hooks)
  // A removal decodes no key, so any Schema will do.
  const mapIndexes = new MapIndexes(base, new KeyOf(Schema.String, name))
  const generations = mapIndexes.registry.list(tx)
  if (generations.length === 0) return Items.evictSome(base, tx, limit)
  const totals = generations.filter(({ isTotal }) => isTotal === true)
  const nextOfTotals = totals.map((total) => new TotalCounters(base, total).removeEmpty(tx, limit))
  const next = continuePass(tx, base, limit, {
    // The pass finds the expired entries by going through their expiry cells.
    items: expiryPrefix,
    isOrdered: true,
    expiryOf: ({ key }) => decodePart(key, expiryPrefix.length).part as number,
    remove: (expired) => {
      Items.evictExpired(base, tx, expired.length)
      // These removals leave notes about lowered counts (`TotalCells.ts`), but `base` sets no reminders for them.
      if (totals.length > 0) nextOfTotals.push(tx.nowMillis() + graceMillis)
    },
    indexCells: indexCellsPrefix(meta),
    // Returns the key of the entry that an index cell points to.
    itemOf: (cell) => entryPrefix + splitIndexCell(cell, decodePart(cell.key, meta.length).next).entrySuffix
  })
  const hasMoreFlags = generations.some((each) => removeStaleFlagsIfEmpty(tx, meta, each, limit))
  return hasMoreFlags ? tx.nowMillis() : Math.min(next, ...nextOfTotals)
}

/**
 * A *stale flag* says that an index may still have cells for an earlier value of an entry (`Generations.ts`). An index
 * without any cells needs no such flags, so this removes up to `limit` of them. Returns true if it has reached that
 * limit, so that more may be left.
 */
const removeStaleFlagsIfEmpty = (tx: TxView, meta: Key, generation: Generation, limit: number): boolean => {
  // Returns the range of the first cells of one kind. The kind "by" is the index cells, and "stale" the stale flags.
  const first = (kind: "by" | "stale", limit: number) => ({ ...rangeWithin(cellPrefix(meta, kind, generation)), limit })
  if (generation.state !== "ready" || generation.isTotal === true) return false
  // The peek keeps the sweep of an index that is in use from conflicting with its writers.
  const isInUse = tx.peek(first("by", 1)).some(({ key }) => !tx.hasWritten(key))
  if (isInUse || tx.range(first("by", 1)).length > 0) return false
  const staleFlags = tx.range(first("stale", limit))
  for (const { key } of staleFlags) tx.delete(key)
  return staleFlags.length === limit
}

/**
 * Returns when to sweep again because of the items in flight. Such an item is not removed while it is handled. But it
 * may be requeued with its old expiry time, and must be removed then.
 */
const nextInFlight = (tx: TxView, start: Key, limit: number): number => {
  const times = tx.peek({ start, end: prefixEnd(start), limit }).map(({ value }) => expiryOf(value) ?? never)
  return Math.max(Math.min(...times), tx.nowMillis() + graceMillis)
}

const sweepQueue: Sweep = (tx, base, limit) => {
  // The sweep doesn't know the queue's options. Removing expired items needs no capacity, deliveries or backoff.
  const cells = new QueueCells(base, undefined, redeliveryOf("a queue", {}))
  const { keys, next } = cells.findExpired(tx, limit)
  cells.evict(tx, keys)
  return Math.min(next, nextInFlight(tx, cells.inFlight, limit))
}

/** `SpaceKeys.ts` of `@weft/tuplespace` describes these cells. */
const sweepTuples: Sweep = (tx, base, limit) => {
  const next = continuePass(tx, base, limit, {
    items: base.items,
    isOrdered: false,
    expiryOf: ({ value }) => expiryOf(value) ?? never,
    remove: (expired) => {
      tx.prefetch(expired, [])
      const stored = expired.filter((key) => tx.get(key) !== undefined)
      for (const key of stored) tx.delete(key)
      new ShardedCapacity(base.meta + encodePart("capacity")).release(tx, stored.length)
    },
    indexCells: base.index,
    itemOf: ({ key }) => base.items + key.slice(-stampLength)
  })
  return Math.min(next, nextInFlight(tx, base.meta + encodePart("flight"), limit))
}

const byKind = new Map<string, Sweep>([
  ["DCounterByKey", evictCounters],
  ["DJobs", (tx, { name }, limit) => sweepJobs(tx, name, limit)],
  ["DMap", sweepMap],
  ["DPriorityQueue", sweepQueue],
  ["DPriorityQueue (highest first)", sweepQueue],
  ["DQueue", sweepQueue],
  ["DRef", (tx, { items }) => Items.evictCell(tx, items)],
  ["DSet", (tx, base, limit) => Items.evictSome(base, tx, limit)],
  ["DTopic", (tx, base, limit) => new Retention(base).evictFront(tx, limit)],
  ["TupleSpace", sweepTuples]
])

/** The name may belong to another kind of collection by now, so the kind is read in the same transaction. */
const sweepCollection = (tx: TxView, name: string, limit: number): number | undefined => {
  const { history, registered } = readStored(tx, name)
  const schema = registered.findLast(({ number }) => !history.dropped.includes(number))
  if (schema === undefined || isBeingDropped(history)) return undefined
  const { kind } = JSON.parse(schema.text) as Description
  const ofKind = byKind.get(kind)
  // A newer version of Weft may know the kind.
  return ofKind === undefined ? tx.nowMillis() + laterMillis : ofKind(tx, new Collection({ name, kind }), limit)
}

/**
 * Removes the cell that an election or a barrier leaves behind, once it is old and not in use. For an election, that
 * cell has the last term. For a barrier, it has the *generation*: how often the barrier has released its callers. (That
 * is unrelated to the generation of an index.) If the cell must stay, returns the time at which to check again.
 */
const sweepUnused = <A extends { readonly atMillis: number }>(
  tx: TxView,
  key: Key,
  isInUse: (stored: A) => boolean
) => {
  refuseDuringRestore(tx)
  const value = tx.get(key)
  if (value === undefined) return undefined
  const stored = Coordination.fromValue<A>(value)
  const endMillis = (isInUse(stored) ? tx.nowMillis() : stored.atMillis) + Coordination.keepUnusedMillis
  if (endMillis > tx.nowMillis()) return endMillis
  tx.delete(key)
  return undefined
}

/**
 * Removes some of what has expired in `subject`, the key by which a reminder names a collection, an election or a
 * barrier. Returns the time at which to sweep again, in milliseconds since 1970, or `undefined` if there is no need.
 */
export const sweep = (tx: TxView, subject: Key, limit: number): number | undefined => {
  if (subject.startsWith(shared.elections))
    // An election is in use while the cleanup action of its leader's lock exists.
    return sweepUnused<Coordination.TermValue>(tx, subject, ({ actionKey }) => tx.get(actionKey) !== undefined)
  if (subject.startsWith(shared.barriers)) {
    // The generation is the last cell of a barrier. The cells before it belong to callers that wait at the barrier, or
    // have just been released. So the barrier is in use if there is any cell before the generation.
    const generationKey = Coordination.generationKey(subject)
    return sweepUnused(tx, generationKey, () => tx.range({ start: subject, end: generationKey, limit: 1 }).length > 0)
  }
  const [name] = decode(subject)
  const { changeCount } = tx
  const next = typeof name === "string" ? sweepCollection(tx, name, limit) : tx.nowMillis() + laterMillis
  if (next === undefined || next === never) return undefined
  // A corrupt or forged cell may look due, and yet not be removed. So if more is due but nothing has changed, wait a
  // while. Otherwise the sweep would repeat without end.
  const isStuck = next <= tx.nowMillis() && tx.changeCount === changeCount
  return isStuck ? tx.nowMillis() + graceMillis : next
}
