/**
 * Enforces the limits of a `DJobs` queue over all processes: whether it is paused, how many jobs may be active
 * (`maxActive`), and how many may start within a period (`rateLimit`).
 *
 * For the rate limit, the starts are numbered, and the times of the last `max` starts are stored under their numbers.
 * The next job may start when the oldest of these times is a whole period ago. A process whose clock is behind the
 * newest of these times continues counting from that time instead. So the limit holds if clocks differ or jump.
 */
import { maxSkewMillis } from "../../../../backend/time/clockWarnings.ts"
import { type Key, prefixEnd } from "../../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../../core/keys/KeyCodec.ts"
import { fromCounter, toCounter } from "../../../../core/values/Value.ts"
import { nowMillisAfter } from "../../../../data/expiry/FutureTimes.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { controlsKey, controlsOf } from "./controls.ts"

export interface StartLimits {
  readonly maxActive: number
  /** At most `max` starts within any `perMillis`. */
  readonly rate: { readonly max: number; readonly perMillis: number } | undefined
}

const hasLimit = ({ maxActive, rate }: StartLimits): boolean =>
  maxActive < Number.POSITIVE_INFINITY || rate !== undefined

export class JobLimits {
  /**
   * Key of the cell with the pause, the *hold* (a pause until a time) and the limits of `setLimits` (`controls.ts`).
   * Every take reads it.
   */
  readonly controls: Key
  private readonly options: StartLimits
  private readonly activePrefix: Key
  private readonly startTimes: Key
  /** Key of the counter of the starts that were recorded for the rate limit. */
  private readonly startCount: Key

  constructor(name: string, active: Key, options: StartLimits) {
    this.controls = controlsKey(name)
    this.options = options
    this.activePrefix = active
    this.startTimes = encode([name, null, "start"])
    this.startCount = encode([name, null, "starts"])
  }

  /**
   * Returns the limits that apply now. During a pause or a hold, `maxActive` is 0. If the transaction waits during a
   * hold, it wakes when the hold ends.
   */
  current(tx: TxView): StartLimits {
    const options = this.options
    if (tx.get(this.controls) === undefined) return options
    const {
      heldUntilMillis,
      isPaused,
      maxActive = options.maxActive,
      rateLimit = options.rate
    } = controlsOf(tx, this.controls)
    if (heldUntilMillis !== undefined) tx.wakeAt(heldUntilMillis)
    if (isPaused || heldUntilMillis !== undefined) return { maxActive: 0, rate: undefined }
    return { maxActive: maxActive ?? Number.POSITIVE_INFINITY, rate: rateLimit ?? undefined }
  }

  /** Whether no job may start now, however few are active. */
  isPaused(tx: TxView): boolean {
    return this.current(tx).maxActive === 0
  }

  /** Whether the queue has a limit now, or is paused. */
  isLimited(tx: TxView): boolean {
    return hasLimit(this.current(tx))
  }

  /** Whether `maxActive` jobs are active. The read of the active list does not go into the read set. */
  isFull(tx: TxView): boolean {
    const { maxActive: limit } = this.current(tx)
    const start = this.activePrefix
    return limit < Number.POSITIVE_INFINITY && tx.peek({ start, end: prefixEnd(start), limit }).length === limit
  }

  /**
   * Returns how many of `count` jobs may start now. If the rate limit stops a job and the transaction then waits, it
   * wakes when that job may start.
   */
  countStartable(tx: TxView, count: number): number {
    const { maxActive, rate } = this.current(tx)
    if (maxActive === 0) return 0
    let allowed = count
    if (maxActive < Number.POSITIVE_INFINITY) {
      const active = tx.range({
        start: this.activePrefix,
        end: prefixEnd(this.activePrefix),
        limit: maxActive
      }).length
      allowed = Math.min(count, maxActive - active)
    }
    if (rate === undefined) return allowed
    const oldest = tx.counter(this.startCount) - rate.max
    const keys = Array.from({ length: Math.min(allowed, rate.max) }, (_, i) => this.startTimeKey(oldest + i))
    tx.prefetch([...keys, this.startTimeKey(oldest + rate.max - 1)], [])
    const now = this.now(tx)
    for (const [i, key] of keys.entries()) {
      const last = tx.get(key)
      const sinceMillis = last === undefined ? Number.POSITIVE_INFINITY : now - toCounter(last)!
      if (sinceMillis >= rate.perMillis) continue
      tx.wakeAt(tx.nowMillis() + rate.perMillis - sinceMillis)
      return i
    }
    return keys.length
  }

  /**
   * Returns the store's time until which the rate limit lets no job start, so that no worker is needed. After the clock
   * was set back, the rate limit's own time advances only while the store is open (`FutureTimes.ts`). The result is
   * then always 1 ms from now, so that the store stays open.
   */
  nextStartMillis(tx: TxView): number {
    const { rate } = this.current(tx)
    const oldest = rate && tx.get(this.startTimeKey(tx.counter(this.startCount) - rate.max))
    if (oldest === undefined) return 0
    return this.now(tx) > tx.nowMillis() + maxSkewMillis ? tx.nowMillis() + 1 : toCounter(oldest)! + rate!.perMillis
  }

  /** Records that jobs start now. `count` is called only if the queue has a rate limit. */
  recordStarts(tx: TxView, count: () => number): void {
    const { rate } = this.current(tx)
    const starts = rate === undefined ? 0 : count()
    if (starts === 0) return
    const started = tx.counter(this.startCount)
    const now = this.now(tx)
    for (let number = started; number < started + starts; number++) {
      tx.delete(this.startTimeKey(number - rate!.max))
      tx.set(this.startTimeKey(number), fromCounter(now))
    }
    tx.add(this.startCount, starts)
  }

  /**
   * Deletes the times of all but the last `max` starts. Called when a new rate limit is set. Each start deletes only
   * one old time, so the extra times of an earlier, higher limit would otherwise stay forever.
   */
  forgetStarts(tx: TxView, max: number): void {
    tx.deleteRange(this.startTimes, this.startTimeKey(tx.counter(this.startCount) - max))
  }

  /** Returns the current time for the rate limit, which is never before the newest recorded start. */
  private now(tx: TxView): number {
    const newest = tx.get(this.startTimeKey(tx.counter(this.startCount) - 1))
    return nowMillisAfter(tx, this.startCount, newest && toCounter(newest))
  }

  private startTimeKey(number: number): Key {
    return this.startTimes + encodePart(number)
  }
}
