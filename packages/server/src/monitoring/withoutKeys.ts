/**
 * Formats the metrics of this process for `/metrics`. Anyone who can reach the HTTP port can read them, and stored keys
 * are user data. So this leaves out the series that have a key in a label.
 */
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as PrometheusMetrics from "effect/observability/PrometheusMetrics"
import { withoutLabelLimits } from "@weft/domain/internal"

const hasKey = ({ attributes, id }: Pick<Metric.Metric.Snapshot, "attributes" | "id">): boolean =>
  id.startsWith("weft_") && attributes?.["key"] !== undefined

/**
 * Returns the text for Prometheus. `measure` writes its gauges to a temporary registry, so the gauges of a dropped
 * collection disappear at the next scrape.
 */
export const metricsWithoutKeys = (measure: Effect.Effect<void>): Effect.Effect<string> =>
  Effect.gen(function* () {
    const shown = new Map([...(yield* Metric.MetricRegistry)].filter(([, metric]) => !hasKey(metric)))
    return yield* Effect.provideService(
      Effect.andThen(measure, PrometheusMetrics.format()),
      Metric.MetricRegistry,
      withoutLabelLimits(shown)
    )
  })
