/**
 * Adds the jobs of schedules, for `JobStates.ts`. A schedule is stored as a delayed job that is due at the schedule's
 * next time.
 */
import * as Effect from "effect/Effect"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { isDone, JobCells } from "../JobCells.ts"
import type { Given, StoredJob } from "../JobKeys.ts"
import type { JobMetadata } from "../JobValue.ts"
import { scheduledMetadata } from "../newJob.ts"
import {
  maxCountedTimes,
  scheduledId,
  scheduleOfJob,
  type StoredSchedule,
  timeAfter,
  timesBetween,
  unlessEnded,
  withZoneAt
} from "../times/StoredSchedule.ts"
import * as Flows from "./flows.ts"

/** What this needs of `JobStates`. */
interface States extends JobCells {
  put(tx: TxView, before: StoredJob | undefined, job: Given, children?: Flows.Children): void
  putNext(tx: TxView, first: StoredJob, given: Given): void
  move(tx: TxView, job: StoredJob, metadata: JobMetadata): void
  delete(tx: TxView, job: StoredJob): void
  endIfExpired(tx: TxView, job: StoredJob): boolean
}

/**
 * Without `catchUp`, a schedule that allows overlaps adds a job for each missed time within this many milliseconds. All
 * older missed times together give one job.
 */
const maxLateMillis = 60_000

/**
 * Handles a schedule that is due: adds jobs, or skips times. Then delays the schedule until its next time, or deletes
 * it if there is none. Returns whether it has changed the previous job.
 */
export const runSchedule = (tx: TxView, cells: States, due: StoredJob, pageSize: number): boolean => {
  const job = wake(tx, cells, due)
  const hasEndedLast = endExpiredLast(tx, cells, job)
  const hasChangedLast =
    job.metadata.schedule!.catchUp === undefined ? addOrSkip(tx, cells, job) : catchUp(tx, cells, job, pageSize)
  return hasEndedLast || hasChangedLast
}

/** Adds the job that is due, unless the previous job is not done or the new job would miss its deadline. */
const addOrSkip = (tx: TxView, cells: States, job: StoredJob): boolean => {
  const { ready } = job.metadata
  const { stored: before, timed } = withZoneAt(job.metadata.schedule!, ready)
  const oldest = tx.nowMillis() - (before.startWithin ?? Number.POSITIVE_INFINITY)
  const mustWait = ready >= oldest && isBusy(tx, cells, job)
  const failing = mustWait ? giveLastAttempt(tx, cells, lastOf(job)!) : undefined
  const isSkipped = ready < oldest || (mustWait && failing === undefined)
  if (!isSkipped) addScheduled(tx, cells, job, ready, failing)
  const caughtUp = Math.max(ready, tx.nowMillis() - (before.overlap === "skip" ? 0 : maxLateMillis))
  // If this time was too long ago, a later one that was missed may still be within its deadline.
  const after = ready < oldest ? Math.ceil(oldest) - 1 : caughtUp
  const why = isSkipped && mustWait ? "its last job is not done" : "no worker was there in time"
  const missed = countMissed(tx, cells.name, job.id, timed, isSkipped ? ready : timeAfter(timed, ready), after, why)
  const schedule = isSkipped
    ? { ...before, skipped: (before.skipped ?? 0) + missed }
    : { ...before, last: ready, skipped: missed || undefined }
  const next = unlessEnded(timed, timeAfter(timed, after))
  if (next === undefined) cells.delete(tx, job)
  else cells.move(tx, job, { ...job.metadata, ready: next, schedule })
  return failing !== undefined
}

/**
 * Adds the jobs of the oldest times within the window of `catchUp`: a page of them, or one if they must not overlap.
 *
 * In that case the schedule then waits for the end of that job (`wakeAfter`). It is also due at its next time in the
 * future. That gives a failing job its last attempt.
 */
const catchUp = (tx: TxView, cells: States, job: StoredJob, pageSize: number): boolean => {
  const [now, { ready }] = [tx.nowMillis(), job.metadata]
  const { stored: before, timed } = withZoneAt(job.metadata.schedule!, ready)
  const windowMillis = Math.min(before.catchUp!, before.startWithin ?? Number.POSITIVE_INFINITY)
  const after = Math.max(ready, Math.ceil(now - windowMillis)) - 1
  const why = "they are older than its `catchUp` or `startWithin` allows"
  const missed = countMissed(tx, cells.name, job.id, timed, ready, after, why)
  const following = (time: number) => unlessEnded(timed, timeAfter(timed, time))
  let next = following(after)
  const mustWait = isBusy(tx, cells, job)
  // A job has until the first time after it was added, however old its own time is.
  const isOverdue = ({ added }: JobMetadata) => (timeAfter(timed, added) ?? now) <= now
  // The next time keeps its place in the backlog, so its job is added only after that last attempt.
  const isFailing = mustWait && giveLastAttempt(tx, cells, lastOf(job)!, isOverdue) !== undefined
  const count = before.overlap === "allow" ? pageSize : Number(!mustWait)
  const times: Array<number> = []
  for (; next !== undefined && next <= now && times.length < count; next = following(next)) times.push(next)
  JobCells.prefetchJobs(
    tx,
    times.map((time) => [cells, scheduledId(job.id, time)])
  )
  for (const time of times) addScheduled(tx, cells, job, time)
  const skipped = (times.length === 0 ? (before.skipped ?? 0) : 0) + missed
  const schedule = { ...before, last: times.at(-1) ?? before.last, skipped: skipped || undefined }
  if (next === undefined) cells.delete(tx, job)
  else if (before.overlap === "allow" || next > now) cells.move(tx, job, { ...job.metadata, ready: next, schedule })
  else {
    const backlog = { next, last: schedule.last! }
    cells.move(tx, job, { ...job.metadata, ready: timeAfter(timed, now) ?? now + 1, backlog, schedule })
  }
  return (mustWait && askForWakeUp(tx, cells, lastOf(job)!)) || isFailing
}

/** A job from before `catchUp` was set, or from an import, lacks `wakesSchedule`. Returns whether this has set it. */
const askForWakeUp = (tx: TxView, cells: States, id: string): boolean => {
  const last = cells.getJob(tx, id, false)
  if (last === undefined || last.metadata.wakesSchedule === true) return false
  cells.replace(tx, last, { ...last, metadata: { ...last.metadata, wakesSchedule: true } })
  return true
}

/**
 * Returns the time of a schedule's next job. A stored `backlog` may be outdated, because 8045a955e added jobs without
 * clearing it. `ready` is before the backlog only if a clock that was ahead has stored both, and `ClockRepair` has
 * corrected `ready`.
 */
export const nextTimeOf = ({ backlog, ready, schedule }: JobMetadata): number =>
  backlog !== undefined && backlog.last === schedule!.last ? Math.min(backlog.next, ready) : ready

/** Makes a schedule with a backlog due. Returns the schedule as it is stored afterwards. */
const wake = (tx: TxView, cells: States, job: StoredJob): StoredJob => {
  if (job.metadata.backlog === undefined) return job
  const ready = nextTimeOf(job.metadata)
  const woken = { id: job.id, value: job.value, metadata: { ...job.metadata, ready, backlog: undefined } }
  cells.replace(tx, job, woken)
  return woken
}

/** Returns the id of the schedule that may be waiting for the end of this job. */
const waitingFor = ({ id, metadata }: Omit<StoredJob, "value">): string | undefined =>
  metadata.wakesSchedule === true && !isDone(metadata) ? scheduleOfJob(id) : undefined

/** Called when a job has ended, or was removed or replaced. `job` is as it was stored before. */
export const wakeAfter = (tx: TxView, cells: States, job: StoredJob): void => {
  const id = waitingFor(job)
  const schedule = id === undefined ? undefined : cells.getJob(tx, id, false)
  if (schedule !== undefined) wake(tx, cells, schedule)
}

/** Fetches what `wakeAfter` reads for these jobs. */
export const prefetchWakes = (tx: TxView, cells: JobCells, jobs: ReadonlyArray<Omit<StoredJob, "value">>): void => {
  if (!jobs.some(waitingFor)) return
  const schedules = jobs.flatMap((job) => waitingFor(job) ?? []).map((id) => [cells, id] as const)
  JobCells.prefetchJobs(tx, schedules)
}

const maxCountOf = ({ times }: StoredSchedule): number => (typeof times === "number" ? Infinity : maxCountedTimes)

/**
 * Counts the time `first` and the later ones up to `until`, which get no job, and warns of them. The schedule's next
 * job resets `skipped`, so only the log keeps the loss.
 */
export const countMissed = (
  tx: TxView,
  queue: string,
  id: string,
  schedule: StoredSchedule,
  first: number | undefined,
  until: number,
  why: string
): number => {
  if (first === undefined || first > Math.min(until, schedule.end ?? until)) return 0
  const missed = Math.min(1 + timesBetween(schedule, first, until), maxCountOf(schedule))
  const isCut = missed === maxCountOf(schedule)
  const count = `${isCut ? "at least " : ""}${missed} ${missed === 1 ? "time" : "times"}`
  const message = `Job queue ${JSON.stringify(queue)}: schedule ${JSON.stringify(id)} has missed ${count} from ${new Date(first).toISOString()} on, because ${why}. A missed time gets no job`
  const effect = Effect.annotateLogs(Effect.logWarning(message), { queue, schedule: id })
  tx.onCommit({ effect, allowsRequeue: true })
  return missed
}

/**
 * Ends the last job of a schedule if it has missed its deadline, so that the schedule skips no time because of it.
 * Returns whether it has done so.
 */
const endExpiredLast = (tx: TxView, cells: States, schedule: StoredJob): boolean =>
  isBusy(tx, cells, schedule) && endExpired(tx, cells, lastOf(schedule)!)

/**
 * Ends a scheduled job if it has missed its deadline. The job may be waiting for the last attempt of its predecessor
 * (`giveLastAttempt`). If the job ended first, the schedule's new job could run concurrently with that attempt. So the
 * predecessor must expire first. Returns whether any job has ended.
 */
const endExpired = (tx: TxView, cells: States, id: string): boolean => {
  const job = cells.peekJob(tx, id)
  if (job === undefined) return false
  const [earlier] = job.metadata.children === undefined ? [] : Flows.list(tx, { queue: cells.name, id })
  if (earlier?.child.state !== "pending") return cells.endIfExpired(tx, job)
  if (!endExpired(tx, cells, earlier.child.id)) return false
  endExpired(tx, cells, id)
  return true
}

/**
 * A job that keeps failing would make its schedule skip times for as long as it is retried. So when the schedule is
 * due again, such a job gets one last attempt, without its backoff. Returns it as a child, so that the schedule's new
 * job waits for it. Returns `undefined` if the job has never failed, or is not overdue.
 */
const giveLastAttempt = (
  tx: TxView,
  cells: States,
  id: string,
  isOverdue?: (metadata: JobMetadata) => boolean
): Flows.Children | undefined => {
  // Read the job's entry only if it has a first failure. A worker may be rewriting that entry all the time, so the
  // read is likely to conflict.
  const last = tx.get(cells.failures.keyOf(id, 1)) && cells.getJob(tx, id, false)
  if (last === undefined || isOverdue?.(last.metadata) === false) return undefined
  if ((last.metadata.parents?.length ?? 0) >= Flows.maxParents) return undefined
  const metadata = { ...last.metadata, isLastAttempt: true }
  if (metadata.state === "delayed") cells.move(tx, last, { ...metadata, state: "waiting", ready: tx.nowMillis() })
  else cells.replace(tx, last, { ...last, metadata })
  return { jobs: [{ queue: cells.name, id }], onFailure: "continue" }
}

/** Returns the id of a schedule's last job, if that job must be done before the schedule adds another. */
export const lastOf = ({ id, metadata: { schedule } }: StoredJob): string | undefined => {
  if (schedule?.last === undefined || schedule.overlap === "allow") return undefined
  return scheduledId(id, schedule.last)
}

/**
 * Whether a schedule must skip its time, because its last job is not done. Reads only that job's *locator*, the cell
 * under its id that says where it is. Reading its entry, too, would conflict with the worker that takes the job.
 */
export const isBusy = (tx: TxView, cells: JobCells, schedule: StoredJob): boolean => {
  const last = lastOf(schedule)
  const state = last === undefined ? undefined : cells.locatedState(tx, last)
  return state !== undefined && !isDone({ state })
}

/** Adds the job for a time of a schedule. It starts `after` the last job, if that is given. */
const addScheduled = (tx: TxView, cells: States, schedule: StoredJob, ready: number, after?: Flows.Children): void => {
  const id = scheduledId(schedule.id, ready)
  const metadata = scheduledMetadata(tx, schedule.metadata, ready)
  const value = cells.getValue(tx, schedule)
  // Only an incomplete import leaves a schedule without a value.
  if (value === undefined) return
  const job = { id, metadata, value }
  const before = cells.getJob(tx, id)
  // The id of a scheduled job contains its time. `retry` of the schedule may come in the same millisecond as an
  // existing job. If that job runs, the new job follows it. If it still waits, no second job is added.
  if (before?.metadata.state === "active") cells.putNext(tx, before, job)
  else if (before === undefined || isDone(before.metadata)) cells.put(tx, before, job, after)
}

/** Implements `retry` of a schedule: adds a job for the time `ready`. The schedule's next time stays as it is. */
export const runNow = (tx: TxView, cells: States, given: StoredJob, ready: number): void => {
  const job = wake(tx, cells, given)
  endExpiredLast(tx, cells, job)
  const wasBusy = isBusy(tx, cells, job)
  addScheduled(tx, cells, job, ready)
  const schedule = { ...job.metadata.schedule!, last: ready, skipped: undefined }
  if (!wasBusy) cells.move(tx, job, { ...job.metadata, schedule })
}
