/**
 * Gives each partition its own series of metrics, as `tenants/metricLabels.ts` does for tenants. All partitions have the
 * same queues, so without labels they would overwrite each other's gauges. The number of partitions is fixed, so their
 * series never need removing.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"

/** Returns the caller's attributes with those of a partition. `partitions` is the id of its class. */
const metricLabels = (partitions: string, index: number): Effect.Effect<Metric.Metric.AttributeSet> =>
  Effect.map(Metric.CurrentMetricAttributes, (labels) => ({ ...labels, partitions, partition: String(index) }))

/**
 * Labels the metrics of a partition's store or Layer while `build` builds it, including the metrics of the fibers that
 * it forks.
 */
export const buildWithLabels = <A, E, R>(build: Effect.Effect<A, E, R>, partitions: string, index: number) =>
  Effect.provideServiceEffect(build, Metric.CurrentMetricAttributes, metricLabels(partitions, index))

/** Adds the labels to the services of each partition, for the code that they are provided to. */
export const servicesWithLabels =
  <A, E>(servicesAt: (index: number) => Effect.Effect<Context.Context<A>, E>, partitions: string) =>
  (index: number): Effect.Effect<Context.Context<A>, E> =>
    Effect.zipWith(servicesAt(index), metricLabels(partitions, index), (services, labels) =>
      Context.add(services, Metric.CurrentMetricAttributes, labels)
    )
