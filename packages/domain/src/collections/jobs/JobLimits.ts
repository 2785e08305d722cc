/**
 * Enforces the limits of a `DJobs` queue over all processes: how many jobs may be active (`maxActive`), and how many
 * may start within a period (`rateLimit`).
 *
 * The times of the last starts are stored in a ring of cells, as many as may start within the period. The next job can
 * start when the oldest of them is long enough ago.
 */
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encode, encodePart } from "../../core/keys/KeyCodec.ts"
import { fromCounter, toCounter } from "../../core/values/Value.ts"
import type { TxView } from "../../transaction/run/TxView.ts"

export interface Limits {
  readonly maxActive: number
  /** At most `max` starts within any `perMillis`. */
  readonly rate: { readonly max: number; readonly perMillis: number } | undefined
}

/** Clocks differ by less, in milliseconds. A start that is later than this was recorded by a clock that went wrong. */
const maxSkewMillis = 60_000

export class JobLimits {
  readonly #limits: Limits
  readonly #activePrefix: Key
  readonly #startTimes: Key
  /** How many jobs have started. */
  readonly #startCount: Key

  constructor(name: string, active: Key, limits: Limits) {
    this.#limits = limits
    this.#activePrefix = active
    this.#startTimes = encode([name, null, "start"])
    this.#startCount = encode([name, null, "starts"])
  }

  /** Whether the queue has a limit. */
  get isAny(): boolean {
    return this.#limits.maxActive < Number.POSITIVE_INFINITY || this.#limits.rate !== undefined
  }

  /**
   * Returns how many of `count` jobs can start now. If it is the rate that stops them, a wait ends when the next can.
   */
  countStartable(tx: TxView, count: number): number {
    const { maxActive, rate } = this.#limits
    let allowed = count
    if (maxActive < Number.POSITIVE_INFINITY) {
      const active = tx.range({
        start: this.#activePrefix,
        end: prefixEnd(this.#activePrefix),
        limit: maxActive
      }).length
      allowed = Math.min(count, maxActive - active)
    }
    if (rate === undefined) return allowed
    const started = tx.counter(this.#startCount)
    for (let i = 0; i < Math.min(allowed, rate.max); i++) {
      const last = tx.get(this.#startTimeKey(started + i, rate.max))
      const sinceMillis = last === undefined ? Number.POSITIVE_INFINITY : tx.nowMillis() - toCounter(last)!
      if (sinceMillis >= rate.perMillis || sinceMillis < -maxSkewMillis) continue
      tx.wakeAt(tx.nowMillis() + rate.perMillis - sinceMillis)
      return i
    }
    return Math.min(allowed, rate.max)
  }

  /** Records that `count` jobs start now. */
  recordStarts(tx: TxView, count: number): void {
    const { rate } = this.#limits
    if (rate === undefined || count === 0) return
    const started = tx.counter(this.#startCount)
    for (let i = 0; i < count; i++) tx.set(this.#startTimeKey(started + i, rate.max), fromCounter(tx.nowMillis()))
    tx.add(this.#startCount, count)
  }

  #startTimeKey(index: number, max: number): Key {
    return this.#startTimes + encodePart(index % max)
  }
}
