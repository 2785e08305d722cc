/**
 * Formats the metrics of this process for `/metrics`. Whoever reaches the HTTP port gets them, and stored keys are
 * data. So this leaves out the series that have a key in a label.
 */
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as PrometheusMetrics from "effect/observability/PrometheusMetrics"
import { withoutLabelLimits } from "@weft/domain/internal"

const hasKey = ({ attributes, id }: Pick<Metric.Metric.Snapshot, "attributes" | "id">): boolean =>
  id.startsWith("weft_") && attributes?.["key"] !== undefined

/**
 * Returns the text for Prometheus. What `measure` reports is only in this text, so the gauges of a dropped collection
 * disappear.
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
