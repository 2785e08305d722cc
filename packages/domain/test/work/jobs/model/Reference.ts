/**
 * A plain JavaScript model of the jobs of one history: what the caller has asked for, and what handlers have done. It
 * knows nothing of cells or permits. At each start of a handler it checks that the job may start.
 */
import type { Child, State } from "../../../../src/work/jobs/DJobs.ts"
import type { Conditions } from "./Conditions.ts"

/** How the handler of a job behaves. `flaky`, `postpones` and `hangs` (beyond its time limit) succeed from the second run on. */
export type Script = "succeeds" | "flaky" | "postpones" | "hangs" | "fails"

/** The time between two attempts, and by which a handler postpones its job. In milliseconds. */
export const backoffMillis = 25

export interface Planned {
  /** Its value, which no other job has. */
  readonly n: number
  readonly queue: number
  readonly id: string
  readonly script: Script
  readonly group: string | undefined
  readonly isDelayed: boolean
  readonly children: ReadonlyArray<Entry>
  readonly needsChildren: boolean
  /** Whether other values are added with its id. */
  readonly sharesId: boolean
}

export interface Entry extends Planned {
  notBefore: number
  starts: number
  running: number
  failures: number
  hasSucceeded: boolean
  /** Whether its time limit has ended a run that was about to complete it. */
  wasTooSlow?: boolean
  /** Whether it was added with `startWithin`, and the latest time at which that can end. */
  hasDeadline?: boolean
  startBy?: number | undefined
  /** Whether `retry` may have put it behind later jobs of its group. */
  wasRetried: boolean
  /** Whether a cancel or a removal was sent, and when one has returned `true`. */
  mayBeStopped: boolean
  stoppedAt: number | undefined
  /** When its value was dropped for another one. */
  droppedAt: number | undefined
}

export interface Limits {
  readonly maxActive: number
  /** At most two starts within this time. 0: no limit. */
  readonly rateMillis: number
}

export const concurrencyOf = (group: string): number => (group === "pair" ? 2 : group === "slow" ? 3 : 1)

/** The jobs of the group `slow` have a rate limit: two starts within this time, in milliseconds. */
export const groupRateMillis = 120

export class Reference {
  readonly jobs: Array<Entry> = []
  readonly faults: Array<string> = []
  /** For each queue: since when it is paused, and when its handlers have started. */
  readonly pausedAt: Array<number | undefined> = []
  /** For each group, by `queue group`: from when until when it is paused or held, and when its handlers have started. */
  readonly closed = new Map<string, { readonly from: number; readonly until: number }>()
  private readonly groupStarts = new Map<string, ReadonlyArray<number>>()
  private readonly starts: ReadonlyArray<Array<number>> = [[], []]
  private readonly limits: ReadonlyArray<Limits>

  private readonly conditions: Conditions

  constructor(limits: ReadonlyArray<Limits>, conditions: Conditions) {
    this.conditions = conditions
    this.limits = limits
  }

  add(planned: Planned, notBefore: number): Entry {
    const unset = { stoppedAt: undefined, droppedAt: undefined, mayBeStopped: false, wasRetried: false }
    const job = { ...planned, ...unset, notBefore, starts: 0, running: 0, failures: 0, hasSucceeded: false }
    this.jobs.push(job)
    return job
  }

  require(condition: boolean, { id, n }: Entry, fault: string): void {
    if (!condition) this.faults.push(`${id} (value ${n}) ${fault}`)
  }

  start(job: Entry, now: number): void {
    const { errorMillis, hasTrueTime, slackMillis } = this.conditions
    const isAfter = (millis: number | undefined) => millis !== undefined && now > millis + slackMillis
    const running = this.jobs.filter((other) => other.queue === job.queue && other.running > 0)
    const { maxActive, rateMillis } = this.limits[job.queue]!
    const starts = this.starts[job.queue]!
    const isDue = hasTrueTime ? now + errorMillis >= Math.floor(job.notBefore) : job.notBefore < Infinity
    this.require(isDue, job, `started at ${now}, before ${job.notBefore}`)
    this.require(
      !hasTrueTime || !isAfter(job.startBy && job.startBy + 2 * errorMillis),
      job,
      "started after its deadline"
    )
    this.require(!isAfter(job.stoppedAt), job, "started after it was cancelled or removed")
    this.require(!isAfter(job.droppedAt), job, "started after its value was dropped")
    this.require(!isAfter(this.pausedAt[job.queue]), job, "started while its queue was paused")
    this.require(!running.some(({ id }) => id === job.id), job, "started beside a job with its id")
    this.require(running.length < maxActive, job, "started beyond maxActive")
    const earlier = starts.at(-this.conditions.maxStarts(2)) ?? -Infinity
    this.require(now - earlier >= rateMillis - slackMillis, job, "started beyond the rate limit")
    for (const child of job.children) {
      // The retry of a dead child does not hold back a parent that has continued without it.
      const wasDead = child.wasRetried && child.failures >= 2
      const isDone = job.needsChildren ? child.hasSucceeded : wasDead || mayHaveEnded(child)
      this.require(isDone, job, `started before its child ${child.id}`)
    }
    if (job.group !== undefined) this.checkGroup(job, running)
    if (job.group !== undefined) this.checkGate(job, now)
    starts.push(now)
    job.starts++
    job.running++
  }

  private checkGate(job: Entry, now: number): void {
    const name = `${job.queue} ${job.group}`
    const { errorMillis, hasTrueTime, slackMillis } = this.conditions
    const { from = now, until = now } = this.closed.get(name) ?? {}
    const isOver = hasTrueTime ? now + errorMillis >= until : until < Infinity
    this.require(now <= from + slackMillis || isOver, job, "started while its group was paused or held")
    const starts = this.groupStarts.get(name) ?? []
    const isApart = now - (starts.at(-this.conditions.maxStarts(2)) ?? -Infinity) >= groupRateMillis - slackMillis
    this.require(job.group !== "slow" || isApart, job, "started beyond the rate limit of its group")
    this.groupStarts.set(name, [...starts, now])
  }

  private checkGroup(job: Entry, running: ReadonlyArray<Entry>): void {
    const limit = concurrencyOf(job.group!)
    this.require(
      running.filter(({ group }) => group === job.group).length < limit,
      job,
      "started beyond its group's limit"
    )
    if (limit > 1 || job.sharesId) return
    for (const other of this.jobs) {
      if (other.queue !== job.queue || other.group !== job.group || other.n >= job.n || !keepsItsPosition(other))
        continue
      this.require(mayHaveEnded(other), job, `started before ${other.id} of its group was done`)
      // From now on, the earlier one is over.
      if (other.running === 0) other.notBefore = Number.POSITIVE_INFINITY
    }
  }

  /** Checks a job after all work is done. `recorded`: how often its handler's transaction has committed. */
  checkEnd(job: Entry, state: State | undefined, recorded: number | undefined, children: ReadonlyArray<Child>): void {
    const expected = this.expectedState(job, children)
    this.require(expected.includes(state), job, `is ${state}, not ${expected.join(" or ")}`)
    this.require((recorded ?? 0) <= 1, job, `recorded its result ${recorded} times`)
    if (state === "completed") this.require(job.hasSucceeded, job, "is completed, but no handler has succeeded")
    if (recorded !== undefined)
      this.require(
        recorded === Number(state === "completed") || state === undefined,
        job,
        `is ${state} with ${recorded} results`
      )
  }

  private expectedState(job: Entry, children: ReadonlyArray<Child>): ReadonlyArray<State | undefined> {
    if (job.stoppedAt !== undefined) return ["cancelled", undefined]
    const isLost = children.some(({ state }) => state === "cancelled" || state === "removed")
    if (job.needsChildren && isLost) return ["dead"]
    if (children.some(({ state }) => state === "pending")) return ["blocked"]
    if (job.wasTooSlow === true || job.hasDeadline === true) return ["dead", "completed"]
    return [job.script === "fails" ? "dead" : "completed"]
  }

  /** Checks what a parent knows of a child against the state of that child. */
  checkChild(job: Entry, child: Entry, seen: Child["state"], state: State | undefined): void {
    const possible: Record<Child["state"], boolean> = {
      pending: state === "blocked" || (state === "dead" && job.needsChildren),
      completed: child.hasSucceeded && (state === "completed" || state === undefined),
      dead: !job.needsChildren && state !== "completed",
      cancelled: child.stoppedAt !== undefined,
      removed: child.stoppedAt !== undefined
    }
    this.require(possible[seen], job, `sees its child ${child.id} as ${seen}, which is ${state}`)
  }
}

/** Whether a job joins its group when it is added, and never again. */
const keepsItsPosition = ({ children, isDelayed, sharesId, wasRetried }: Entry): boolean =>
  !isDelayed && !sharesId && !wasRetried && children.length === 0

const mayHaveEnded = (job: Entry): boolean =>
  job.running === 0
    ? job.hasSucceeded ||
      job.mayBeStopped ||
      job.hasDeadline === true ||
      job.failures >= 2 ||
      job.children.some(({ mayBeStopped }) => mayBeStopped)
    : // A handler that has completed its job in a transaction may still be running.
      job.hasSucceeded
