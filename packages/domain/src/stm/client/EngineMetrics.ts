/**
 * Reports the work of the transaction engine to Effect's metrics: attempts, commits, conflicts and waits. The engine
 * keeps plain counters. It copies them to the metrics with every conflict, or else every
 * `transactionsPerReport` transactions, so a transaction without conflict only pays for an increment.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import { sharedByCopies } from "../../backend/copies.ts"
import { isTestClock } from "../../backend/time/StoreClock.ts"
import type { Key } from "../../core/keys/Key.ts"
import { format } from "../../core/keys/KeyDecode.ts"

/** Number of transactions between two reports, if there is no conflict. */
const transactionsPerReport = 256

/**
 * A quiet process would take long to reach `transactionsPerReport`. So a batch of commits is reported within this time
 * at the latest, in milliseconds.
 */
const batchReportMillis = 1_000

/** Number of keys with a conflict count of their own. Further keys count as "other" until the process ends. */
const maxConflictKeys = 256

type Counters = Map<Key, Metric.Counter<number>>

/**
 * The conflict counters of each metric registry, by key. A registry never drops a counter, so all stores that report to
 * one registry share `maxConflictKeys`.
 */
const countersIn = sharedByCopies("conflictCounters", () => new WeakMap<object, Counters>())

const attempts = Metric.counter("weft_attempts_total", { description: "Bodies run", incremental: true })
const commits = Metric.counter("weft_commits_total", { description: "Transactions that wrote", incremental: true })
const readOnly = Metric.counter("weft_read_only_total", {
  description: "Transactions without writes",
  incremental: true
})
const waits = Metric.counter("weft_waits_total", { description: "Bodies that waited by Tx.retry", incremental: true })
const conflicts = Metric.counter("weft_conflicts_total", { description: "Lost attempts, by key", incremental: true })
const batchSize = Metric.histogram("weft_batch_requests", {
  description: "Requests of a batch",
  boundaries: Metric.exponentialBoundaries({ start: 1, factor: 2, count: 14 })
})
const commitMillis = Metric.histogram("weft_commit_millis", {
  description: "From sending a batch to its outcome, in milliseconds",
  boundaries: Metric.exponentialBoundaries({ start: 0.125, factor: 2, count: 18 })
})

/** Stands for all keys of a range that changed. */
const rangeName = "range"

const nameOf = (key: Key): string => (key === rangeName ? rangeName : format(key))

/** Plain counters, for metrics and tests. */
export interface EngineStats {
  /** Attempts started. */
  attempts: number
  /** Commits that took effect, and read-only transactions that ended. */
  commits: number
  readOnly: number
  /** Conflicts with transactions of this engine, and with others. */
  localConflicts: number
  foreignConflicts: number
  /** Transactions that waited in `Tx.retry`. */
  waits: number
  /** Turns on hot keys that this process has had. */
  turns: number
  batches: number
  batchedRequests: number
}

export const makeStats = (): EngineStats => ({
  attempts: 0,
  commits: 0,
  readOnly: 0,
  localConflicts: 0,
  foreignConflicts: 0,
  waits: 0,
  turns: 0,
  batches: 0,
  batchedRequests: 0
})

/** Runs an effect in the background until the store closes. */
type Fork = (effect: Effect.Effect<void>) => void

export class EngineMetrics {
  private readonly context: Context.Context<never>
  private readonly stats: EngineStats
  private readonly reported = { attempts: 0, commits: 0, readOnly: 0, waits: 0 }
  private readonly unreportedBatches: Array<{ readonly requests: number; readonly millis: number }> = []
  private isReportScheduled = false
  private readonly fork: Fork
  private readonly conflictsByKey: Counters

  constructor(stats: EngineStats, context: Context.Context<never>, fork: Fork) {
    this.fork = fork
    this.stats = stats
    this.context = context
    const registry = Context.get(context, Metric.MetricRegistry)
    this.conflictsByKey = countersIn.get(registry) ?? new Map()
    countersIn.set(registry, this.conflictsByKey)
  }

  /**
   * Called after a transaction that was in no batch, because it only read or the store is in memory. Reports once in
   * `transactionsPerReport` calls.
   */
  counted(): void {
    const { reported, stats } = this
    if (stats.commits + stats.readOnly - reported.commits - reported.readOnly >= transactionsPerReport) this.report()
  }

  /** Called after a batch that took `millis`. */
  batch(requests: number, millis: number): void {
    this.unreportedBatches.push({ requests, millis })
    if (this.isReportScheduled) return this.counted()
    this.report()
    // A `TestClock` may stand still for ever, so no timer is used under it. Each batch is then reported at once.
    if (isTestClock(Context.get(this.context, Clock.Clock))) return
    this.isReportScheduled = true
    this.fork(this.reportLater)
  }

  private readonly reportLater = Effect.map(Effect.sleep(batchReportMillis), () => {
    this.isReportScheduled = false
    this.report()
  })

  /** Called after a conflict, with the keys that caused it. */
  conflict(keys: ReadonlyArray<{ readonly key: Key }>, local: boolean): void {
    const names = keys.length === 0 ? [rangeName] : keys.map(({ key }) => key)
    for (const name of names) this.counterOf(name, local).updateUnsafe(1, this.context)
    this.report()
  }

  private counterOf(key: Key, local: boolean): Metric.Counter<number> {
    const name = `${local ? "local" : "foreign"} ${key}`
    let counter = this.conflictsByKey.get(name)
    if (counter !== undefined) return counter
    const isKnown = this.conflictsByKey.size < maxConflictKeys
    counter = Metric.withAttributes(conflicts, {
      key: isKnown ? nameOf(key) : "other",
      cause: local ? "local" : "foreign"
    })
    if (isKnown) this.conflictsByKey.set(name, counter)
    return counter
  }

  report(): void {
    const { stats, reported } = this
    for (const { millis, requests } of this.unreportedBatches.splice(0)) {
      batchSize.updateUnsafe(requests, this.context)
      commitMillis.updateUnsafe(millis, this.context)
    }
    const addTo = (counter: Metric.Counter<number>, name: keyof typeof reported): void => {
      const increase = stats[name] - reported[name]
      if (increase === 0) return
      reported[name] = stats[name]
      counter.updateUnsafe(increase, this.context)
    }
    addTo(attempts, "attempts")
    addTo(commits, "commits")
    addTo(readOnly, "readOnly")
    addTo(waits, "waits")
  }
}
