/**
 * Reads and writes the jobs of a `DJobs` queue in the store. The functions are synchronous and run inside a transaction.
 * `JobStates.ts` decides what follows from a change.
 *
 * Each job has two cells. One has its id and its content. The other is an entry in the list of its state, ordered by
 * priority or time. The key of the entry follows from the job's record, so a job can be found both by its id and by its
 * position in a list.
 *
 * The store moves entries from the waiting list to the active one (`take`), without changing the job's own cell. So a
 * job whose cell says `waiting` may be active, and its entry tells. The entries of these two lists have a copy of a
 * small job, so that a worker needs no read. Each change of the job writes its entry, too.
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
 * Most bytes of a job's record without its progress and result. An error has up to 6 bytes per character in JSON.
 * Without this room, a job could not start or end.
 */
export const maxRecordBytes = 4_096

/** Most jobs that one transaction moves because their time has come. */
export const maxTimedJobs = 256

/** Largest job that is copied into its entry, in bytes. A worker reads a larger one by its id. */
const maxCopiedBytes = 2_048

/** Most jobs of one take. They stay below `maxTakenBytes`, so a take that finds fewer has emptied the list. */
export const maxTakenJobs = 128

/** The end of the key of an active job's entry. */
export const runSuffix = (session: string, started: number): Key => encodePart(session) + encodePart(started)

/** How often a handler has started. Failures and crashes are counted when they end. */
export const attemptsOf = ({ crashes = 0, failures = 0, state }: JobRecord): number =>
  failures + crashes + (state === "active" || state === "completed" ? 1 : 0)

/** Whether a job has ended permanently. */
export const isDone = ({ state }: JobRecord): boolean =>
  state === "completed" || state === "dead" || state === "cancelled" || state === "used"

/** Whether it is settled what becomes of an active job, however its handler ends. */
export const isDecided = ({ cancel, postponed }: JobRecord): boolean => cancel !== undefined || postponed !== undefined

/** Until when the cell of a job that is gone is needed, for its id or for its result. */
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

/** What a process remembers of a take (`ActiveJob.ts`). */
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

/** Lists in the order of a time. */
export type TimedState = "delayed" | "completed" | "dead" | "cancelled" | "used"

/** Bytes of a number in a key. */
const numberLength = 9

const marker = new Value(encodeString("", 0))
/** Whether the value of an entry is a copy of its job. */
export const isCopy = (entry: Value): boolean => entry.size > marker.size

/** Whether the entries of a list have a copy of a small job. Their keys have two parts before the id. */
const hasCopy = (state: JobRecord["state"]): boolean => state === "waiting" || state === "active" || state === "blocked"

/** All keys that have more parts after `prefix`. `prefixEnd` would also cover strings that go on with a zero byte. */
export const keysAfter = (prefix: Key) => ({ start: prefix, end: `${prefix}\xff` })

/** A take changes no counter. So waiting and active jobs share one. Active jobs are few, and counted when asked. */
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
  /** `(name, null, "next")`: jobs that were added while the job with their id ran. */
  readonly next: Key
  /** `(name, null, "scheduler", signal)`: which worker watches the clock for all (`Maintenance.ts`). */
  readonly scheduler: Key
  readonly idleWorkers: IdleWorkers
  readonly cancelledRuns: CancelledRuns
  /** `(name, null, "slot", group, slot)`: a cell for each job that counts towards the limit of its group, with that limit. */
  readonly slots: Key
  /** `(name, null, "children", id, isSettled, index)`: the children of a job (`flows.ts`). */
  readonly children: Key
  /** `(name, null, "schedule", id)`: a cell for each schedule, because they are few among the delayed jobs. */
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

  /** Returns the job with this id. */
  getJob(tx: TxView, id: string): StoredJob | undefined {
    const stored = tx.get(this.jobs + encodePart(id))
    if (stored === undefined) return undefined
    const job = { id, ...decodeJob(stored) }
    if (job.record.state !== "waiting") return job
    const waitingKey = this.listKey(id, job.record)
    if (tx.get(waitingKey) !== undefined) return job
    return this.#asActive(tx.range(this.runsOf(waitingKey))[0]!.key, job)
  }

  /** Where the entry of a waiting job is after a take. */
  private runsOf(waitingKey: Key): Range {
    const start = this.lists.active + waitingKey.slice(this.lists.waiting.length)
    return { start, end: prefixEnd(start), limit: 1 }
  }

  /** Fetches `ranges` and what `getJob` reads of these jobs: one round trip, a second if some wait, a third if some run. */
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

  /** The same for a run of this process. It does not decode the key again if the entry is still the one that it took. */
  activeJobOf(tx: TxView, { entry, id, key, record }: TakenJob): StoredJob | undefined {
    const isSame = entry !== undefined && isCopy(entry.value) && tx.get(key) === entry.value
    return isSame ? { id, value: decodeJob(entry.value).value, record } : this.activeJob(tx, key)
  }

  /** Returns the job of an entry. `undefined` if it is gone, which can't be if the transaction has read the entry. */
  jobOfEntry(tx: TxView, state: JobRecord["state"], { key, value }: Item): StoredJob | undefined {
    const id = this.idAt(state, key)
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
  listKey(id: string, at: ListPosition): Key {
    const { finished, group, position, priority, ready, session, started, state } = at
    const list = this.lists[state]
    const idPart = encodePart(id)
    if (state === "waiting") return list + encodePart(priority) + encodePart(ready) + idPart
    // Jobs that wait for their children come first, then the wait queue of each group.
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

  /** Replaces a job, and moves its entry, without any effect on other jobs. `before`: the job with this id so far. */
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

  /** The key of the number of jobs in a state that is done. */
  counterKey(state: TimedState): Key {
    return this.#counters + encodePart(state)
  }

  /** Fetches all counts in one round trip. Busy workers would change them between two. */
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

  /** Returns the first jobs of a list by time, until a time, as `listBatch` does. */
  listUntil(tx: TxView, state: TimedState, millis: number, max: number, start = this.lists[state]): JobPage {
    return this.listBatch(tx, state, start, this.#endAfter(state, millis), max)
  }

  /**
   * Returns the first jobs of a part of a list. `isMore`: whether others follow. At most `max`, and no more than
   * one transaction can write again.
   */
  listBatch(tx: TxView, state: TimedState, from: Key, end: Key, max: number): JobPage {
    const jobs: Array<StoredJob> = []
    // A schedule writes its value twice, and the caller may write other jobs.
    const maxBytes = limitsOf(tx).requestBytes / 4
    let bytes = 0
    let start = from
    // Begins with few, because they may be too large for one response of the store.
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

  /** The end of a list's part until `millis`. Times within that millisecond have fractions. */
  #endAfter(state: TimedState, millis: number): Key {
    return this.lists[state] + encodePart(millis + 1)
  }

  /** Returns the worker that watches the clock for all. */
  schedulerOf(tx: TxView): WorkerName | undefined {
    const stored = tx.get(this.scheduler)
    return stored && (jsonOf(stored) as WorkerName)
  }
}

/** A record without its run. */
export const withoutRun = ({ progress: _1, session: _2, started: _3, ...record }: JobRecord): JobRecord => record
