/**
 * Decides how long work may wait in a queue. Like CoDel, it tells a burst from overload.
 *
 * After a burst or a failover, the queue is long but gets shorter. Its work may wait `burstFactor` times as long as
 * `maxQueueMillis`. Under overload, the queue keeps growing. Then work may wait only `maxQueueMillis`, so that what is
 * accepted ends soon.
 *
 * All times are in milliseconds of a monotonic clock. The owner of the queue reports them.
 */
import { make as storeError, Overloaded, type StoreError } from "./StoreError.ts"

export const defaultMaxQueueMillis = 500

/** The work of a burst may wait so many times as long as `maxQueueMillis`. */
export const burstFactor = 20

/** A queue is overloaded once it has grown in so many periods. A period takes at least `maxQueueMillis`. */
const periodsUntilOverload = 3

/** A period without growth takes back this part of one with growth, because work may arrive in waves. */
const recovery = 0.25

/** A queue grows if so many times as much arrives as ends. Callers that wait for their results stay below it. */
const growth = 1.25

export class Backlog {
  readonly maxQueueMillis: number
  #periodStart = Number.NaN
  #arrived = 0
  #ended = 0
  #endedBefore = 0
  #growingPeriods = 0
  /** The longest period since the queue was last short. Its work may wait longer by that, as after an outage. */
  stallMillis = 0

  constructor(maxQueueMillis: number) {
    this.maxQueueMillis = maxQueueMillis
  }

  /** How long work may wait at present. */
  get maxWaitMillis(): number {
    return this.#growingPeriods >= periodsUntilOverload
      ? this.maxQueueMillis
      : this.maxQueueMillis * burstFactor + this.stallMillis
  }

  /** How much work has ended within the last `maxQueueMillis`, roughly. */
  get recentlyEnded(): number {
    return Math.max(this.#ended, this.#endedBefore)
  }

  arrive(count: number): void {
    this.#arrived += count
  }

  /** Records that work has ended. `oldestSince`: when the oldest work that still waits has arrived. */
  end(count: number, now: number, oldestSince = now): void {
    if (Number.isNaN(this.#periodStart)) this.#periodStart = Math.min(now, oldestSince)
    this.#ended += count
    const elapsed = now - this.#periodStart
    if (elapsed < this.maxQueueMillis) return
    const periods = elapsed / this.maxQueueMillis
    const isLong = now - oldestSince > this.maxQueueMillis / 2
    this.#growingPeriods =
      isLong && this.#arrived > this.#ended * growth
        ? Math.min(periodsUntilOverload + 1, this.#growingPeriods + 1)
        : Math.max(0, this.#growingPeriods - recovery * periods)
    this.stallMillis = isLong ? Math.max(this.stallMillis, elapsed) : 0
    this.#endedBefore = this.#ended / periods
    this.#periodStart = now
    this.#arrived = this.#ended = 0
  }

  /** Returns the error of work that has waited too long. `what` begins its message. */
  tooLate(what: string): StoreError {
    return storeError(
      new Overloaded({
        message: `${what} has waited too long, because the store gets more work than it can do (maxQueueMillis is ${this.maxQueueMillis}). Nothing was changed. Retry later with a backoff, or send less`,
        limit: "maxQueueMillis",
        max: this.maxQueueMillis
      })
    )
  }
}
