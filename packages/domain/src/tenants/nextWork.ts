/**
 * Finds out when each job queue of a tenant next needs a worker, which is when the tenant must wake (`waking.ts`). It
 * reads the store, so it also covers the queues of workflows, and queues for which this process has no worker.
 *
 * Due jobs are *stuck* if the workers don't run them: their queue has no worker, or no process can read them. So a cell
 * of the queue notes when to try these jobs again, and until then they are not due. That cell is valid only while the
 * same jobs are at the head of the queue, and the queue's controls (pause, hold, limits) stay the same.
 */
import * as Effect from "effect/Effect"
import { kinds } from "../admin/inspect/collections.ts"
import type { StoreError } from "../backend/StoreError.ts"
import { maxSkewMillis } from "../backend/time/clockWarnings.ts"
import * as InboxCells from "../core/InboxCells.ts"
import { type Key, prefixEnd } from "../core/keys/Key.ts"
import { encode } from "../core/keys/KeyCodec.ts"
import { murmur3 } from "../core/keys/murmur3.ts"
import { jsonOf, jsonValue } from "../core/values/JsonValue.ts"
import { isOfOtherProcess, recoverAbandoned } from "../data/sessions/SessionWatch.ts"
import type { TxView } from "../stm/kernel/TxView.ts"
import * as Operation from "../stm/operations/Operation.ts"
import { Store } from "../stm/store/Store.ts"
import { storedSchedules } from "../work/jobs/operations/repeat.ts"
import type { JobMetadata } from "../work/jobs/stored/JobValue.ts"
import { JobStates } from "../work/jobs/stored/states/JobStates.ts"
import { isBusy } from "../work/jobs/stored/states/schedules.ts"
import { controlsKey, controlsOf } from "../work/jobs/stored/limits/controls.ts"
import { hasWrongTime } from "../work/jobs/worker/ClockRepair.ts"
import { limitsOfWorkers, rateLimitEnd } from "../work/jobs/worker/rateLimitEnd.ts"

/** Stuck jobs are tried again after the time for which they have been stuck, but at least this many milliseconds. */
const minStuckMillis = 60_000

/** Jobs that have been stuck for 40 days are not tried again. */
const maxStuckMillis = 40 * 86_400_000

/**
 * A workflow that waits for a signal is a job that is delayed forever. A delay of more than 100 years counts as
 * forever.
 */
const neverMillis = 100 * 365 * 86_400_000

/**
 * The maximum number of unreadable jobs that are skipped to find the next delayed one. A job behind more unreadable
 * jobs than this waits until they are tried again.
 */
const maxSkippedJobs = 1_000

/**
 * The maximum number of schedules of a paused or held queue that wake its tenant. Further schedules miss their times,
 * as during an outage.
 */
const maxPausedSchedules = 100

/** The next work of a queue. */
export interface Work {
  readonly queue: string
  /** By the store's clock. */
  readonly atMillis: number
  /** Milliseconds until `atMillis`. At most 0 if the work is due. */
  readonly inMillis: number
  /** A hash of the first jobs that are due. It changes when the queue makes progress. */
  readonly state: number
  readonly hasActiveJob: boolean
}

interface Stuck {
  readonly state: number
  readonly sinceMillis: number
  readonly untilMillis: number
}

const stuckKey = (queue: string): Key => encode([queue, null, "stuck"])

const readStuck = (tx: TxView, queue: string, state: number): Stuck | undefined => {
  const stored = tx.get(stuckKey(queue))
  // The cast is right, because only `markStuck` writes this cell.
  const stuck = stored && (jsonOf(stored) as Stuck)
  return stuck?.state === state && stuck.sinceMillis <= tx.nowMillis() + maxSkewMillis ? stuck : undefined
}

const headRange = (start: Key, limit = 1) => ({ start, end: prefixEnd(start), limit })

const inboxOf = ({ name }: JobStates) => InboxCells.rangeOf(name, "waiting").start

type TimedItem = readonly [identity: string, millis: number]

/** Returns the first job of each list that needs a worker, with its time. */
const firstJobs = (tx: TxView, cells: JobStates): ReadonlyArray<TimedItem> => {
  const skipped = Math.min(tx.counter(cells.setAsideCounter), maxSkippedJobs)
  const delayed = cells.listJobs(tx, "delayed", { limit: skipped + 1 })
  const readable = delayed.filter(({ metadata }) => metadata.setAside === undefined)
  // Each try gives an unreadable job another time, which is no progress. So only its id counts.
  const unreadable = delayed.flatMap(({ id, metadata }) => (metadata.setAside === undefined ? [] : [id]))
  const timeOf = (metadata: JobMetadata) => (hasWrongTime(metadata, tx.nowMillis()) ? 0 : Math.floor(metadata.ready))
  return [
    ...tx.range(headRange(cells.lists.waiting)).map(({ key }): TimedItem => [key, rateLimitEnd(tx, cells.name, key)]),
    ...tx.range(headRange(inboxOf(cells))).map(({ key }): TimedItem => [key, 0]),
    ...readable.slice(0, 1).map(({ id, metadata }): TimedItem => [id + metadata.ready, timeOf(metadata)]),
    ...unreadable.toSorted().map((id): TimedItem => [id, 0])
  ]
}

/**
 * Returns the next time of each schedule, because schedules add jobs during a pause, too. Leaves out a schedule that
 * would skip that time because its previous job is unfinished. A schedule with `startWithin` always counts, since its
 * previous job may have expired by then.
 */
const scheduledTimes = (tx: TxView, cells: JobStates): ReadonlyArray<TimedItem> =>
  storedSchedules(tx, cells, maxPausedSchedules)
    .filter((each) => each.metadata.schedule!.startWithin !== undefined || !isBusy(tx, cells, each))
    .map(({ id, metadata: { ready } }) => [id + ready, Math.floor(ready)])

/**
 * Returns when to check on an active job. Normally the tenant gets a wake-up when the job's process closes it, or dies.
 * But a worker may run on the store without `Tenants.get`, and then sets no wake-up. So the tenant also wakes to check
 * on the job, at growing intervals.
 */
const nextCheckAt = (tx: TxView, { session, started }: JobMetadata): number => {
  recoverAbandoned(tx, Store)
  const now = tx.nowMillis()
  return isOfOtherProcess(tx, Store, session!) ? now + Math.max(minStuckMillis, now - started!) : now
}

const workOf = (tx: TxView, cells: JobStates): Work => {
  const [queue, now] = [cells.name, tx.nowMillis()]
  const { heldUntilMillis = 0, isPaused } = controlsOf(tx, controlsKey(queue))
  const active = cells.listJobs(tx, "active", { limit: 1 })
  const entries = [
    ...(isPaused ? [] : firstJobs(tx, cells)).map(([id, millis]): TimedItem => [id, Math.max(millis, heldUntilMillis)]),
    ...(isPaused || heldUntilMillis > now ? scheduledTimes(tx, cells) : []),
    ...active.map(({ id, metadata }): TimedItem => [id, nextCheckAt(tx, metadata)]),
    ...cells.onDeadQueue.first(tx, 1).map(({ dueMillis, tag }): TimedItem => [tag + dueMillis, dueMillis])
  ]
  const due = entries.flatMap(([identity, millis]) => (millis <= now ? [identity] : []))
  const state = murmur3([tx.versionOf(controlsKey(queue)), active[0]?.id, ...due].join())
  const retryMillis = readStuck(tx, queue, state)?.untilMillis ?? now
  const atMillis = Math.min(...entries.map(([, millis]) => (millis <= now ? retryMillis : millis)))
  return { queue, atMillis, inMillis: atMillis - now, state, hasActiveJob: active.length > 0 }
}

/**
 * The work of the queues that have any, the earliest first. Run it in a transaction. It takes one round trip for the
 * names of the queues, and one for their first jobs. Waiting and active jobs take a few more.
 */
export const nextWork: Effect.Effect<ReadonlyArray<Work>, StoreError, Store> = Effect.flatMap(kinds, (all) => {
  const queues = [...all].flatMap(([name, kind]) => (kind === "DJobs" ? [new JobStates(name)] : []))
  const keys = queues.flatMap(({ name, setAsideCounter }) => [controlsKey(name), setAsideCounter, stuckKey(name)])
  const listsOf = ({ lists, onDeadQueue }: JobStates) => [lists.active, lists.waiting, lists.delayed, onDeadQueue.list]
  const ranges = queues.flatMap((cells) => [...listsOf(cells), inboxOf(cells)].map((list) => headRange(list)))
  return Operation.make(Store, "tenant.nextWork", (tx) => {
    tx.prefetch(keys, ranges)
    const found = queues.map((cells) => workOf(tx, cells)).filter(({ inMillis }) => inMillis < neverMillis)
    return found.toSorted((a, b) => a.atMillis - b.atMillis)
  })
})

/**
 * Notes that the due jobs of a queue are stuck. Returns `true` if they were not stuck before and the queue has no
 * worker.
 */
export const markStuck = ({ queue, state }: Work): Effect.Effect<boolean, StoreError, Store> =>
  Operation.make(Store, "tenant.putOff", (tx) => {
    const [before, now] = [readStuck(tx, queue, state), tx.nowMillis()]
    // A parked worker does not hold the scheduler's role, so this also checks the local workers.
    const hasWorker =
      limitsOfWorkers.get(tx.store)?.has(queue) === true || new JobStates(queue).schedulerOf(tx) !== undefined
    const isUnserved = before === undefined && !hasWorker
    const sinceMillis = before?.sinceMillis ?? now
    const stuckMillis = Math.max(minStuckMillis, now - sinceMillis)
    const untilMillis = stuckMillis < maxStuckMillis ? now + stuckMillis : Number.MAX_VALUE
    tx.set(stuckKey(queue), jsonValue({ state, sinceMillis, untilMillis } satisfies Stuck))
    return isUnserved
  })
