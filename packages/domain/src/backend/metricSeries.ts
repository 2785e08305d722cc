/**
 * Bounds the cardinality of Weft's metrics. It removes series from Effect's registry, which never drops one by itself.
 *
 * Some labels of Weft's metrics take names that the application chooses, and there may be any number of them. For each
 * such label, a registry keeps the names that were used last. The limits count names, and not series. So a thousand
 * tenants with the same five queues count as five.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import { sharedByCopies } from "./copies.ts"
import { StoreError } from "./StoreError.ts"

/** The maximum number of names of each label. */
export const maxLabelNames = { key: 256, collection: 1_000, queue: 1_000, workflow: 1_000 } as const

type Label = keyof typeof maxLabelNames

/** Removing takes a pass over the whole registry. So this share of a label's names is removed together. */
const removedShare = 1 / 8

/** The names of each label in a registry, the least recently used first. */
type Names = Partial<Record<Label, { readonly names: Set<string>; last?: string }>>

const namesByRegistry = sharedByCopies("metricNames", () => new WeakMap<Metric.MetricRegistry, Names | "unlimited">())

/** Removes the series of Weft's own metrics whose labels match. */
const remove = (registry: Metric.MetricRegistry, matches: (labels: Metric.Metric.AttributeSet) => boolean): void => {
  for (const [series, { attributes, id }] of registry)
    if (attributes !== undefined && matches(attributes) && id.startsWith("weft_")) registry.delete(series)
}

/**
 * Call this with each update of a series that has `label`. Beyond the limit, the least recently used names are evicted.
 */
export const useLabel = (context: Context.Context<never>, label: Label, name: string): void => {
  const registry = Context.get(context, Metric.MetricRegistry)
  let all = namesByRegistry.get(registry)
  if (all === "unlimited") return
  if (all === undefined) namesByRegistry.set(registry, (all = {}))
  const used = (all[label] ??= { names: new Set() })
  if (used.last === name) return
  used.last = name
  const { names } = used
  names.delete(name)
  names.add(name)
  if (names.size <= maxLabelNames[label]) return
  const unused = new Set<string | undefined>([...names].slice(0, maxLabelNames[label] * removedShare))
  for (const each of unused) names.delete(each!)
  remove(registry, (labels) => unused.has(labels[label]))
}

/** Lifts the limits for a registry that serves only one scrape. It may have any number of queues that exist. */
export const withoutLabelLimits = (registry: Metric.MetricRegistry): Metric.MetricRegistry => {
  namesByRegistry.set(registry, "unlimited")
  return registry
}

/** The labels that tell the stores of one process apart. */
const storeLabels = ["tenants", "tenant", "partitions", "partition"]

/** Removes the series of a collection that was dropped. Other tenants and partitions keep theirs. */
export const removeSeriesOf = (context: Context.Context<never>, name: string): void => {
  const own = Context.get(context, Metric.CurrentMetricAttributes)
  remove(
    Context.get(context, Metric.MetricRegistry),
    (labels) =>
      (labels["queue"] === name || labels["collection"] === name) &&
      storeLabels.every((label) => labels[label] === own[label])
  )
}

/**
 * Removes the series of a collection if `self` fails because it was dropped. That error is the only way to learn of a
 * drop by another process. A worker removes the series once more when it ends, because the handlers that it stops still
 * update their metrics.
 */
export const removeSeriesIfDropped = <A, E, R>(
  self: Effect.Effect<A, E, R>,
  context?: Context.Context<never>
): Effect.Effect<A, E, R> =>
  Effect.tapError(self, (error) =>
    Effect.withFiber((fiber) => {
      const reason = StoreError.is(error) ? error.reason : undefined
      if (reason?._tag === "SchemaMismatch" && reason.code === "Dropped")
        removeSeriesOf(context ?? fiber.context, reason.collection)
      return Effect.void
    })
  )
