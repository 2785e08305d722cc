/**
 * Removes the finished jobs that were kept long enough, and stores how long that is. A queue's workers do the removal.
 * Once the queue has no worker, any process does it in a sweep.
 *
 * Each new worker stores its options. During a deploy, the older workers then remove nothing that the newest would keep.
 */
import { type Key, prefixEnd } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { perCollection } from "../../../../core/SystemKeys.ts"
import { jsonOf, jsonValue } from "../../../../core/values/JsonValue.ts"
import type { Value } from "../../../../core/values/Value.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import type { TimedState } from "../JobKeys.ts"
import { sweepLastValues } from "../LastValues.ts"
import * as Gates from "../limits/gates.ts"
import { JobStates } from "./JobStates.ts"

/** A finished state, and how long jobs in that state are kept, in milliseconds. */
export type Kept = readonly [TimedState, number]

/** How often some process checks whether a queue still has a worker, in milliseconds. */
export const sweepIntervalMillis = 86_400_000

export const retentionKey = (name: string): Key => perCollection.retention + encodePart(name)

/** What is stored for one state. */
export interface Retention {
  readonly state: TimedState
  /** The options of the newest worker. */
  readonly keepMillis: number
  readonly maxCount: number
  /** How long a sweep keeps the jobs. Older workers raise this to their own time, because the newest may have left. */
  readonly sweepMillis: number
}

/** JSON has `null` for `Infinity`. */
type Row = readonly [state: TimedState, sweepMillis: number | null, keepMillis: number | null, maxCount: number | null]

const rowsOf = (all: ReadonlyArray<Retention>): ReadonlyArray<Row> =>
  all.map(({ keepMillis, maxCount, state, sweepMillis }) => [state, sweepMillis, keepMillis, maxCount])

export const retentionOf = (stored: Value | undefined): ReadonlyArray<Retention> =>
  // The cast is right, because only `storeRetention` writes this cell.
  (stored === undefined ? [] : (jsonOf(stored) as ReadonlyArray<Row>)).map(
    ([state, sweepMillis, keepMillis, maxCount]) => ({
      state,
      keepMillis: keepMillis ?? Infinity,
      maxCount: maxCount ?? Infinity,
      sweepMillis: sweepMillis ?? Infinity
    })
  )

export const storedRetention = (tx: TxView, name: string): ReadonlyArray<Retention> =>
  retentionOf(tx.get(retentionKey(name)))

export const storeRetention = (tx: TxView, name: string, all: ReadonlyArray<Retention>): void =>
  tx.set(retentionKey(name), jsonValue(rowsOf(all)))

/** Whether the stored retention equals `all`. */
export const hasRetention = (tx: TxView, name: string, all: ReadonlyArray<Retention>): boolean =>
  JSON.stringify(rowsOf(storedRetention(tx, name))) === JSON.stringify(rowsOf(all))

/** Removes up to `max` jobs of a state that were kept long enough. Returns whether there are more. */
export const removeOld = (tx: TxView, cells: JobStates, [state, keepMillis]: Kept, max: number): boolean => {
  if (keepMillis === Number.POSITIVE_INFINITY) return false
  const { isMore, jobs } = cells.listUntil(tx, state, tx.nowMillis() - keepMillis, max)
  for (const job of jobs) cells.removeFinished(tx, job)
  return isMore
}

const firstIn = (tx: TxView, start: Key): Key | undefined => tx.peek({ start, end: prefixEnd(start), limit: 1 })[0]?.key

/**
 * Removes old jobs, and the expired pauses and rate-limit records of groups (`gates.ts`). Does nothing if the queue has
 * a scheduler, the worker that would do this. Returns the time of the next sweep.
 */
const sweepFinished = (tx: TxView, cells: JobStates, max: number): number => {
  const { name } = cells
  const laterMillis = tx.nowMillis() + sweepIntervalMillis
  tx.prefetch([cells.scheduler, retentionKey(name)], [])
  if (cells.schedulerOf(tx) !== undefined) return laterMillis
  const kept = storedRetention(tx, name).flatMap(({ state, sweepMillis }): Array<Kept> =>
    sweepMillis < Infinity ? [[state, sweepMillis]] : []
  )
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

/** Sweeps the finished jobs of a queue, and the last values of its ids. Returns the time of the next sweep. */
export const sweepJobs = (tx: TxView, name: string, max: number): number => {
  const cells = new JobStates(name)
  const nextMillis = sweepFinished(tx, cells, max)
  // The pass must see the jobs that this sweep removes.
  const pass = nextMillis <= tx.nowMillis() ? "more" : sweepLastValues(tx, cells, max)
  return Math.min(nextMillis, tx.nowMillis() + { more: 0, later: sweepIntervalMillis, none: Infinity }[pass])
}
