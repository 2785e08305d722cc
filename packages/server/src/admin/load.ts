/**
 * Sums up the metrics of this process for the dashboard: what a server does for its clients, and what the transactions
 * of this process do.
 */
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import type { Load } from "../protocol/operators/AdminRpcs.ts"

type Snapshot = Metric.Metric.Snapshot

const countOf = ({ state, type }: Snapshot): number =>
  type === "Counter" || type === "Gauge"
    ? Number("count" in state ? state.count : state.value)
    : type === "Histogram"
      ? (state as Metric.HistogramState).count
      : 0

/** Makes an effect that reads the load. The commit latencies cover the commits since that effect last ran. */
export const loadOf: Effect.Effect<Effect.Effect<Load>> = Effect.sync(() => {
  let before: Buckets = new Map()
  return Effect.map(Metric.snapshot, (metrics) => {
    const sum = (id: string, outcome?: string) =>
      metrics
        .filter((each) => each.id === id && (outcome === undefined || each.attributes?.["outcome"] === outcome))
        .reduce((total, each) => total + countOf(each), 0)
    const now = commitBuckets(metrics)
    const commitMillis = percentiles(now, before)
    before = now
    return {
      reads: sum("weft_server_read_millis") + sum("weft_read_only_total"),
      conflicts: sum("weft_server_requests_total", "conflict") + sum("weft_conflicts_total"),
      connections: sum("weft_server_connections"),
      ...(commitMillis === undefined ? {} : { commitMillis })
    }
  })
})

/** A cumulative histogram: for each bound in milliseconds, the number of commits that took at most that long. */
type Buckets = ReadonlyMap<number, number>

const commitBuckets = (metrics: ReadonlyArray<Snapshot>): Buckets => {
  const counts = new Map<number, number>()
  for (const { id, state } of metrics) {
    if (id !== "weft_server_commit_millis" && id !== "weft_commit_millis") continue
    for (const [millis, count] of (state as Metric.HistogramState).buckets) {
      counts.set(millis, (counts.get(millis) ?? 0) + count)
    }
  }
  return counts
}

/** Returns the p50 and p99 of the commits between two histograms. Interpolates linearly within a bucket. */
const percentiles = (now: Buckets, before: Buckets): Load["commitMillis"] | undefined => {
  const steps = [...now]
    .sort(([a], [b]) => a - b)
    .map(([millis, count]) => ({ millis, count: count - (before.get(millis) ?? 0) }))
  const total = steps.at(-1)?.count ?? 0
  if (total <= 0) return undefined
  const at = (share: number) => {
    const rank = share * total
    const i = steps.findIndex(({ count }) => count >= rank)
    const { count, millis } = steps[i]!
    const lower = steps[i - 1] ?? { count: 0, millis: 0 }
    const part = (rank - lower.count) / Math.max(1, count - lower.count)
    return Number.isFinite(millis) ? lower.millis + part * (millis - lower.millis) : lower.millis
  }
  return { p50: at(0.5), p99: at(0.99) }
}
