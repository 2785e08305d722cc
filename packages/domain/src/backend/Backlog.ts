/**
 * Decides how long work may wait in a queue. Like the CoDel algorithm of routers, it tells a short burst from lasting
 * overload.
 *
 * After a burst or a failover, the queue is long but gets shorter. Its work may wait `burstFactor` times as long as
 * `maxQueueMillis`. Under overload, the queue keeps growing. Then work may wait only `maxQueueMillis`, so that what is
 * accepted ends soon.
 *
 * All times are in milliseconds of a monotonic clock. The owner of the queue, such as a `BatchThrottle` or a lane of a
 * server, calls `arrive` and `end`, and refuses work that has waited longer than `maxWaitMillis`.
 */
import { overloaded } from "./errors.ts"
import type { StoreError } from "./StoreError.ts"

export const defaultMaxQueueMillis = 500

/** The work of a burst may wait this many times as long as `maxQueueMillis`. */
export const burstFactor = 20

/**
 * Time is divided into periods. At the end of each, the work that arrived is compared with the work that ended. A
 * period lasts at least this fraction of `maxQueueMillis`.
 */
const periodFactor = 0.5

/** A queue is overloaded once it has grown for this many times `maxQueueMillis`. */
const overloadFactor = 3

/**
 * One period counts as growth for at most this many times `maxQueueMillis`. An outage of the store makes one very long
 * period in which the queue grows, and must not count as overload.
 */
const maxPeriodFactor = 1.25

/**
 * A period without growth reduces `growthTime` by only this fraction of its length. Work may arrive in waves, and the
 * gap between two waves must not hide an overload.
 */
const recoveryFactor = 0.25

/**
 * A queue counts as growing if this many times as much work arrives as ends. Callers that wait for their results before
 * they send more stay below this ratio.
 */
const growthRatio = 1.25

export class Backlog {
  readonly maxQueueMillis: number
  private periodStart = Number.NaN
  private arrived = 0
  private ended = 0
  /** The throughput of the last period, in pieces of work per millisecond. */
  private rate = 0
  /** How long the queue has grown, in units of `maxQueueMillis`. */
  private growthTime = 0
  private lastLatencyMillis = 0
  /**
   * The errors of `tooLate`, by what was refused. They are reused, because making an error costs as much as a call, and
   * under overload most calls may be refused.
   */
  private readonly errors = new Map<string, StoreError>()
  private baseLatencyMillis: number | undefined
  /**
   * The length of the longest period since the queue was last short. After an outage it is about as long as the outage,
   * and waiting work gets that much extra time.
   */
  stallMillis = 0

  constructor(maxQueueMillis: number) {
    this.maxQueueMillis = maxQueueMillis
  }

  /** How long work may wait at present. */
  get maxWaitMillis(): number {
    return this.growthTime >= overloadFactor
      ? this.maxQueueMillis
      : this.maxQueueMillis * burstFactor + this.stallMillis
  }

  /** How long work should take once it has left the queue: the latency without load, plus half of `maxQueueMillis`. */
  get targetMillis(): number {
    return this.maxQueueMillis / 2 + (this.baseLatencyMillis ?? 0)
  }

  /** How much work has ended within the last `targetMillis`, roughly. */
  get recentlyEnded(): number {
    const { targetMillis } = this
    // The present period counts, too. Otherwise a sudden burst would be limited by the low rate of the last period.
    return Math.max(this.rate * targetMillis, this.ended * Math.min(1, targetMillis / this.lastLatencyMillis))
  }

  /**
   * Records how long a small piece of work has taken. The shortest such time estimates the latency without load. Other
   * processes may have loaded the store all along, so the estimate is at most `maxQueueMillis`.
   */
  took(millis: number): void {
    this.lastLatencyMillis = millis
    this.baseLatencyMillis = Math.min(this.baseLatencyMillis ?? this.maxQueueMillis, millis)
  }

  arrive(count: number): void {
    this.arrived += count
  }

  /** Records that work has ended. `oldestSince`: when the oldest work that still waits has arrived. */
  end(count: number, now: number, oldestSince = now): void {
    if (Number.isNaN(this.periodStart)) this.periodStart = Math.min(now, oldestSince)
    const elapsed = now - this.periodStart
    if (elapsed >= this.maxQueueMillis * periodFactor) this.endPeriod(elapsed, now - oldestSince)
    // The ended work is counted in the new period. Its callers will send their next work in that period, which would
    // otherwise look like growth.
    this.ended += count
  }

  private endPeriod(elapsed: number, oldestMillis: number): void {
    const length = elapsed / this.maxQueueMillis
    const isQueueLong = oldestMillis >= (this.maxQueueMillis * periodFactor) / 2
    this.growthTime =
      isQueueLong && this.arrived > this.ended * growthRatio
        ? Math.min(overloadFactor + 1, this.growthTime + Math.min(length, maxPeriodFactor))
        : Math.max(0, this.growthTime - recoveryFactor * length)
    this.stallMillis = isQueueLong ? Math.max(this.stallMillis, elapsed) : 0
    this.rate = this.ended / elapsed
    this.periodStart += elapsed
    this.arrived = this.ended = 0
  }

  /** Returns the error of work that has waited too long. `what` begins its message. */
  tooLate(what: string): StoreError {
    const known = this.errors.get(what)
    if (known !== undefined) return known
    const error = overloaded(
      `${what} waited too long, because the store is overloaded (maxQueueTime is ${this.maxQueueMillis} ms). Nothing was changed. Retry later with a backoff, or send less`,
      { limit: "maxQueueTime", max: this.maxQueueMillis }
    )
    this.errors.set(what, error)
    return error
  }
}
