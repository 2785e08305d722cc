/**
 * Removes the finished jobs that were kept long enough. A queue's *scheduler* does that: the one worker that does its
 * timed work (`Scheduler.ts`). The scheduler also stores how long it keeps them, so that any process can go on in a
 * sweep when the queue has no worker any more.
 */
import { type Key, prefixEnd } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { perCollection } from "../../../../core/SystemKeys.ts"
import { jsonOf, jsonValue } from "../../../../core/values/JsonValue.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { TimedState } from "../JobKeys.ts"
import * as Gates from "../limits/gates.ts"
import { JobStates } from "./JobStates.ts"

/** A state of jobs that are done, and how long they are kept, in milliseconds. */
export type Kept = readonly [TimedState, number]

/** How often some process looks whether a queue still has a worker, in milliseconds. */
export const sweepIntervalMillis = 86_400_000

export const retentionKey = (name: string): Key => perCollection.retention + encodePart(name)

const limitedOf = (kept: ReadonlyArray<Kept>) => kept.filter(([, millis]) => Number.isFinite(millis))

export const storeRetention = (tx: TxView, name: string, kept: ReadonlyArray<Kept>): void =>
  tx.set(retentionKey(name), jsonValue(limitedOf(kept)))

/** Whether these are the times that are stored. */
export const hasRetention = (tx: TxView, name: string, kept: ReadonlyArray<Kept>): boolean =>
  JSON.stringify(storedRetention(tx, name)) === JSON.stringify(limitedOf(kept))

const storedRetention = (tx: TxView, name: string): ReadonlyArray<Kept> => {
  const stored = tx.get(retentionKey(name))
  return stored === undefined ? [] : (jsonOf(stored) as ReadonlyArray<Kept>)
}

/**
 * Returns the stored times, each raised to the given one. None falls, so workers that each keep another state longer
 * don't overwrite each other for ever.
 */
export const raisedRetention = (tx: TxView, name: string, kept: ReadonlyArray<Kept>): ReadonlyArray<Kept> => {
  const own = new Map(kept)
  return storedRetention(tx, name).map(([state, millis]) => [state, Math.max(millis, own.get(state) ?? 0)])
}

/** Removes up to `max` jobs of a state that were kept long enough. Returns whether there are more. */
export const removeOld = (tx: TxView, cells: JobStates, [state, keepMillis]: Kept, max: number): boolean => {
  if (keepMillis === Number.POSITIVE_INFINITY) return false
  const { isMore, jobs } = cells.listUntil(tx, state, tx.nowMillis() - keepMillis, max)
  for (const job of jobs) cells.removeFinished(tx, job)
  return isMore
}

const firstIn = (tx: TxView, start: Key): Key | undefined => tx.peek({ start, end: prefixEnd(start), limit: 1 })[0]?.key

/**
 * Removes old jobs, and the holds and recorded starts of groups that are over, unless the queue has a scheduler.
 * Returns when more is due.
 */
export const sweepJobs = (tx: TxView, name: string, max: number): number => {
  const cells = new JobStates(name)
  const laterMillis = tx.nowMillis() + sweepIntervalMillis
  tx.prefetch([cells.scheduler, retentionKey(name)], [])
  if (cells.schedulerOf(tx) !== undefined) return laterMillis
  const kept = storedRetention(tx, name)
  // A damaged entry may survive its removal, and would be found again without end. So more is due only if the first
  // entry is really gone.
  const hasMore = (each: Kept) => {
    const first = firstIn(tx, cells.lists[each[0]])
    return first !== undefined && removeOld(tx, cells, each, max) && tx.get(first) === undefined
  }
  if (kept.some(hasMore) || Gates.removeLapsed(tx, cells, max)) return tx.nowMillis()
  const isInUse = [cells.lists.active, cells.groups.lapses].some((start) => firstIn(tx, start) !== undefined)
  const times = kept.map(([state, keepMillis]) => (cells.nextTimeAfter(tx, state, -1) ?? Infinity) + keepMillis)
  return isInUse ? laterMillis : Math.max(laterMillis, Math.min(...times))
}
