/**
 * The table "Ids, flows, groups and retention" of docs/internals/JOBS.md as plain objects. It knows no cells, serials or
 * permits. No time passes, so a delay ends only by `retry`, `change`, a debounce or an `at`. A group runs one
 * job at a time.
 */
import type { Added, Child, OnDuplicate, State } from "../../../../src/work/jobs/DJobs.ts"

export interface Given {
  readonly id: string
  /** No other job has this value. It is also the job's result. */
  readonly value: number
  readonly group: string | undefined
  readonly isDelayed: boolean
  readonly isUnique: boolean
  readonly keepsResult: boolean
  readonly maxAttempts: number
}

/** A result, or why there is none. */
export type JobResult = number | "dead" | "cancelled" | "gone" | "refused"
type Outcome = "completed" | "dead" | "cancelled" | "removed"

interface Link {
  readonly parent: Job
  readonly isOptional: boolean
  child: Job
  seen: Child["state"] | number
}

export interface Job extends Omit<Given, "keepsResult"> {
  keepsResult: boolean
  phase: "ready" | "delayed" | "active" | Outcome
  failures: number
  interruptions: number
  mark: "cancelled" | "removed" | "putOff" | "woken" | undefined
  replaces: boolean
  /** Whether only its id or its result is kept. */
  isGone: boolean
  waiters: Array<(result: JobResult) => void>
}

const isDone = ({ phase }: Job) => phase !== "ready" && phase !== "delayed" && phase !== "active"

const resultOf = ({ isGone, keepsResult, phase, value }: Job): JobResult => {
  if (phase === "completed") return isGone && !keepsResult ? "gone" : value
  return phase === "dead" || phase === "cancelled" ? phase : "gone"
}

export class Table {
  /** For each id, its job and perhaps a next one. */
  private readonly byId = new Map<string, Array<Job>>()
  /** The jobs that have joined a group, in their order. The first of each group has its permit. */
  private joined: Array<Job> = []
  private links: Array<Link> = []
  private readonly keepsCompleted: boolean

  constructor(keepsCompleted: boolean) {
    this.keepsCompleted = keepsCompleted
  }

  private jobsOf = (id: string): Array<Job> => this.byId.get(id) ?? []
  newest = (id: string): Job | undefined => this.jobsOf(id).at(-1)
  first = (id: string): Job | undefined => this.jobsOf(id)[0]
  private isPending = (job: Job) => this.links.some(({ parent, seen }) => parent === job && seen === "pending")
  private hasPermit = (job: Job) => this.joined.find(({ group }) => group === job.group) === job

  get jobs(): ReadonlyArray<Job> {
    return [...this.byId.values()].flat().filter(({ isGone }) => !isGone)
  }

  stateOf(job: Job): State {
    if (this.first(job.id) !== job) return "blocked"
    if (job.phase !== "ready") return job.phase as State
    return this.isPending(job) || (job.group !== undefined && !this.hasPermit(job)) ? "blocked" : "waiting"
  }

  seenBy = (id: string) => this.links.filter(({ parent }) => parent === this.first(id)).map(({ seen }) => seen)

  // Adding -------------------------------------------------------------------------------------------------------------

  add(given: Given, onDuplicate: OnDuplicate, hasAt: boolean): Added["outcome"] {
    const [first, next] = this.jobsOf(given.id)
    if (first === undefined || isDone(first)) {
      if (first?.isUnique) return "kept"
      this.addNew(given, [], false)
      return "added"
    }
    const newest = next ?? first
    newest.keepsResult ||= given.keepsResult
    const follows = first.phase === "active" || (next !== undefined && onDuplicate === "keep")
    if (first.isUnique || newest.isUnique || (!follows && onDuplicate === "keep")) return "kept"
    const job = { ...this.make(given), keepsResult: newest.keepsResult }
    const isDebounced = onDuplicate === "debounce"
    const keepsTime = onDuplicate === "replace" && !hasAt
    if (follows) {
      if (keepsTime && next !== undefined) job.phase = next.phase
      job.replaces = onDuplicate !== "keep" || next?.replaces === true
      this.byId.set(given.id, [first, job])
      if (next === undefined) this.join(job)
      else this.replace(next, job, !isDebounced && next.phase === "ready" && job.phase === "ready")
      return "next"
    }
    this.byId.set(given.id, [job])
    if (keepsTime) job.phase = next?.phase === "delayed" ? "delayed" : first.phase
    const staysDue = !isDebounced && first.phase === "ready" && job.phase === "ready"
    if (next !== undefined) this.leave(next)
    this.replace(first, job, keepsTime ? next?.phase !== "delayed" : staysDue)
    if (next !== undefined) this.inherit(next, job)
    return isDebounced ? "debounced" : "replaced"
  }

  /** Adds a job whose id is free, or belongs to a job that is done. */
  addNew(given: Given, children: ReadonlyArray<string>, isOptional: boolean): void {
    const before = this.first(given.id)
    if (before !== undefined) this.end(before, "removed")
    const job = this.make(given)
    this.byId.set(given.id, [job])
    const links = children.map((id): Link => ({ parent: job, isOptional, child: this.newest(id)!, seen: "pending" }))
    this.links.push(...links)
    const told = links.filter(({ child }) => isDone(child) && (child.phase !== "dead" || isOptional))
    for (const link of told) link.seen = seenOf(link.child)
    if (!isOptional && told.some(({ child }) => child.phase !== "completed")) job.phase = "dead"
    this.join(job)
  }

  private make(given: Given): Job {
    const phase = given.isDelayed ? "delayed" : "ready"
    return {
      ...given,
      phase,
      failures: 0,
      interruptions: 0,
      mark: undefined,
      replaces: false,
      isGone: false,
      waiters: []
    }
  }

  private replace(old: Job, job: Job, keepsPosition: boolean): void {
    this.inherit(old, job)
    this.links = this.links.map((link) => (link.parent === old ? { ...link, parent: job } : link))
    if (keepsPosition && old.group === job.group) this.joined = this.joined.map((each) => (each === old ? job : each))
    else this.leave(old)
    this.join(job)
  }

  private inherit(old: Job, job: Job): void {
    job.waiters.push(...old.waiters.splice(0))
    for (const link of this.links) if (link.child === old) link.child = job
  }

  private join(job: Job): void {
    const mayJoin = job.group !== undefined && job.phase === "ready" && !this.isPending(job)
    if (mayJoin && !this.joined.includes(job)) this.joined.push(job)
  }

  private leave(job: Job): void {
    this.joined = this.joined.filter((each) => each !== job)
  }

  // Ending -------------------------------------------------------------------------------------------------------------

  endRun(job: Job, isSuccess: boolean): void {
    const { mark } = job
    job.mark = undefined
    if (mark === "cancelled" || mark === "removed") return this.end(job, mark)
    if (mark === undefined && isSuccess) return this.end(job, "completed")
    if (mark === undefined && ++job.failures >= job.maxAttempts) return this.end(job, "dead")
    this.waitAgain(job, mark !== "woken")
  }

  interruptRun(job: Job): void {
    if (job.mark === undefined) this.waitAgain(job, ++job.interruptions >= 4)
    else this.endRun(job, false)
  }

  private waitAgain(job: Job, isDelayed: boolean): void {
    job.phase = isDelayed ? "delayed" : "ready"
    const [, next] = this.jobsOf(job.id)
    if (!next?.replaces || next.mark !== undefined) return
    this.byId.set(job.id, [next])
    this.replace(job, next, false)
  }

  private end(job: Job, outcome: Outcome): void {
    const others = this.jobsOf(job.id).filter((each) => each !== job)
    const next = this.first(job.id) === job ? others[0] : undefined
    const stays = others.length === 0 && outcome !== "removed" && (outcome !== "completed" || this.keepsCompleted)
    job.phase = outcome
    this.leave(job)
    const links = this.links.filter(({ child, seen }) => child === job && seen === "pending")
    const told = links.filter(({ isOptional }) => outcome !== "dead" || isOptional)
    for (const link of told) link.seen = seenOf(job)
    for (const link of links) if (link.seen === "pending") link.child = next ?? job
    job.isGone = !stays && others.length === 0
    for (const resolve of job.waiters.splice(0)) resolve(resultOf(job))
    if (!stays) this.links = this.links.filter(({ parent }) => parent !== job)
    const isUsed = job.isGone && outcome === "completed" && (job.isUnique || job.keepsResult)
    this.byId.set(job.id, stays || isUsed ? [job] : others)
    if (next?.mark === "cancelled") this.endMarked(next)
    for (const { isOptional, parent } of told) {
      if (isDone(parent)) continue
      if (outcome !== "completed" && !isOptional) this.end(parent, "dead")
      else this.join(parent)
    }
  }

  private endMarked(job: Job): void {
    job.mark = undefined
    this.end(job, "cancelled")
  }

  // What callers do ----------------------------------------------------------------------------------------------------

  /** `cancel` and `remove`. */
  stop(id: string, how: "cancelled" | "removed"): boolean {
    const [first, next] = this.jobsOf(id)
    if (first === undefined || (how === "cancelled" && isDone(first))) return false
    const [wasGone, outcome] = [first.isGone, first.mark === "removed" ? "removed" : how] as const
    if (next !== undefined) {
      first.waiters.push(...next.waiters.splice(0))
      this.end(next, outcome)
    }
    if (first.phase !== "active") this.end(first, outcome)
    else Object.assign(first, { mark: outcome, isUnique: first.isUnique && outcome !== "removed" })
    return !wasGone
  }

  /** `cancelAll` with a filter that only this job matches. A next job ends when the job before it has. */
  cancelAlone(job: Job): boolean {
    if (isDone(job) || job.mark === "cancelled" || job.mark === "removed") return false
    if (job.phase === "active" || this.first(job.id) !== job) job.mark = "cancelled"
    else this.endMarked(job)
    return true
  }

  /** `change` with a time. */
  move(id: string, isDelayed: boolean): boolean {
    const job = this.newest(id)
    if (job === undefined || isDone(job) || job.phase === "active" || job.mark !== undefined) return false
    if (isDelayed && job.phase === "ready") this.leave(job)
    job.phase = isDelayed ? "delayed" : "ready"
    this.join(job)
    return true
  }

  retry(id: string): boolean {
    const job = this.first(id)
    if (job?.mark === "putOff" || job?.mark === "woken") {
      job.mark = "woken"
      return true
    }
    if (job === undefined || job.isGone || job.phase === "ready" || job.phase === "active") return false
    for (const link of this.links) {
      const { child, parent, seen } = link
      if (child !== job || seen === "pending" || this.hasGoneOn(parent)) continue
      link.seen = "pending"
      this.leave(parent)
    }
    Object.assign(job, { phase: "ready", failures: 0, interruptions: 0 })
    this.join(job)
    return true
  }

  private hasGoneOn(job: Job): boolean {
    const isFollowed = this.newest(job.id) !== job
    return ["waiting", "active", "completed"].includes(this.stateOf(job)) || this.hasPermit(job) || isFollowed
  }

  awaitResult(id: string, resolve: (result: JobResult) => void): void {
    const job = this.newest(id)
    if (job === undefined || isDone(job)) resolve(job === undefined ? "gone" : resultOf(job))
    else job.waiters.push(resolve)
  }
}

const seenOf = ({ isGone, keepsResult, phase, value }: Job): Link["seen"] =>
  phase === "completed" && (!isGone || keepsResult) ? value : (phase as Outcome)
