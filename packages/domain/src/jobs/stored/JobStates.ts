/**
 * Moves the jobs of a `DJobs` queue between their states. Every change passes through `#enter`, `#end` or `delete`, which
 * tell groups and flows. docs/internals/JOBS.md has a diagram.
 */
import * as Hash from "effect/Hash"
import type { Key } from "../../core/keys/Key.ts"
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

/** Crashes after which a job is dead. It may be what kills its processes. */
const maxCrashes = 10

/** Returns a number above 0 and up to 1 that looks random, but follows from `seed`: a transaction may run again. */
export const fractionOf = (seed: string): number => ((Hash.string(seed) & 0xfffffff) + 1) / 2 ** 28

/**
 * Returns how long a job waits after its process has died, in milliseconds. After the first time it starts again at
 * once. Then the backoff is random, at most 4 seconds, and 4 times as long after each further death, up to 18 hours. So
 * the jobs that died together run at different times, and those that are not the reason are completed.
 */
const backoffAfterCrash = (crashes: number, seed: string): number =>
  crashes < 2 ? 0 : 1_000 * 4 ** (Math.min(crashes, maxCrashes - 1) - 1) * fractionOf(seed)

/** How late a schedule that allows overlaps may add each of its jobs, in milliseconds. Older times become one job. */
const maxLateMillis = 60_000

/** Shortest and longest wait of a job that this process cannot read, in milliseconds. */
const unreadableMillis = { min: 1_000, max: 60_000 }

const removed = { state: "removed" }

/** What a job keeps when it starts anew, and what a schedule gives its jobs. */
const optionsOf = ({ group, keepResult, maxAttempts, priority, timeout }: JobRecord) => ({
  priority,
  group,
  timeout,
  maxAttempts,
  keepResult
})

/** An active job that is done. `result` has the fields of its result, if the queue has a Schema for it. */
export interface Completion {
  readonly job: StoredJob
  readonly result: Partial<JobRecord> | undefined
}

export class JobStates extends JobCells {
  // Every change -----------------------------------------------------------------------------------------------------

  /**
   * Adds a job that a caller has given, in the place of `before`. Throws `StoreError`: `LimitExceeded` if its record would
   * have no room, and what `Flows.link` throws.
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
   * Gives a job that is neither active nor done the value and the options of `given`, and drops the next one with its id,
   * which is older. It keeps its parents and children. Unless it `moves` to the time of `given`, it keeps its time and its
   * place in its group. Throws `StoreError` (`LimitExceeded`) if its record would have no room.
   */
  update(tx: TxView, job: StoredJob, given: StoredJob & { readonly value: Value }, moves: boolean): void {
    checkRoomToGrow(tx, this.jobs, given.value, maxRecordBytes)
    const { added, children, group, hasNext, parents, position, ready, slot, state } = job.record
    if (hasNext === true) tx.delete(this.next + encodePart(job.id))
    const record = { ...given.record, added, children, parents }
    if (!moves && group?.key === record.group?.key)
      return this.replace(tx, job, { ...given, record: { ...record, state, ready, group, slot, position } })
    const time = moves ? record : { state: state === "delayed" ? state : ("waiting" as const), ready }
    // It leaves its group before it joins one, which may be the same.
    Groups.leave(tx, this, job, (leaving) => this.erase(tx, leaving))
    this.#enter(tx, undefined, { ...given, record: { ...record, ...time } })
  }

  #add(tx: TxView, before: StoredJob | undefined, job: StoredJob): void {
    if (before !== undefined) this.delete(tx, before)
    this.#enter(tx, undefined, job)
  }

  /** Changes the record of a job. A job that should wait is blocked instead, if its children or its group say so. */
  move(tx: TxView, job: StoredJob, record: JobRecord): void {
    if (isDecided(job.record) && record.state !== job.record.state) this.#endAsDecided(tx, job)
    else if (isDone(record)) JobStates.#tellParents(tx, this.#end(tx, job, record, true))
    else this.#enter(tx, job, { id: job.id, value: job.value, record })
  }

  /**
   * `isPending`: whether a child has not ended, if the caller knows. A job without a given id gets another one each time its
   * operation runs, so a read under that id would never be in memory.
   */
  #enter(tx: TxView, before: StoredJob | undefined, after: StoredJob, isPending?: boolean): void {
    let { record } = after
    // A job that has run, or has a slot, has passed both tests before.
    if (record.state === "waiting" && record.slot === undefined && before?.record.state !== "active") {
      if (record.children !== undefined && (isPending ?? Flows.hasPending(tx, { queue: this.name, id: after.id })))
        record = { ...record, state: "blocked" }
      else if (record.group !== undefined) record = Groups.join(tx, this, record)
    }
    this.replace(tx, before, record === after.record ? after : { ...after, record })
  }

  /**
   * Ends a job. Unless it `isKept`, it is removed at once. The next job with its id takes its place in any case. Returns
   * what `#tellParents` must get.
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

  /** Deletes a job, and the next one with its id. */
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

  /** After a job is gone: the next job with its id takes its place, or else its id and its result may stay for a while. */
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

  /** Kills the parents whose child has ended without a result, and starts those that wait for no child any more. */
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

  /** Completes active jobs. A parent of several of them is looked at once. */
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

  /** Cancels a job that is not done, and drops the next one with its id. An active job stays so until its run ends. */
  cancel(tx: TxView, job: StoredJob): void {
    this.#stop(tx, job, { ...job.record, cancel: job.record.cancel ?? "cancelled" })
  }

  /** Removes a job for a caller. An active one stays until its run ends. */
  remove(tx: TxView, job: StoredJob): void {
    if (job.record.state !== "active") return this.delete(tx, job)
    this.#stop(tx, job, { ...job.record, cancel: "removed", uniqueUntil: undefined })
  }

  #stop(tx: TxView, job: StoredJob, { hasNext, ...record }: JobRecord): void {
    if (hasNext === true) tx.delete(this.next + encodePart(job.id))
    if (record.state === "active") this.replace(tx, job, { ...job, record })
    else this.#endAsDecided(tx, { ...job, record })
  }

  /** Ends a job that is cancelled or removed, or delays one that is put off. Its last run does not count. */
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

  /** Adds a job that starts when the active one with its id is done. It replaces one that was added before. */
  putNext(tx: TxView, active: StoredJob, next: JobContent & { readonly value: Value }): void {
    checkRoomToGrow(tx, this.jobs, next.value, maxRecordBytes)
    tx.set(this.next + encodePart(active.id), encodeJob(next))
    if (active.record.hasNext !== true) this.move(tx, active, { ...active.record, hasNext: true })
  }

  /** Returns the job that starts when this one is done. */
  nextOf(tx: TxView, { id, record }: StoredJob): StoredJob | undefined {
    if (record.hasNext !== true) return undefined
    const stored = tx.get(this.next + encodePart(id))
    return stored && { id, ...decodeJob(stored) }
  }

  // Schedules --------------------------------------------------------------------------------------------------------

  /** Adds the job of a schedule that is due, or skips this time. Then the schedule waits for its next time, or ends. */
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

  /** The key of the job that must be done before a schedule adds the next one. */
  #lastOf({ id, record: { schedule } }: StoredJob): Key | undefined {
    if (schedule?.last === undefined || schedule.overlap === "allow") return undefined
    return this.jobs + encodePart(scheduledId(id, schedule.last))
  }

  /** Whether a schedule waits for its last job. It does not read that job's entry, which a take would change. */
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
    // `retry` may come at the very time whose job already waits or runs.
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
      // An import delays a cancelled job. Its end changes its parents, which may be among the rest.
      if (job.record.cancel !== undefined) return { count: i + 1, isMore: true }
    }
    return { count: jobs.length, isMore }
  }

  /** Starts a job that is delayed or done as if it was new. A schedule adds a job, and keeps its time. */
  restart(tx: TxView, job: StoredJob, ready = tx.nowMillis()): void {
    const { added, children, hasNext, logged, parents, schedule, slot, trace, uniqueUntil } = job.record
    const kept = { ...optionsOf(job.record), added, uniqueUntil, hasNext, slot, children, parents, logged, trace }
    if (schedule === undefined) return this.move(tx, job, { ...kept, state: "waiting", ready })
    const isBusy = this.#isBusy(tx, job)
    this.#addScheduled(tx, job, ready)
    if (!isBusy) this.move(tx, job, { ...job.record, schedule: { ...schedule, last: ready, skipped: undefined } })
  }

  /** Delays a job that this process cannot read, by a quarter of the time since it was added, within limits. */
  delayUnreadable(tx: TxView, job: StoredJob): void {
    const now = tx.nowMillis()
    const { max, min } = unreadableMillis
    const wait = Math.min(max, Math.max(min, (now - job.record.added) / 4))
    this.move(tx, job, { ...withoutRun(job.record), state: "delayed", ready: now + wait })
  }

  /** Ends a run whose handler has failed. The job is retried after a backoff, or dead if there is none. */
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
    // The next job with its id has taken its place, and keeps why this one died.
    const next = this.getJob(tx, id)
    if (next === undefined) return
    this.replace(tx, next, { ...next, record: { ...next.record, logged: 1 } })
    this.failures.set(tx, id, 1, failure)
  }

  /** Ends a run that does not count, for example after an interruption. The job waits again. */
  endInterrupted(tx: TxView, job: StoredJob): void {
    this.move(tx, job, { ...withoutRun(job.record), state: "waiting" })
  }

  /**
   * Ends the runs of a session that has ended, at most `max` of them. Returns how many. A job that has lost many
   * processes is dead, unless another one that lost many ran beside it. Then nobody knows which of them was the reason.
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
    // An entry that fits no job would be found again for ever.
    for (const key of keys) tx.delete(key)
    return keys.length
  }
}
