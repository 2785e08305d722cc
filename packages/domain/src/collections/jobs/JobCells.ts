/**
 * Reads and writes the jobs of a `DJobs` queue in the store, and moves them between states: waiting, delayed, active,
 * completed, dead. The functions are synchronous and run inside a transaction.
 *
 * Each job has two cells. One has its id and its content. The other is an entry in the list of its state, ordered by
 * priority or time. The key of the entry follows from the job's record, so a job can be found both by its id and by its
 * position in a list.
 *
 * The store moves entries from the waiting list to the active one (`take`), without changing the job's own cell. So a
 * job whose cell says `waiting` may be active, and its entry tells. The entries of these two lists have a copy of a
 * small job, so that a worker needs no read. Each change of the job writes its entry, too.
 */
import * as Hash from "effect/Hash"
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import { encode, encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { signalPart } from "../../core/keys/Signals.ts"
import { jsonOf } from "../../core/values/JsonValue.ts"
import { Value } from "../../core/values/Value.ts"
import { encodeString } from "../../core/values/ValueCodec.ts"
import { checkRoomToGrow, limitsOf } from "../../transaction/run/refusals.ts"
import type { Item, TxView } from "../../transaction/run/TxView.ts"
import type { Range } from "../../core/commits/Commit.ts"
import { IdleWorkers } from "./IdleWorkers.ts"
import type { Job, State } from "./JobTypes.ts"
import { copyOfJob, type JobContent, decodeJob, type JobRecord, encodeJob, type ListPosition } from "./JobValue.ts"
import { nextTime } from "./StoredCron.ts"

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

/** Characters kept of an error. */
const maxFailureCharacters = 500

/**
 * Most bytes of a job's record without its progress and result. An error has up to 6 bytes per character in JSON.
 * Without this room, a job could not start or end.
 */
export const maxRecordBytes = 4_096

/** How late a schedule may add each of its jobs, in milliseconds. Older times become one job. */
const maxLateMillis = 60_000

/** Most jobs that one transaction moves because their time has come. */
const maxTimedJobs = 256

/** Largest job that is copied into its entry, in bytes. A worker reads a larger one by its id. */
const maxCopiedBytes = 2_048

/** Most jobs of one take. They stay below `maxTakenBytes`, so a take that finds fewer has emptied the list. */
export const maxTakenJobs = 128

/** The end of the key of an active job's entry. */
export const runSuffix = (session: string, started: number): Key => encodePart(session) + encodePart(started)

/** Shortest and longest wait of a job that this process cannot read, in milliseconds. */
const unreadableMillis = { min: 1_000, max: 60_000 }

/** How often a handler has started. Failures and crashes are counted when they end. */
export const attemptsOf = ({ crashes = 0, failures = 0, state }: JobRecord): number =>
  failures + crashes + (state === "active" || state === "completed" ? 1 : 0)

/** Whether a job has ended permanently. */
export const isDone = ({ state }: JobRecord): boolean => state === "completed" || state === "dead" || state === "used"

/** Whether a job with this id can be added again. */
export const isReplaceable = (record: JobRecord, now: number): boolean =>
  isDone(record) && (record.uniqueUntil ?? 0) <= now

/** Whether a job that is added with this id runs after this one, whose handler may have read older data. */
export const canRunAgain = ({ state, uniqueUntil = 0 }: JobRecord, now: number): boolean =>
  uniqueUntil <= now && state === "active"

/** The part of a job that determines its position in a list. */
export const listPositionOf = (
  { finishedMillis, priority, readyMillis, session, startedMillis }: Job<unknown>,
  state: State
): ListPosition => ({
  state,
  priority,
  ready: readyMillis,
  session: session ?? "",
  started: startedMillis ?? 0,
  finished: finishedMillis ?? 0
})

/** A job with its id. */
export interface StoredJob extends JobContent {
  readonly id: string
}

interface JobPage {
  readonly jobs: ReadonlyArray<StoredJob>
  readonly isMore: boolean
}

/** JSON has no infinity. */
export const finiteMillis = (millis: number): number => Math.min(millis, Number.MAX_VALUE)

/** Lists in the order of a time. */
export type TimedState = "delayed" | "completed" | "dead" | "used"

/** Bytes of a number in a key. */
const numberLength = 9

const marker = new Value(encodeString("", 0))
/** Whether the value of an entry is a copy of its job. */
export const isCopy = (entry: Value): boolean => entry.size > marker.size

/** A take changes no counter. So waiting and active jobs share one. Active jobs are few, and counted when asked. */
const counterOf = (state: JobRecord["state"]) => (state === "active" ? "waiting" : state)

/** Names a worker among those of all processes. `slot` is unique within the session. */
export interface WorkerName {
  readonly session: string
  readonly slot: string
}

const states = ["waiting", "delayed", "active", "completed", "dead", "used"] as const

export class JobCells {
  /** `(name, true, id)`: the jobs. */
  readonly jobs: Key
  /** `(name, false, state)`: the lists. */
  readonly lists: Readonly<Record<JobRecord["state"], Key>>
  /** `(name, null, "next")`: jobs that were added while the job with their id ran. */
  readonly next: Key
  /** `(name, null, "scheduler", signal)`: which worker watches the clock for all (`Maintenance.ts`). */
  readonly scheduler: Key
  readonly idleWorkers: IdleWorkers
  readonly #counters: Key

  constructor(name: string) {
    this.jobs = encode([name, true])
    this.lists = Object.fromEntries(states.map((state) => [state, encode([name, false, state])])) as typeof this.lists
    this.next = encode([name, null, "next"])
    this.scheduler = encode([name, null, "scheduler"]) + signalPart(name)
    this.idleWorkers = new IdleWorkers(name)
    this.#counters = encode([name, null])
  }

  // One job ----------------------------------------------------------------------------------------------------------

  /** Returns the job with this id. */
  getJob(tx: TxView, id: string): StoredJob | undefined {
    const stored = tx.get(this.jobs + encodePart(id))
    if (stored === undefined) return undefined
    const job = { id, ...decodeJob(stored) }
    if (job.record.state !== "waiting") return job
    const waitingKey = this.listKey(id, job.record)
    if (tx.get(waitingKey) !== undefined) return job
    const start = this.lists.active + waitingKey.slice(this.lists.waiting.length)
    return this.#asActive(tx.range({ start, end: prefixEnd(start), limit: 1 })[0]!.key, job)
  }

  /** Returns the job whose entry in the active list has this key, if it is still there. */
  activeJob(tx: TxView, key: Key): StoredJob | undefined {
    const entry = tx.get(key)
    return entry && this.jobOfEntry(tx, "active", { key, value: entry })
  }

  /** Returns the job of an entry. `undefined` if it is gone, which can't be if the transaction has read the entry. */
  jobOfEntry(tx: TxView, state: JobRecord["state"], { key, value }: Item): StoredJob | undefined {
    const id = this.#idAt(state, key)
    const stored = isCopy(value) ? value : tx.get(this.jobs + encodePart(id))
    if (stored === undefined) return undefined
    const job = { id, ...decodeJob(stored) }
    return state === "active" ? this.#asActive(key, job) : job
  }

  /** Adds the run that the key of an active entry names. */
  #asActive(key: Key, { id, record, value }: StoredJob): StoredJob {
    const sessionAt = this.lists.active.length + 2 * numberLength + encodePart(id).length
    const { next, part: session } = decodePart(key, sessionAt)
    const started = decodePart(key, next).part as number
    return { id, value, record: { ...record, state: "active", session: session as string, started } }
  }

  /** Lets the store make the first `count` waiting jobs active, at the commit. */
  take(tx: TxView, count: number, session: string, started: number): void {
    tx.take(this.lists.waiting, count, this.lists.active, runSuffix(session, started))
  }

  /**
   * Returns the active entries whose run begins with `run`. Adds nothing to the read set, because other workers change
   * this list all the time.
   */
  activeEntries(tx: TxView, run: Key): ReadonlyArray<Item> {
    const { active } = this.lists
    return tx
      .peek({ start: active, end: prefixEnd(active) })
      .filter(({ key }) => key.startsWith(run, decodePart(key, active.length + 2 * numberLength).next))
  }

  /** The key of a job in the list of its state: by priority, time and run, as far as these matter to the state. */
  listKey(id: string, { finished, priority, ready, session, started, state, uniqueUntil }: ListPosition): Key {
    const list = this.lists[state]
    const idPart = encodePart(id)
    if (state === "waiting") return list + encodePart(priority) + encodePart(ready) + idPart
    if (state === "active")
      return list + encodePart(priority) + encodePart(ready) + idPart + runSuffix(session!, started!)
    return list + encodePart(state === "delayed" ? ready : state === "used" ? uniqueUntil! : finished!) + idPart
  }

  /** The id in the key of an entry. */
  #idAt(state: JobRecord["state"], key: Key): string {
    let at = this.lists[state].length
    if (state === "waiting" || state === "active") at = decodePart(key, at).next
    return decodePart(key, at + numberLength).part as string
  }

  /** Writes a job that a caller has given. Throws `StoreError` (`LimitExceeded`) if its record would have no room. */
  put(tx: TxView, before: StoredJob | undefined, after: StoredJob & { readonly value: Value }): void {
    checkRoomToGrow(tx, this.jobs, after.value, maxRecordBytes)
    this.replace(tx, before, after)
  }

  /** Replaces a job, and moves its entry. `before`: the job with this id so far. */
  replace(tx: TxView, before: StoredJob | undefined, after: StoredJob): void {
    const from = before === undefined ? undefined : this.listKey(before.id, before.record)
    const to = this.listKey(after.id, after.record)
    const { state } = after.record
    const stored = encodeJob(after)
    if (from !== undefined && from !== to) tx.delete(from)
    if (state === "waiting" || state === "active") tx.set(to, stored.size > maxCopiedBytes ? marker : copyOfJob(stored))
    else if (from !== to) tx.set(to, marker)
    if (before === undefined || counterOf(before.record.state) !== counterOf(state)) {
      if (before !== undefined) this.#adjustCount(tx, before.record.state, -1)
      this.#adjustCount(tx, state, 1)
    }
    if (state === "waiting" && from !== to) this.idleWorkers.wakeOne(tx)
    tx.set(this.jobs + encodePart(after.id), stored)
  }

  /** Changes the record of a job, and moves its entry. If the job is done, the next one with its id takes its place. */
  move(tx: TxView, job: StoredJob, record: JobRecord): void {
    const next = isDone(record) ? this.#takeNext(tx, job) : undefined
    this.replace(tx, job, next ?? { id: job.id, value: job.value, record })
  }

  /** Adds a job that starts when the active one with its id is done. Does nothing if there is such a job already. */
  putNext(tx: TxView, active: StoredJob, next: JobContent & { readonly value: Value }): void {
    if (active.record.hasNext === true) return
    checkRoomToGrow(tx, this.jobs, next.value, maxRecordBytes)
    tx.set(this.next + encodePart(active.id), encodeJob(next))
    this.move(tx, active, { ...active.record, hasNext: true })
  }

  #takeNext(tx: TxView, { id, record }: StoredJob): StoredJob | undefined {
    if (record.hasNext !== true) return undefined
    const stored = tx.get(this.next + encodePart(id))
    if (stored === undefined) return undefined
    tx.delete(this.next + encodePart(id))
    return { id, ...decodeJob(stored) }
  }

  /** Deletes a job, and the next one with its id. */
  delete(tx: TxView, job: StoredJob): void {
    if (job.record.hasNext === true) tx.delete(this.next + encodePart(job.id))
    tx.delete(this.listKey(job.id, job.record))
    this.#adjustCount(tx, job.record.state, -1)
    tx.delete(this.jobs + encodePart(job.id))
  }

  #adjustCount(tx: TxView, state: JobRecord["state"], delta: number): void {
    if (state !== "used") tx.add(this.#counters + encodePart(counterOf(state)), delta)
  }

  /** Fetches all counts in one round trip. Busy workers would change them between two. */
  prefetchCounts(tx: TxView): void {
    const counters = ["waiting", "delayed", "completed", "dead"].map((state) => this.#counters + encodePart(state))
    tx.prefetch(counters, [{ start: this.lists.active, end: prefixEnd(this.lists.active) }])
  }

  count(tx: TxView, state: State): number {
    if (state === "active") return tx.range({ start: this.lists.active, end: prefixEnd(this.lists.active) }).length
    return tx.counter(this.#counters + encodePart(state)) - (state === "waiting" ? this.count(tx, "active") : 0)
  }

  /** Returns jobs of a list, from `start` and before `end`. */
  listJobs(
    tx: TxView,
    state: JobRecord["state"],
    { end = prefixEnd(this.lists[state]), limit, start = this.lists[state] }: Partial<Range>
  ): ReadonlyArray<StoredJob> {
    const entries = tx.range({ start, end, limit })
    const ids = entries.filter(({ value }) => !isCopy(value)).map(({ key }) => this.#idAt(state, key))
    if (ids.length > 1) {
      tx.prefetch(
        ids.map((id) => this.jobs + encodePart(id)),
        []
      )
    }
    return entries.map((entry) => this.jobOfEntry(tx, state, entry)!)
  }

  /**
   * Returns the first jobs of a list by time, until a time. `isMore`: whether others follow. At most `maxTimedJobs`, and
   * no more than one transaction can write again.
   */
  listUntil(tx: TxView, state: TimedState, millis: number): JobPage {
    const jobs: Array<StoredJob> = []
    const end = this.#endAfter(state, millis)
    // A schedule writes its value twice, and the caller may write other jobs.
    const maxBytes = limitsOf(tx).requestBytes / 4
    let bytes = 0
    let start = this.lists[state]
    // Begins with few, because they may be too large for one response of the store.
    for (let limit = 16; limit > 0; limit = Math.min(2 * limit, maxTimedJobs - jobs.length)) {
      const page = this.listJobs(tx, state, { start, end, limit })
      for (const job of page) {
        if (bytes > maxBytes) return { jobs, isMore: true }
        jobs.push(job)
        const size = job.value?.size ?? 0
        bytes += size < maxCopiedBytes ? 2 * size : size
      }
      if (page.length < limit) return { jobs, isMore: false }
      start = successor(this.listKey(page.at(-1)!.id, page.at(-1)!.record))
    }
    return { jobs, isMore: true }
  }

  /** Returns the time of the first job in a list after `millis`. */
  nextTimeAfter(tx: TxView, state: TimedState, millis: number): number | undefined {
    const list = this.lists[state]
    const next = tx.range({ start: this.#endAfter(state, millis), end: prefixEnd(list), limit: 1 })[0]
    return next === undefined ? undefined : this.timeAt(state, next.key)
  }

  /** The time in the key of an entry, in whole milliseconds. */
  timeAt(state: TimedState, key: Key): number {
    return Math.floor(decodePart(key, this.lists[state].length).part as number)
  }

  /** The end of a list's part until `millis`. Times within that millisecond have fractions. */
  #endAfter(state: TimedState, millis: number): Key {
    return this.lists[state] + encodePart(millis + 1)
  }

  // States -----------------------------------------------------------------------------------------------------------

  /** Makes delayed jobs ready whose time has come. Returns whether more are due. */
  makeDueJobsReady(tx: TxView): boolean {
    const { isMore, jobs } = this.listUntil(tx, "delayed", tx.nowMillis())
    for (const job of jobs) this.makeJobReady(tx, job, job.record.ready)
    return isMore
  }

  /** Makes a job ready. A schedule adds a job, and waits for its next time. */
  makeJobReady(tx: TxView, job: StoredJob, ready: number): void {
    const { id, record, value } = job
    const { cron, priority } = record
    if (cron === undefined) return this.move(tx, job, { ...record, state: "waiting", ready })
    const now = tx.nowMillis()
    const jobId = `${id}@${new Date(ready).toISOString()}`
    const added: JobRecord = { state: "waiting", priority, added: now, ready }
    const before = this.getJob(tx, jobId)
    // `retry` may come at the very time whose job already runs.
    if (before?.record.state === "active") this.putNext(tx, before, { value: value!, record: added })
    else this.replace(tx, before, { id: jobId, value, record: added })
    const next = nextTime(cron, Math.max(ready, now - maxLateMillis))
    if (next === undefined) this.delete(tx, job)
    else this.move(tx, job, { ...record, ready: next })
  }

  /** Starts a delayed, completed or dead job as if it was new. */
  restart(tx: TxView, job: StoredJob): void {
    const { added, cron, hasNext, priority, uniqueUntil } = job.record
    const ready = tx.nowMillis()
    if (cron === undefined) this.move(tx, job, { state: "waiting", priority, added, ready, uniqueUntil, hasNext })
    else this.makeJobReady(tx, job, ready)
  }

  /** Delays a job that this process cannot read, by a quarter of the time since it was added, within limits. */
  delayUnreadable(tx: TxView, job: StoredJob): void {
    const now = tx.nowMillis()
    const { max, min } = unreadableMillis
    const wait = Math.min(max, Math.max(min, (now - job.record.added) / 4))
    this.move(tx, job, { ...withoutRun(job.record), state: "delayed", ready: now + wait })
  }

  /** Ends a run whose handler has failed. The job is retried after a backoff, or dead if there is none. */
  endFailed(tx: TxView, job: StoredJob, failure: string, backoffMillis: number | undefined): void {
    const now = tx.nowMillis()
    const { failures = 0, firstFailed = now } = job.record
    const counted = { failures: failures + 1, firstFailed, failure: failure.slice(0, maxFailureCharacters) }
    const after = { ...withoutRun(job.record), ...counted }
    if (backoffMillis === undefined) this.move(tx, job, { ...after, state: "dead", finished: now })
    else {
      const ready = finiteMillis(now + backoffMillis)
      this.move(tx, job, { ...after, state: backoffMillis === 0 ? "waiting" : "delayed", ready })
    }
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
    if (this.schedulerOf(tx)?.session === session) tx.delete(this.scheduler)
    const suspects = jobs.filter(({ record: { crashes = 0 } }) => crashes + 1 >= maxCrashes / 2)
    for (const job of jobs) {
      const crashes = (job.record.crashes ?? 0) + 1
      const backoff = backoffAfterCrash(crashes, session + job.id)
      const failure = "the process that ran it ended, or sent no heartbeat for its lease"
      const after = { ...withoutRun(job.record), crashes, failure }
      if (crashes >= maxCrashes && suspects.length === 1)
        this.move(tx, job, { ...after, state: "dead", finished: tx.nowMillis() })
      else if (backoff === 0) this.move(tx, job, { ...after, state: "waiting" })
      else this.move(tx, job, { ...after, state: "delayed", ready: tx.nowMillis() + backoff })
    }
    // An entry that fits no job would be found again for ever.
    for (const key of keys) tx.delete(key)
    return keys.length
  }

  /** Returns the worker that watches the clock for all. */
  schedulerOf(tx: TxView): WorkerName | undefined {
    const stored = tx.get(this.scheduler)
    return stored && (jsonOf(stored) as WorkerName)
  }

  /** Deletes a job that is done. Its id may stay taken for a while, or the next job with this id takes its place. */
  removeFinished(tx: TxView, job: StoredJob): void {
    const next = this.#takeNext(tx, job)
    if (next !== undefined) return this.replace(tx, job, next)
    const { added, priority, ready, state, uniqueUntil = 0 } = job.record
    if (state === "used" || uniqueUntil <= tx.nowMillis()) return this.delete(tx, job)
    const record: JobRecord = { state: "used", priority, added, ready, uniqueUntil }
    this.replace(tx, job, { id: job.id, value: undefined, record })
  }
}

/** A record without its run. */
export const withoutRun = ({ progress: _1, session: _2, started: _3, ...record }: JobRecord): JobRecord => record
