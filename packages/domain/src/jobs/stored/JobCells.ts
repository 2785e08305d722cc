/**
 * Reads and writes the jobs of a `DJobs` queue in the store. The functions are synchronous and run inside a transaction.
 * `JobStates.ts` decides what follows from a change.
 *
 * Each job has two cells. The job's *own cell* is under its id, and has its record and its value. Its *entry* is in the
 * list of its state, which is ordered by priority or time. The key of the entry follows from the record, so a job can
 * be found both by its id and by its position in a list.
 *
 * A take must not conflict, so the store itself moves entries from the waiting list to the active list (`take`). The
 * store can't change the job's own cell in that step. So a job whose record says `waiting` may be active, and only its
 * entry tells.
 *
 * The entries of waiting, active and blocked jobs hold a copy of the job if it is small. A worker thus gets its jobs
 * with the reply to its take, and needs no read. Each change of a job also writes its entry.
 */
import { type Key, prefixEnd, successor } from "../../core/keys/Key.ts"
import { encode, encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { signalPart } from "../../core/keys/Signals.ts"
import { jsonOf } from "../../core/values/JsonValue.ts"
import { fromCounter, Value } from "../../core/values/Value.ts"
import { encodeString } from "../../core/values/ValueCodec.ts"
import { limitsOf } from "../../transaction/run/refusals.ts"
import type { Item, TxView } from "../../transaction/run/TxView.ts"
import type { Cell, Range } from "../../core/commits/Commit.ts"
import { CancelledRuns } from "./CancelledRuns.ts"
import { FailureLog } from "./FailureLog.ts"
import { IdleWorkers } from "./IdleWorkers.ts"
import * as JobSchemas from "../types/JobSchemas.ts"
import type { Job, State } from "../types/JobTypes.ts"
import { copyOfJob, type JobContent, decodeJob, type JobRecord, encodeJob, type ListPosition } from "./JobValue.ts"

/**
 * The room that `add` leaves beside a job's value for its record, in bytes. The record grows when the job starts or
 * fails. If it then exceeded `valueBytes`, the job could neither start nor end. Progress and result are not included.
 * An error message needs up to 6 bytes per character in JSON.
 */
export const maxRecordBytes = 4_096

/** Most jobs that one transaction moves because their time has come. */
export const maxTimedJobs = 256

/** Largest job that is copied into its entry, in bytes. A worker reads a larger one by its id. */
const maxCopiedBytes = 2_048

/**
 * Most jobs of one take. With this many copies, a take stays below `maxTakenBytes`. So if a take returns fewer jobs
 * than it asked for, the waiting list is empty.
 */
export const maxTakenJobs = 128

/** Returns what a take appends to the key of an entry: the session and the start time, which identify the run. */
export const runSuffix = (session: string, started: number): Key => encodePart(session) + encodePart(started)

/**
 * Returns how many attempts a job has had. `failures` and `crashes` count those that have ended badly. An active or
 * completed job has one more.
 */
export const attemptsOf = ({ crashes = 0, failures = 0, state }: JobRecord): number =>
  failures + crashes + (state === "active" || state === "completed" ? 1 : 0)

/** Whether a job has ended permanently. */
export const isDone = ({ state }: JobRecord): boolean =>
  state === "completed" || state === "dead" || state === "cancelled" || state === "used"

/**
 * Whether an active job was cancelled, removed or put off during its run. What becomes of the job then no longer
 * depends on how its handler ends.
 */
export const isDecided = ({ cancel, postponed }: JobRecord): boolean => cancel !== undefined || postponed !== undefined

/** Returns until when a job that is gone still needs a `used` record, to keep its id taken or its result readable. */
export const usedUntil = ({ finished = 0, keepResult = 0, uniqueUntil = 0 }: ListPosition): number =>
  Math.max(uniqueUntil, finished + keepResult)

/** The part of a job that determines its position in a list. */
export const listPositionOf = (
  { finishedMillis, group, priority, readyMillis, session, startedMillis }: Job<unknown>,
  state: State
): ListPosition => ({
  state,
  priority,
  ready: readyMillis,
  session: session ?? "",
  started: startedMillis ?? 0,
  finished: finishedMillis ?? 0,
  group,
  position: group?.position
})

/** A job with its id. */
export interface StoredJob extends JobContent {
  readonly id: string
}

/** What a process remembers of a job that it has taken (see `ActiveJob.ts`). */
interface TakenJob {
  readonly id: string
  readonly record: JobRecord
  readonly key: Key
  readonly entry: Cell | undefined
}

interface JobPage {
  readonly jobs: ReadonlyArray<StoredJob>
  readonly isMore: boolean
}

/** The states whose lists are ordered by a time alone. */
export type TimedState = "delayed" | "completed" | "dead" | "cancelled" | "used"

/** Bytes of a number in a key. */
const numberLength = 9

const marker = new Value(encodeString("", 0))
/** Whether the value of an entry is a copy of its job. */
export const isCopy = (entry: Value): boolean => entry.size > marker.size

/**
 * Whether the entries of a state's list hold a copy of a small job. The keys of these lists also have two parts before
 * the id, and all others have one.
 */
const hasCopy = (state: JobRecord["state"]): boolean => state === "waiting" || state === "active" || state === "blocked"

/**
 * Returns the range of all keys that consist of `prefix` and further parts. `prefixEnd` would be too wide: if the
 * prefix ends in a string, it would also cover longer strings that continue with a zero byte.
 */
export const keysAfter = (prefix: Key) => ({ start: prefix, end: `${prefix}\xff` })

/**
 * Returns the state under which a job is counted. The store's take changes no counter, so waiting and active jobs share
 * one. Active jobs are few, so `count` counts their entries and subtracts them.
 */
const counterOf = (state: JobRecord["state"]) => (state === "active" ? "waiting" : state)

/** Names a worker among those of all processes. `slot` is unique within the session. */
export interface WorkerName {
  readonly session: string
  readonly slot: string
}

const states = [...JobSchemas.states, "used"] as const

export class JobCells {
  readonly name: string
  /** `(name, true, id)`: the jobs. */
  readonly jobs: Key
  /** `(name, false, state)`: the lists. */
  readonly lists: Readonly<Record<JobRecord["state"], Key>>
  /**
   * Prefix of the *next* jobs: `(name, null, "next", id)`. A next job was added while the job with the same id ran, and
   * starts when that job is done.
   */
  readonly next: Key
  /**
   * Key of the cell that names the scheduler: `(name, null, "scheduler", signal)`. The scheduler is the one worker that
   * makes delayed jobs ready (`Maintenance.ts`).
   */
  readonly scheduler: Key
  readonly idleWorkers: IdleWorkers
  readonly cancelledRuns: CancelledRuns
  /**
   * Prefix of the slots of groups: `(name, null, "slot", group, slot)`. Each job that counts towards the limit of its
   * group has such a cell, whose value is that limit (`groups.ts`).
   */
  readonly slots: Key
  /** `(name, null, "children", id, isSettled, index)`: the children of a job (`flows.ts`). */
  readonly children: Key
  /**
   * Prefix of an index of the schedules: `(name, null, "schedule", id)`. Schedules are stored as delayed jobs, and
   * listing them would otherwise have to read all of these.
   */
  readonly schedules: Key
  readonly failures: FailureLog
  readonly #counters: Key

  constructor(name: string) {
    this.name = name
    this.slots = encode([name, null, "slot"])
    this.children = encode([name, null, "children"])
    this.schedules = encode([name, null, "schedule"])
    this.failures = new FailureLog(name)
    this.jobs = encode([name, true])
    this.lists = Object.fromEntries(states.map((state) => [state, encode([name, false, state])])) as typeof this.lists
    this.next = encode([name, null, "next"])
    this.scheduler = encode([name, null, "scheduler"]) + signalPart(name)
    this.idleWorkers = new IdleWorkers(name)
    this.cancelledRuns = new CancelledRuns(name, this.idleWorkers)
    this.#counters = encode([name, null])
  }

  // One job ----------------------------------------------------------------------------------------------------------

  /**
   * Returns the job with this id. If its record says `waiting`, looks at its entry to find out whether the job is
   * active.
   */
  getJob(tx: TxView, id: string): StoredJob | undefined {
    const stored = tx.get(this.jobs + encodePart(id))
    if (stored === undefined) return undefined
    const job = { id, ...decodeJob(stored) }
    if (job.record.state !== "waiting") return job
    const waitingKey = this.listKey(id, job.record)
    if (tx.get(waitingKey) !== undefined) return job
    return this.#asActive(tx.range(this.runsOf(waitingKey))[0]!.key, job)
  }

  /**
   * Returns the range that holds the entry of a waiting job after the store has moved that entry to the active list.
   */
  private runsOf(waitingKey: Key): Range {
    const start = this.lists.active + waitingKey.slice(this.lists.waiting.length)
    return { start, end: prefixEnd(start), limit: 1 }
  }

  /**
   * Fetches `ranges`, and all that `getJob` will read of these jobs. That takes one round trip, a second if some
   * records say `waiting`, and a third if some of those jobs are active.
   */
  static prefetchJobs(
    tx: TxView,
    jobs: ReadonlyArray<readonly [JobCells, string]>,
    ranges: ReadonlyArray<Range> = []
  ): void {
    const keys = jobs.map(([cells, id]) => cells.jobs + encodePart(id))
    tx.prefetch(keys, ranges)
    const next: Array<Key> = []
    const entries = jobs.flatMap(([cells, id], i) => {
      const stored = tx.get(keys[i]!)
      const record = stored && decodeJob(stored).record
      if (record?.hasNext === true) next.push(cells.next + encodePart(id))
      return record?.state === "waiting" ? [{ cells, key: cells.listKey(id, record) }] : []
    })
    tx.prefetch([...entries.map(({ key }) => key), ...next], [])
    tx.prefetch(
      [],
      entries.flatMap(({ cells, key }) => (tx.get(key) === undefined ? [cells.runsOf(key)] : []))
    )
  }

  /** Returns the job whose entry in the active list has this key, if it is still there. */
  activeJob(tx: TxView, key: Key): StoredJob | undefined {
    const entry = tx.get(key)
    return entry && this.jobOfEntry(tx, "active", { key, value: entry })
  }

  /**
   * Like `activeJob`, for a run of this process. If the entry is still the one that the process has taken, this reuses
   * the record that was decoded then.
   */
  activeJobOf(tx: TxView, { entry, id, key, record }: TakenJob): StoredJob | undefined {
    const isSame = entry !== undefined && isCopy(entry.value) && tx.get(key) === entry.value
    return isSame ? { id, value: decodeJob(entry.value).value, record } : this.activeJob(tx, key)
  }

  /**
   * Returns the job of an entry in the list of `state`. Returns `undefined` if the job is gone. That can only happen if
   * the entry was not read in this transaction, but comes from the reply to a take.
   */
  jobOfEntry(tx: TxView, state: JobRecord["state"], { key, value }: Item): StoredJob | undefined {
    const id = this.idAt(state, key)
    const stored = isCopy(value) ? value : tx.get(this.jobs + encodePart(id))
    if (stored === undefined) return undefined
    const job = { id, ...decodeJob(stored) }
    return state === "active" ? this.#asActive(key, job) : job
  }

  /**
   * Returns the keys that `activeJob` reads for an active entry: the entry itself, and the job's own cell unless the entry
   * is known to hold a copy. A worker fetches these keys for all jobs of a round together.
   */
  keysOfActive(key: Key, entry: Value | undefined): ReadonlyArray<Key> {
    return entry !== undefined && isCopy(entry) ? [key] : [key, this.jobs + encodePart(this.idAt("active", key))]
  }

  /** Returns a job as active, with the session and the start time that the key of its active entry has. */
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
   * Returns the active entries whose `runSuffix` begins with `run`: those of a session, or those of one take. Other
   * workers change the active list all the time, so this read stays out of the read set.
   */
  activeEntries(tx: TxView, run: Key): ReadonlyArray<Item> {
    const { active } = this.lists
    return tx
      .peek({ start: active, end: prefixEnd(active) })
      .filter(({ key }) => key.startsWith(run, decodePart(key, active.length + 2 * numberLength).next))
  }

  /**
   * Returns the key of a job's entry in the list of its state. Waiting and active jobs are sorted by priority and time,
   * blocked jobs by group and position, and all others by a time.
   */
  listKey(id: string, at: ListPosition): Key {
    const { finished, group, position, priority, ready, session, started, state } = at
    const list = this.lists[state]
    const idPart = encodePart(id)
    if (state === "waiting") return list + encodePart(priority) + encodePart(ready) + idPart
    // In the blocked list, jobs that wait for their children come first. The wait queues of the groups follow.
    if (state === "blocked")
      return list + encode(position === undefined ? [null, ready] : [group!.key, position]) + idPart
    if (state === "active")
      return list + encodePart(priority) + encodePart(ready) + idPart + runSuffix(session!, started!)
    return list + encodePart(state === "delayed" ? ready : state === "used" ? usedUntil(at) : finished!) + idPart
  }

  /** The id in the key of an entry. */
  idAt(state: JobRecord["state"], key: Key): string {
    let at = this.lists[state].length
    if (hasCopy(state)) at = decodePart(key, at).next
    return decodePart(key, at + numberLength).part as string
  }

  /**
   * Writes a job: its own cell, its entry, and the counters, slots and wake-ups that follow from them. `before` is the
   * job that has this id so far, if any. Other jobs are not changed: `JobStates` tells groups and parents.
   */
  replace(tx: TxView, before: StoredJob | undefined, after: StoredJob): void {
    const from = before === undefined ? undefined : this.listKey(before.id, before.record)
    const to = this.listKey(after.id, after.record)
    const { state } = after.record
    const stored = encodeJob(after)
    if (from !== undefined && from !== to) tx.delete(from)
    this.failures.trim(tx, after.id, before?.record.logged, after.record.logged)
    if (before?.record.slot !== after.record.slot) {
      if (before?.record.slot !== undefined) tx.delete(this.#slotKey(before.record))
      if (after.record.slot !== undefined)
        tx.set(this.#slotKey(after.record), fromCounter(after.record.group!.concurrency))
    }
    if ((before?.record.schedule === undefined) !== (after.record.schedule === undefined)) {
      if (after.record.schedule === undefined) tx.delete(this.schedules + encodePart(after.id))
      else tx.set(this.schedules + encodePart(after.id), marker)
    }
    if (hasCopy(state)) tx.set(to, stored.size > maxCopiedBytes ? marker : copyOfJob(stored))
    else if (from !== to) tx.set(to, marker)
    if (before === undefined || counterOf(before.record.state) !== counterOf(state)) {
      if (before !== undefined) this.#adjustCount(tx, before.record.state, -1)
      this.#adjustCount(tx, state, 1)
    }
    if (state === "waiting" && from !== to) this.idleWorkers.wakeOne(tx)
    this.cancelledRuns.update(tx, before, after)
    tx.set(this.jobs + encodePart(after.id), stored)
  }

  #slotKey({ group, slot }: JobRecord): Key {
    return this.slots + encode([group!.key, slot!])
  }

  /** Deletes the cells that `replace` has written. */
  protected erase(tx: TxView, job: StoredJob): void {
    if (job.record.slot !== undefined) tx.delete(this.#slotKey(job.record))
    if (job.record.schedule !== undefined) tx.delete(this.schedules + encodePart(job.id))
    tx.delete(this.listKey(job.id, job.record))
    this.cancelledRuns.update(tx, job, undefined)
    this.#adjustCount(tx, job.record.state, -1)
    this.failures.trim(tx, job.id, job.record.logged, undefined)
    tx.delete(this.jobs + encodePart(job.id))
  }

  #adjustCount(tx: TxView, state: JobRecord["state"], delta: number): void {
    if (state !== "used") tx.add(this.#counters + encodePart(counterOf(state)), delta)
  }

  /** Returns the key of the counter of the jobs in a state, such as `completed`. */
  counterKey(state: TimedState): Key {
    return this.#counters + encodePart(state)
  }

  /**
   * Fetches all counts in one round trip. Busy workers would change them between two round trips, and the transaction
   * would have to run again.
   */
  prefetchCounts(tx: TxView): void {
    const counters = new Set(JobSchemas.states.map((state) => this.#counters + encodePart(counterOf(state))))
    tx.prefetch([...counters], [{ start: this.lists.active, end: prefixEnd(this.lists.active) }])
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
    const ids = entries.filter(({ value }) => !isCopy(value)).map(({ key }) => this.idAt(state, key))
    if (ids.length > 1) {
      tx.prefetch(
        ids.map((id) => this.jobs + encodePart(id)),
        []
      )
    }
    return entries.map((entry) => this.jobOfEntry(tx, state, entry)!)
  }

  /** Returns the first jobs of a list whose time is at most `millis`, as many as `listBatch` allows. */
  listUntil(tx: TxView, state: TimedState, millis: number, max: number, start = this.lists[state]): JobPage {
    return this.listBatch(tx, state, start, this.#endAfter(state, millis), max)
  }

  /**
   * Returns the first jobs in [from, end) of a list, for a transaction that will change them. Returns at most `max`
   * jobs, and no more than that transaction can write. `isMore` says that more jobs may follow.
   */
  listBatch(tx: TxView, state: TimedState, from: Key, end: Key, max: number): JobPage {
    const jobs: Array<StoredJob> = []
    // The jobs may use a quarter of a request. The rest is a margin: a due schedule writes its value twice, and the
    // caller may write other jobs, too.
    const maxBytes = limitsOf(tx).requestBytes / 4
    let bytes = 0
    let start = from
    // The first page is small, because the size of the jobs is not known yet. Too many large jobs would not fit into
    // one response of the store.
    for (let limit = Math.min(16, max); limit > 0; limit = Math.min(2 * limit, max - jobs.length)) {
      const page = this.listJobs(tx, state, { start, end, limit })
      for (const job of page) {
        if (bytes > maxBytes) return { jobs, isMore: true }
        jobs.push(job)
        const size = job.value?.size ?? 0
        bytes += size < maxCopiedBytes ? 2 * size : size
        if (isDone(job.record)) bytes += this.failures.bytesToDelete(job.id, job.record.logged)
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

  /**
   * Returns the key after all entries of a list whose time is at most `millis`. Times have fractions that order the
   * jobs of one millisecond, so that key is at the next whole millisecond.
   */
  #endAfter(state: TimedState, millis: number): Key {
    return this.lists[state] + encodePart(millis + 1)
  }

  /** Returns the worker that is the scheduler now, if there is any. */
  schedulerOf(tx: TxView): WorkerName | undefined {
    const stored = tx.get(this.scheduler)
    return stored && (jsonOf(stored) as WorkerName)
  }
}

/** Returns a record without the fields that belong to one run: its progress, session and start time. */
export const withoutRun = ({ progress: _1, session: _2, started: _3, ...record }: JobRecord): JobRecord => record
