/**
 * Counts what happens under one name, such as that of a transaction or a queue, until `Reporter.ts` takes the figures
 * for the next report. A call costs a few increments.
 *
 * Each failed call is an *error*. It is also a *fault* if the application does not expect it (`faults.ts`).
 */
import * as Cause from "effect/Cause"
import type { Key } from "../../core/keys/Key.ts"
import { type Course, minOverdueMillis, type Running, unknownWaitMillis } from "../../core/reports/Course.ts"
import * as Histogram from "../../core/reports/Histogram.ts"
import { type Stats, type Kind, maxCharacters } from "../../core/reports/Stats.ts"
import { innermostOf, isFault, isFaultWithoutName, kindOf } from "./faults.ts"

/**
 * Reading the clock twice adds a tenth to the cost of a transaction in memory. So only the first `timedCalls` calls of
 * each report are all timed, and after that one in `sampleStride`. The stride is a prime, so that the samples don't
 * follow a pattern of the program.
 */
const timedCalls = 256
const sampleStride = 17

/** The maximum number of keys whose conflicts are counted at a time. */
const maxKeys = 64

/** A call that has not ended. `beganMillis` is by the monotonic clock. */
export interface OpenCall {
  readonly beganMillis: number
}

/** Who reports, and when: by the store's clock, and by the monotonic one. */
interface Moment {
  readonly process: string
  readonly atMillis: number
  readonly monotonicMillis: number
}

export class Tally {
  readonly kind: Kind
  readonly name: string
  /**
   * In the breakdown of a collection, the name of some jobs or tuples, or of a subscription. Otherwise empty.
   */
  readonly job: string
  /** Whether it has counted something since the last report. */
  isActive = false
  /** Becomes `Stats.detail`. A call that fails sets it to the kind of its error. */
  detail = ""
  private readonly onActive: (tally: Tally) => void
  private begun = 0
  private calls = 0
  private errors = 0
  private faults = 0
  /** How many of the latest calls in a row were faults. */
  private streak = 0
  /** If the last call has succeeded, the streak before it, which `failAfterAll` restores. */
  private streakBefore: number | undefined = undefined
  /** The error of the latest fault. */
  private fault: unknown = undefined
  private waitMillis = 0
  /** Whether this tally counts takes, and no take has reported how long its item had waited. */
  private hasUnknownWaits: boolean
  /** The timed calls that are still running, the oldest first. */
  private readonly open = new Set<OpenCall>()
  private conflicts = 0
  private roundTrips = 0
  /** The histogram of the times of calls. */
  private buckets: Array<number> | undefined = undefined
  /** For each key, how many conflicts a change of it has caused. */
  private lost: Map<Key, number> | undefined = undefined

  constructor(kind: Kind, name: string, onActive: (tally: Tally) => void, job = "") {
    this.kind = kind
    this.name = name
    this.job = job
    this.onActive = onActive
    this.hasUnknownWaits = kind === "take"
  }

  private activate(): void {
    this.isActive = true
    this.onActive(this)
  }

  /** Called when a call begins. Returns how many calls its time will represent, or 0 if it need not be timed. */
  begin(): number {
    const begun = ++this.begun
    return begun <= timedCalls ? 1 : begun % sampleStride === 0 ? sampleStride : 0
  }

  /** Counts a call that has ended. `cause` is why it has failed. */
  call(cause?: Cause.Cause<unknown>, roundTrips = 0): void {
    if (!this.isActive) this.activate()
    this.calls++
    this.roundTrips += roundTrips
    this.streakBefore = cause === undefined ? this.streak : undefined
    if (cause === undefined) return void (this.streak = 0)
    const error = Cause.squash(cause)
    this.errors++
    this.detail = kindOf(error)
    // Every error of a handler is a fault, whatever its type. No caller gets that error, and the work is not done.
    const isHandler = this.kind === "queue" || this.kind === "handler"
    if (!isHandler && !(this.kind === "unnamed" ? isFaultWithoutName : isFault)(cause)) return void (this.streak = 0)
    this.faults++
    this.streak++
    this.fault = error
  }

  /** Counts the last call as failed, although its transaction has succeeded. */
  failAfterAll(cause: Cause.Cause<unknown>): void {
    if (this.streakBefore !== undefined) {
      this.calls--
      this.streak = this.streakBefore
    }
    this.call(cause)
  }

  /**
   * Registers a running call, until `leave`. If it runs for long, reports say so. A call that hangs would otherwise be
   * in no report.
   */
  enter(call: OpenCall): void {
    this.open.add(call)
    this.stayActive()
  }

  leave(call: OpenCall): void {
    this.open.delete(call)
  }

  /** Marks the tally as active if a call is still running, so that the next report covers it. */
  stayActive(): void {
    if (!this.isActive && this.open.size > 0) this.activate()
  }

  /** Notes for how long a job or a message has waited for its call. */
  waited(millis: number): void {
    this.hasUnknownWaits = false
    if (millis > this.waitMillis) this.waitMillis = Math.ceil(millis)
  }

  time(millis: number, weight = 1): void {
    this.buckets ??= Array.from({ length: Histogram.bucketCount }, () => 0)
    this.buckets[Histogram.bucketOf(millis)]! += weight
  }

  /** Counts runs of a body that were lost. `keys` are those whose change has caused that, if any. */
  conflict(keys: ReadonlyArray<Key>, runs = 1): void {
    if (!this.isActive) this.activate()
    this.conflicts += runs
    const lost = (this.lost ??= new Map<Key, number>())
    for (const whole of keys) {
      const key = whole.slice(0, maxCharacters)
      if (lost.size < maxKeys || lost.has(key)) lost.set(key, (lost.get(key) ?? 0) + runs)
      // The map is full, so every count goes down by one, and keys at 0 are dropped (the algorithm of Misra and Gries).
      // So a hot key gets into the map, however late it appears.
      else for (const [other, count] of lost) void (count === 1 ? lost.delete(other) : lost.set(other, count - 1))
    }
  }

  /** Returns when the calls were made and how the latest ones have ended, for `weft problems`. */
  private timelineAt({ atMillis, process }: Moment): Course | undefined {
    const { calls, faults, kind, streak, waitMillis } = this
    if (calls === 0) return undefined
    // For a job, only the kind of the error is reported. Its message is stored with the job, and is deleted with it.
    const causeOf = kind === "queue" ? kindOf : innermostOf
    const fault = faults === 0 ? undefined : { atMillis, process, cause: causeOf(this.fault) }
    const firstWaitMillis = this.hasUnknownWaits ? unknownWaitMillis : waitMillis
    const waits = { waitMillis, firstWaitMillis, stallsMillis: [] }
    return { firstMillis: atMillis, lastMillis: atMillis, version: 0, gapMillis: 0, ...waits, faults, streak, fault }
  }

  /** Returns for how long the oldest running call has run, if that is long enough to report. */
  private runningAt({ atMillis, monotonicMillis, process }: Moment): Running | undefined {
    const [oldest] = this.open
    const millis = Math.floor(monotonicMillis - (oldest?.beganMillis ?? monotonicMillis))
    return millis < minOverdueMillis ? undefined : { atMillis, process, millis }
  }

  /** Returns the stats, unless there is nothing to report, and resets the counters. */
  take(moment: Moment): Stats | undefined {
    const [course, running] = [this.timelineAt(moment), this.runningAt(moment)]
    const { buckets = [], calls, conflicts, detail, errors, kind, lost = [], name, roundTrips } = this
    this.begun = this.calls = this.errors = this.conflicts = this.roundTrips = 0
    this.faults = this.streak = this.waitMillis = 0
    this.buckets = this.lost = this.fault = this.streakBefore = undefined
    this.detail = ""
    this.isActive = false
    if (calls + conflicts === 0 && running === undefined) return undefined
    const times = Histogram.fromCounts(buckets)
    return {
      kind,
      name,
      job: this.job,
      calls,
      errors,
      conflicts,
      roundTrips,
      times,
      lost: [...lost],
      detail,
      course,
      running
    }
  }
}
