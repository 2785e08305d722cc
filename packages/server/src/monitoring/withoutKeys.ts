/**
 * Formats the metrics of this process for `/metrics`. Whoever reaches the HTTP port gets them, and stored keys are
 * data. So this replaces each key in a label by its collection.
 */
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as PrometheusMetrics from "effect/observability/PrometheusMetrics"

const hasKey = ({ attributes, id }: Pick<Metric.Metric.Snapshot, "attributes" | "id">): boolean =>
  id.startsWith("weft_") && attributes?.["key"] !== undefined

/** The first part of a key as `format` writes it. Weft's own keys belong to no collection. */
const collectionOf = (key = ""): string => /^\("((?:[^"\\]|\\.)*)"/.exec(key)?.[1] ?? "other"

/**
 * Returns the text for Prometheus. Counters by `key` become counters by `collection`. What `measure` reports is only in this
 * text, so the gauges of a dropped collection don't stay.
 */
export const metricsWithoutKeys = (measure: Effect.Effect<void>): Effect.Effect<string> =>
  Effect.gen(function* () {
    const keyed = (yield* Metric.snapshot).filter(hasKey)
    const shown = new Map([...(yield* Metric.MetricRegistry)].filter(([, metric]) => !hasKey(metric)))
    const addSums = Effect.forEach(keyed, ({ attributes: { key, ...rest } = {}, description, id, state }) => {
      const sum = Metric.counter(id, { description, attributes: { ...rest, collection: collectionOf(key) } })
      return Metric.update(sum, "count" in state ? Number(state.count) : 0)
    })
    return yield* Effect.provideService(
      Effect.andThen(Effect.andThen(addSums, measure), PrometheusMetrics.format()),
      Metric.MetricRegistry,
      shown
    )
  })
