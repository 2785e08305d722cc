/**
 * Moves the jobs of a `DJobs` queue between their states. A change of one job can affect others: the next job of its
 * group may start, and so may its parents. So every change of state passes through `#enter`, `#end` or `delete`, which
 * tell groups (`groups.ts`) and parents (`flows.ts`). docs/internals/JOBS.md has a diagram of the states.
 */
import type { Key } from "../../core/keys/Key.ts"
import { murmur3 } from "../../core/keys/murmur3.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import type { Value } from "../../core/values/Value.ts"
import { checkRoomToGrow } from "../../transaction/run/refusals.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import type { Reason } from "./failureOf.ts"
import * as Flows from "./flows.ts"
import * as Groups from "./groups.ts"
import {
  attemptsOf,
  isDecided,
  isDone,
  JobCells,
  maxRecordBytes,
  maxTimedJobs,
  type StoredJob,
  usedUntil,
  withoutRun
} from "./JobCells.ts"
import { decodeJob, encodeJob, type JobContent, type JobRecord } from "./JobValue.ts"
import { finiteMillis } from "./newJob.ts"
import { scheduledId, timeAfter, unlessEnded } from "./StoredSchedule.ts"

/** After so many of its processes have died during its runs, a job is dead. The job itself may be what kills them. */
const maxCrashes = 10

/**
 * Returns a number above 0 and up to 1 that looks random, but follows from `seed`. An operation may run several times
 * and must give the same result, so it can't use real randomness.
 */
export const fractionOf = (seed: string): number => (murmur3(seed) + 1) / 2 ** 32

/**
 * Returns how long a job waits after its process has died, in milliseconds. After its first crash, a job starts again
 * at once.
 *
 * If one job kills its process, the jobs beside it crash, too. If all of them started again together, they would keep
 * crashing together. So from the second crash on the backoff is random: at most 4 seconds, and 4 times as long after
 * each further crash, up to 18 hours. The innocent jobs then run apart from the culprit, and complete.
 */
const backoffAfterCrash = (crashes: number, seed: string): number =>
  crashes < 2 ? 0 : 1_000 * 4 ** (Math.min(crashes, maxCrashes - 1) - 1) * fractionOf(seed)

/**
 * A schedule that allows overlaps catches up on missed times, with a job for each, but only on those within this many
 * milliseconds. All older missed times together give one job.
 */
const maxLateMillis = 60_000

/** Shortest and longest wait of a job that this process cannot read, in milliseconds. */
const unreadableMillis = { min: 1_000, max: 60_000 }

const removed = { state: "removed" }

/** Returns the options of a job. A job keeps them when it is retried, and a schedule passes them on to its jobs. */
const optionsOf = ({ group, keepResult, maxAttempts, priority, timeout }: JobRecord) => ({
  priority,
  group,
  timeout,
  maxAttempts,
  keepResult
})

/**
 * An active job whose handler has succeeded. `result` has the record's fields for the result, if the queue has a Schema
 * for results.
 */
export interface Completion {
  readonly job: StoredJob
  readonly result: Partial<JobRecord> | undefined
}

export class JobStates extends JobCells {
  // Every change -----------------------------------------------------------------------------------------------------

  /**
   * Adds a job that a caller has given, and deletes the job `before` that had its id. Throws `StoreError`:
   * `LimitExceeded` if the value leaves no room for the record, and what `Flows.link` throws.
   */
  put(
    tx: TxView,
    before: StoredJob | undefined,
    job: StoredJob & { readonly value: Value },
    children?: Flows.Children
  ): void {
    checkRoomToGrow(tx, this.jobs, job.value, maxRecordBytes)
    if (children === undefined) return this.#add(tx, before, job)
    if (before !== undefined) this.delete(tx, before)
    const { failure, isPending } = Flows.link(tx, this, job.id, children)
    const record = { ...job.record, children: children.jobs.length }
    if (failure === undefined) this.#enter(tx, undefined, { ...job, record }, isPending)
    else
      this.replace(tx, undefined, { ...job, record: { ...record, state: "dead", failure, finished: tx.nowMillis() } })
  }

  /**
   * Replaces the value and the options of a waiting, delayed or blocked job by those of `given`. The job keeps its
   * parents and children. A next job with its id is dropped, because it is older than `given`.
   *
   * If `moves` is set, the job also takes the time of `given`. Otherwise it keeps its time, and its place in its group
   * if the group stays the same. Throws `StoreError` (`LimitExceeded`) if the value leaves no room for the record.
   */
  update(tx: TxView, job: StoredJob, given: StoredJob & { readonly value: Value }, moves: boolean): void {
    checkRoomToGrow(tx, this.jobs, given.value, maxRecordBytes)
    const { added, children, group, hasNext, parents, position, ready, slot, state } = job.record
    if (hasNext === true) tx.delete(this.next + encodePart(job.id))
    const record = { ...given.record, added, children, parents }
    if (!moves && group?.key === record.group?.key)
      return this.replace(tx, job, { ...given, record: { ...record, state, ready, group, slot, position } })
    const time = moves ? record : { state: state === "delayed" ? state : ("waiting" as const), ready }
    // The job leaves its old group before it joins its new group. If both are the same, it would otherwise wait behind
    // itself.
    Groups.leave(tx, this, job, (leaving) => this.erase(tx, leaving))
    this.#enter(tx, undefined, { ...given, record: { ...record, ...time } })
  }

  #add(tx: TxView, before: StoredJob | undefined, job: StoredJob): void {
    if (before !== undefined) this.delete(tx, before)
    this.#enter(tx, undefined, job)
  }

  /**
   * Gives a job a new record, usually with another state. Two things can override that state. A job that was cancelled,
   * removed or put off during its run ends as was decided then. A job that should wait is blocked instead, if a child
   * is pending or its group is full.
   */
  move(tx: TxView, job: StoredJob, record: JobRecord): void {
    if (isDecided(job.record) && record.state !== job.record.state) this.#endAsDecided(tx, job)
    else if (isDone(record)) JobStates.#tellParents(tx, this.#end(tx, job, record, true))
    else this.#enter(tx, job, { id: job.id, value: job.value, record })
  }

  /**
   * Writes a job that is not done. If the job should wait, but a child is pending or its group is full, blocks it
   * instead.
   *
   * A caller that knows whether a child is pending passes `isPending`. For a new job that is required. A generated id
   * changes each time the operation runs, so a read under that id would be fetched again and again.
   */
  #enter(tx: TxView, before: StoredJob | undefined, after: StoredJob, isPending?: boolean): void {
    let { record } = after
    // A job that comes back from a run, or has a slot of its group, has passed these two checks before.
    if (record.state === "waiting" && record.slot === undefined && before?.record.state !== "active") {
      if (record.children !== undefined && (isPending ?? Flows.hasPending(tx, { queue: this.name, id: after.id })))
        record = { ...record, state: "blocked" }
      else if (record.group !== undefined) record = Groups.join(tx, this, record)
    }
    this.replace(tx, before, record === after.record ? after : { ...after, record })
  }

  /**
   * Ends a job with its final `record`. The job is deleted instead if it is not to be kept (`isKept`), or if a next job
   * with its id takes its place. Returns the parents that no longer wait for this job. The caller must pass them to
   * `#tellParents`.
   */
  #end(tx: TxView, job: StoredJob, record: JobRecord, isKept: boolean): ReadonlyArray<Flows.Settled> {
    const stays = isKept && job.record.hasNext !== true
    const { parents, settled } = Flows.settle(tx, this, job, job.record.cancel === "removed" ? removed : record, stays)
    Groups.leave(tx, this, job, (leaving) => {
      if (!stays) return this.#discard(tx, leaving)
      this.replace(tx, leaving, { ...job, record: { ...record, position: undefined, slot: undefined, parents } })
    })
    if (!stays) this.#fillPlace(tx, job, record)
    return settled
  }

  /** Deletes a job, and the next job with its id. Tells its group and its parents. */
  delete(tx: TxView, job: StoredJob): void {
    const { settled } = Flows.settle(tx, this, job, removed, false)
    if (job.record.hasNext === true) tx.delete(this.next + encodePart(job.id))
    Groups.leave(tx, this, job, (leaving) => this.#discard(tx, leaving))
    JobStates.#tellParents(tx, settled)
  }

  #discard(tx: TxView, job: StoredJob): void {
    this.erase(tx, job)
    if (job.record.children !== undefined) Flows.forgetChildren(tx, this, job.id)
  }

  /**
   * Called when a job was deleted. If there is a next job with its id, that job takes its place. Otherwise, if the id
   * must stay taken or the result readable, a `used` record takes its place.
   */
  #fillPlace(tx: TxView, job: StoredJob, ended = job.record): void {
    const next = this.nextOf(tx, job)
    if (next !== undefined) {
      tx.delete(this.next + encodePart(job.id))
      return this.#enter(tx, undefined, next)
    }
    const { added, finished, keepResult, priority, ready, result, resultShape, state, uniqueUntil } = ended
    if (state === "used" || (uniqueUntil ?? keepResult) === undefined) return
    const kept = state === "completed" && keepResult !== undefined && { finished, keepResult, result, resultShape }
    const record: JobRecord = { state: "used", priority, added, ready, uniqueUntil, ...kept }
    if (usedUntil(record) > tx.nowMillis()) this.replace(tx, undefined, { id: job.id, value: undefined, record })
  }

  /**
   * Updates the parents of jobs that have ended. A parent becomes dead if a child that it needs has ended without a
   * result. A parent that has no pending child left can start. A parent may be in another queue.
   */
  static #tellParents(tx: TxView, settled: ReadonlyArray<Flows.Settled>): void {
    for (const { failure, id, queue } of Flows.parentsToChange(tx, settled)) {
      const states = new JobStates(queue)
      const parent = states.getJob(tx, id)
      if (parent === undefined || isDone(parent.record)) continue
      const { record } = parent
      const now = tx.nowMillis()
      if (failure !== undefined) states.move(tx, parent, { ...record, state: "dead", failure, finished: now })
      else if (record.state === "blocked" && record.position === undefined)
        states.move(tx, parent, { ...record, state: "waiting", ready: now })
    }
  }

  /** Completes active jobs. If several of them have the same parent, that parent is read only once. */
  complete(tx: TxView, completions: ReadonlyArray<Completion>, isKept: boolean): void {
    const finished = tx.nowMillis()
    const settled: Array<Flows.Settled> = []
    for (const { job, result } of completions) {
      const record = { ...job.record, state: "completed", session: undefined, finished, ...result } as const
      if (isDecided(job.record)) this.#endAsDecided(tx, job)
      else settled.push(...this.#end(tx, job, record, isKept))
    }
    JobStates.#tellParents(tx, settled)
  }

  /** Deletes a job that is done, because it was kept long enough. */
  removeFinished(tx: TxView, job: StoredJob): void {
    this.delete(tx, job)
    this.#fillPlace(tx, job)
  }

  /** Fetches what the ends of these jobs read of their groups and parents, in one round trip. */
  prefetchEnds(tx: TxView, records: ReadonlyArray<JobRecord>): void {
    const linked = records.filter(({ group, parents }) => group !== undefined || parents !== undefined)
    if (linked.length === 0) return
    const { keys, ranges } = Flows.readsOfEnds(linked)
    tx.prefetch(keys, [...ranges, ...Groups.readsOfEnds(this, linked)])
  }

  /** Fetches what these jobs read of their groups, children and schedules when they start, in one round trip. */
  prefetchStarts(tx: TxView, jobs: ReadonlyArray<StoredJob>): void {
    const entering = jobs.filter(({ record }) => record.slot === undefined)
    const groups = new Set(entering.flatMap(({ record }) => record.group?.key ?? []))
    const parents = entering.filter(({ record }) => record.children !== undefined)
    tx.prefetch(
      jobs.flatMap((job) => this.#lastOf(job) ?? []),
      [
        ...[...groups].flatMap((key) => Groups.readsOfJoin(this, key)),
        ...parents.map(({ id }) => Flows.lastPending({ queue: this.name, id }, 1))
      ]
    )
  }

  // Cancelling and putting off ---------------------------------------------------------------------------------------

  /**
   * Cancels a job that is not done, and drops the next job with its id. An active job is only marked, and stays active
   * until its run ends.
   */
  cancel(tx: TxView, job: StoredJob): void {
    this.#stop(tx, job, { ...job.record, cancel: job.record.cancel ?? "cancelled" })
  }

  /** Implements `remove` of the queue. An active job is only marked, and is deleted when its run ends. */
  remove(tx: TxView, job: StoredJob): void {
    if (job.record.state !== "active") return this.delete(tx, job)
    this.#stop(tx, job, { ...job.record, cancel: "removed", uniqueUntil: undefined })
  }

  #stop(tx: TxView, job: StoredJob, { hasNext, ...record }: JobRecord): void {
    if (hasNext === true) tx.delete(this.next + encodePart(job.id))
    if (record.state === "active") this.replace(tx, job, { ...job, record })
    else this.#endAsDecided(tx, { ...job, record })
  }

  /**
   * Does what was decided for a job: ends it if it was cancelled or removed, or delays it if it was put off. Its last
   * run does not count as an attempt.
   */
  #endAsDecided(tx: TxView, job: StoredJob): void {
    const { cancel, postponed, ...record } = withoutRun(job.record)
    const now = tx.nowMillis()
    if (cancel !== undefined) {
      const { progress } = job.record
      const ended: JobRecord = { ...record, progress, state: "cancelled", finished: now }
      return JobStates.#tellParents(tx, this.#end(tx, job, ended, cancel === "cancelled"))
    }
    const ready = postponed!
    this.#enter(tx, job, { ...job, record: { ...record, state: ready > now ? "delayed" : "waiting", ready } })
  }

  // The next job with an id ------------------------------------------------------------------------------------------

  /** Stores a next job, which starts when the job `active` with the same id is done. Replaces an earlier next job. */
  putNext(tx: TxView, active: StoredJob, next: JobContent & { readonly value: Value }): void {
    checkRoomToGrow(tx, this.jobs, next.value, maxRecordBytes)
    tx.set(this.next + encodePart(active.id), encodeJob(next))
    if (active.record.hasNext !== true) this.move(tx, active, { ...active.record, hasNext: true })
  }

  /** Returns the next job with this job's id, if there is any. */
  nextOf(tx: TxView, { id, record }: StoredJob): StoredJob | undefined {
    if (record.hasNext !== true) return undefined
    const stored = tx.get(this.next + encodePart(id))
    return stored && { id, ...decodeJob(stored) }
  }

  // Schedules --------------------------------------------------------------------------------------------------------

  /**
   * Handles a schedule that is due. Adds its job, or skips this time if its last job is not done. Then delays the
   * schedule until its next time, or deletes it if there is none.
   */
  #runSchedule(tx: TxView, job: StoredJob): void {
    const { ready } = job.record
    const before = job.record.schedule!
    const isSkipped = this.#isBusy(tx, job)
    if (!isSkipped) this.#addScheduled(tx, job, ready)
    const schedule = isSkipped
      ? { ...before, skipped: (before.skipped ?? 0) + 1 }
      : { ...before, last: ready, skipped: undefined }
    const after = Math.max(ready, tx.nowMillis() - (schedule.overlap === "skip" ? 0 : maxLateMillis))
    const next = unlessEnded(schedule, timeAfter(schedule, after))
    if (next === undefined) this.delete(tx, job)
    else this.move(tx, job, { ...job.record, ready: next, schedule })
  }

  /** Returns the key of a schedule's last job, if that job must be done before the schedule adds another. */
  #lastOf({ id, record: { schedule } }: StoredJob): Key | undefined {
    if (schedule?.last === undefined || schedule.overlap === "allow") return undefined
    return this.jobs + encodePart(scheduledId(id, schedule.last))
  }

  /**
   * Whether a schedule must skip its time, because its last job is not done. Reads only that job's own cell. Reading
   * its entry, too, would conflict with the worker that takes the job.
   */
  #isBusy(tx: TxView, schedule: StoredJob): boolean {
    const last = this.#lastOf(schedule)
    const stored = last === undefined ? undefined : tx.get(last)
    return stored !== undefined && !isDone(decodeJob(stored).record)
  }

  /** Adds the job for a time of a schedule. */
  #addScheduled(tx: TxView, schedule: StoredJob, ready: number): void {
    const id = scheduledId(schedule.id, ready)
    const record: JobRecord = { ...optionsOf(schedule.record), state: "waiting", added: tx.nowMillis(), ready }
    const before = this.getJob(tx, id)
    // The id of a scheduled job contains its time. `retry` of the schedule may come in the very millisecond of a job
    // that exists. If that job runs, the new job follows it. If it still waits, it serves for both.
    if (before?.record.state === "active") this.putNext(tx, before, { value: schedule.value!, record })
    else if (before === undefined || isDone(before.record)) this.#add(tx, before, { id, value: schedule.value, record })
  }

  // States -----------------------------------------------------------------------------------------------------------

  /** Makes delayed jobs ready whose time has come. Returns how many, and whether more are due. */
  makeDueJobsReady(tx: TxView, max = maxTimedJobs): { readonly count: number; readonly isMore: boolean } {
    const { isMore, jobs } = this.listUntil(tx, "delayed", tx.nowMillis(), max)
    if (jobs.length > 1) this.prefetchStarts(tx, jobs)
    for (const [i, job] of jobs.entries()) {
      if (job.record.schedule === undefined) this.move(tx, job, { ...job.record, state: "waiting" })
      else this.#runSchedule(tx, job)
      // A job that was being cancelled during an export is imported as delayed, and ends here. That can change its
      // parents, which may be among the remaining jobs of this batch. Their records would be outdated, so the batch
      // stops.
      if (job.record.cancel !== undefined) return { count: i + 1, isMore: true }
    }
    return { count: jobs.length, isMore }
  }

  /**
   * Implements `retry`: makes a job that is delayed or done wait again, and resets its attempts. For a schedule, adds a
   * job now instead. The schedule's next time stays as it is.
   */
  restart(tx: TxView, job: StoredJob, ready = tx.nowMillis()): void {
    const { added, children, hasNext, logged, parents, schedule, slot, trace, uniqueUntil } = job.record
    const kept = { ...optionsOf(job.record), added, uniqueUntil, hasNext, slot, children, parents, logged, trace }
    if (schedule === undefined) return this.move(tx, job, { ...kept, state: "waiting", ready })
    const isBusy = this.#isBusy(tx, job)
    this.#addScheduled(tx, job, ready)
    if (!isBusy) this.move(tx, job, { ...job.record, schedule: { ...schedule, last: ready, skipped: undefined } })
  }

  /**
   * Delays a job that this process can't decode, so that another process can take it. The delay is a quarter of the
   * job's age, within `unreadableMillis`. So a job that no process can read is tried less and less often.
   */
  delayUnreadable(tx: TxView, job: StoredJob): void {
    const now = tx.nowMillis()
    const { max, min } = unreadableMillis
    const wait = Math.min(max, Math.max(min, (now - job.record.added) / 4))
    this.move(tx, job, { ...withoutRun(job.record), state: "delayed", ready: now + wait })
  }

  /**
   * Ends a run whose handler has failed. The job is retried after `backoffMillis`. If that is `undefined`, the job is
   * dead.
   */
  endFailed(tx: TxView, job: StoredJob, reason: Reason, backoffMillis: number | undefined): void {
    const now = tx.nowMillis()
    const { failures = 0, firstFailed = reason.finished } = job.record
    const counted = { failures: failures + 1, firstFailed }
    if (backoffMillis === undefined) this.#endAttempt(tx, job, reason, { ...counted, state: "dead", finished: now })
    else {
      const ready = finiteMillis(now + backoffMillis)
      this.#endAttempt(tx, job, reason, { ...counted, state: backoffMillis === 0 ? "waiting" : "delayed", ready })
    }
  }

  /** Ends a run that has failed or crashed, and logs why. */
  #endAttempt(tx: TxView, job: StoredJob, reason: Reason, fields: Partial<JobRecord>): void {
    const { id, record } = job
    const logged = (record.logged ?? 0) + 1
    this.move(tx, job, { ...withoutRun(record), ...fields, failure: reason.message, logged })
    if (isDecided(record)) return
    const failure = { attempt: attemptsOf(record), started: record.started!, session: record.session!, ...reason }
    if (fields.state !== "dead" || record.hasNext !== true) return this.failures.set(tx, id, logged, failure)
    // The job has died, and the next job with its id has replaced it. The failure is logged under the new job, because
    // it would otherwise leave no trace.
    const next = this.getJob(tx, id)
    if (next === undefined) return
    this.replace(tx, next, { ...next, record: { ...next.record, logged: 1 } })
    this.failures.set(tx, id, 1, failure)
  }

  /**
   * Ends a run that does not count as an attempt, for example after an interruption. The job waits again at its old
   * position.
   */
  endInterrupted(tx: TxView, job: StoredJob): void {
    this.move(tx, job, { ...withoutRun(job.record), state: "waiting" })
  }

  /**
   * Ends up to `max` runs of a session that has ended, and returns how many. Each counts as a crash of its job.
   *
   * A job with `maxCrashes` crashes is dead, because it probably kills its processes. But if another job with many
   * crashes ran beside it, either job may be the culprit. Then both are retried.
   */
  endAbandoned(tx: TxView, session: string, max: number): number {
    const keys = this.activeEntries(tx, encodePart(session))
      .slice(0, max)
      .map(({ key }) => key)
    tx.prefetch([...keys, this.scheduler], [])
    const jobs = keys.flatMap((key) => this.activeJob(tx, key) ?? [])
    this.idleWorkers.removeSession(tx, session)
    this.cancelledRuns.removeSession(tx, session)
    if (this.schedulerOf(tx)?.session === session) tx.delete(this.scheduler)
    const suspects = jobs.filter(({ record: { crashes = 0 } }) => crashes + 1 >= maxCrashes / 2)
    for (const job of jobs) {
      const crashes = (job.record.crashes ?? 0) + 1
      const backoff = backoffAfterCrash(crashes, session + job.id)
      const message = "the process that ran it ended, or sent no heartbeat for its lease"
      const now = tx.nowMillis()
      const end = (fields: Partial<JobRecord>) =>
        this.#endAttempt(tx, job, { isCrash: true, finished: now, message, cause: message }, { ...fields, crashes })
      if (crashes >= maxCrashes && suspects.length === 1) end({ state: "dead", finished: now })
      else end(backoff === 0 ? { state: "waiting" } : { state: "delayed", ready: now + backoff })
    }
    // Normally these entries are gone by now. But a damaged entry that belongs to no job would stay, and the cleanup
    // would find it again for ever.
    for (const key of keys) tx.delete(key)
    return keys.length
  }
}
