/**
 * The cells of counters by key. `DCounter.byKey` and the fixed windows of rate limits use them.
 *
 * | key | content |
 * |---|---|
 * | `(name, true, key)` | the count |
 * | `(name, null, "period", key)` | its `Period`, if it expires |
 * | `(name, false, expiry, key)` | the expiry index |
 *
 * An addition must know whether the count has expired. If it read the count's cell for that, it would conflict with all
 * other additions. So the expiry time has a cell of its own, the *period*, which changes only when the counter begins
 * or ends. A process remembers that cell instead of reading it each time, and its commit checks that the cell is
 * unchanged. An addition thus costs one round trip.
 */
import type { Cell } from "../../../core/commits/Commit.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { jsonOf, jsonValue } from "../../../core/values/JsonValue.ts"
import type { Value } from "../../../core/values/Value.ts"
import { eviction } from "../../expiry/reminders.ts"
import { scheduleEviction } from "../../expiry/scheduleEviction.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { acknowledgedCell } from "../../../stm/reads/guesses.ts"
import { Collection, type CollectionOptions, deleteSpan, presenceMarker } from "../base/Collection.ts"
import { evictCounters, periodsOf } from "./evictCounters.ts"

/** The lifetime of a counter that expires. */
export interface Period {
  readonly endMillis: number
}

/** The keys of one counter, and what this process has last seen of its period in one store. */
export interface Counter<P extends Period = Period> {
  readonly count: Key
  readonly period: Key
  known: { readonly period: P; readonly cell: Cell } | undefined
}

/** The maximum number of counters that a process caches for one collection. Beyond that, it clears the cache. */
export const maxKnownCounters = 10_000

/** The maximum number of counters that one eviction removes. */
const maxEvicted = 1_000

export class CounterCells<P extends Period = Period> {
  readonly base: Collection<number>
  readonly periods: Key

  constructor(options: Pick<CollectionOptions<number>, "key" | "name" | "store" | "timeToLive">) {
    const evict = inSmallSteps(maxEvicted, (limit) =>
      this.base.operation("evict", (tx) => evictCounters(tx, this.base, limit))
    )
    const beforeRemovals = (tx: TxView, counts: ReadonlyArray<Item>) =>
      this.prefetchPeriods(
        tx,
        counts.map(({ key }) => key)
      )
    const removeExpired = (tx: TxView, periods: ReadonlyArray<Item>) => {
      for (const { key } of periods) this.remove(tx, this.counterAt(this.base.items + key.slice(this.periods.length)))
    }
    this.base = new Collection(
      { ...options, kind: "DCounterByKey" },
      { evict: eviction(() => evict), beforeRemovals, removeExpired }
    )
    this.periods = periodsOf(this.base)
  }

  counterAt(count: Key): Counter<P> {
    return { count, period: this.periods + count.slice(this.base.items.length), known: undefined }
  }

  prefetchPeriods(tx: TxView, counts: ReadonlyArray<Key>): void {
    const periods = counts.map((count) => this.counterAt(count).period)
    tx.prefetch(periods, [])
  }

  /** Reads the period of a counter, even if it has ended, and caches it in `counter.known`. */
  periodOf(tx: TxView, counter: Counter<P>): P | undefined {
    const value = tx.get(counter.period)
    if (value === counter.known?.cell.value) return counter.known?.period
    // The cast is right, because only `setPeriod` writes these cells.
    const period = value && (jsonOf(value) as P)
    const cell = acknowledgedCell(tx, counter.period)
    counter.known = period !== undefined && cell !== undefined && cell.value === value ? { period, cell } : undefined
    return period
  }

  /** Sets the period of a counter, and returns its value. */
  setPeriod(tx: TxView, counter: Counter<P>, period: P): Value {
    const before = this.periodOf(tx, counter)
    const value = jsonValue(period)
    tx.set(counter.period, value)
    counter.known = undefined
    if (before?.endMillis === period.endMillis) return value
    if (before !== undefined) tx.delete(this.expiryKey(counter, before))
    tx.set(this.expiryKey(counter, period), presenceMarker)
    scheduleEviction(tx, this.base.expiring!, Math.ceil(period.endMillis), "ownWrite")
    return value
  }

  remove(tx: TxView, counter: Counter<P>): void {
    this.removePeriod(tx, counter)
    tx.delete(counter.count)
  }

  /** Removes the counters whose counts are a whole range, which the transaction has read. */
  removeSpan(tx: TxView, counts: ReadonlyArray<Item>): void {
    this.base.beforeRemovals!(tx, counts)
    for (const { key } of counts) this.removePeriod(tx, this.counterAt(key))
    deleteSpan(tx, counts)
  }

  private removePeriod(tx: TxView, counter: Counter<P>): void {
    const period = this.periodOf(tx, counter)
    if (period === undefined) return
    tx.delete(counter.period)
    tx.delete(this.expiryKey(counter, period))
    counter.known = undefined
  }

  private expiryKey({ count }: Counter<P>, { endMillis }: P): Key {
    return this.base.expiryKey(Math.ceil(endMillis), count)
  }
}
