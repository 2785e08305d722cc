/**
 * Measures the queues, job queues and workflows of a store for `/metrics` (`Monitoring.ts`). So a dashboard has their
 * depth and age even if no worker runs.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as HashSet from "effect/HashSet"
import * as Layer from "effect/Layer"
import * as Metric from "effect/Metric"
import * as Option from "effect/Option"
import { Backend } from "@weft/domain/Backend"
import { InspectItems, type InspectSurvey } from "@weft/domain/internal"
import * as Catalog from "@weft/domain/internal/Catalog"
import * as Workflows from "@weft/domain/internal/Workflows"
import * as DJobs from "@weft/domain/DJobs"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { isQueue, manyConcurrently, survey } from "./manyCollections.ts"
import { OfferedNames } from "../auth/rawStore.ts"
import type { NamedStore } from "../serve/store/otherStores.ts"

/** Time in which the store must respond for all queues, in milliseconds. Prometheus waits 10 seconds. */
const timeoutMillis = 4_000

/** How long a measurement is cached, in milliseconds. The port needs no token, so anybody may ask at any rate. */
const cacheMillis = 1_000

/** Makes an effect that returns a recent measurement, or `undefined` if the store has failed or is too slow. */
export const cachedMeasurement = <A, E>(read: Effect.Effect<A, E>): Effect.Effect<Effect.Effect<A | undefined>> =>
  Effect.cachedWithTTL(
    Effect.timeout(read, timeoutMillis).pipe(
      Effect.sandbox,
      Effect.orElseSucceed(() => undefined)
    ),
    cacheMillis
  )

const isMeasured = Metric.gauge("weft_jobs_measured", { description: "1 if all queues could be read, else 0" })

const executions = Metric.gauge("weft_workflows", { description: "Executions of a workflow in a state" })

const items = Metric.gauge("weft_queue_items", { description: "Items of a queue: available, delayed, leased or dead" })

const measureItems = ({ calm, name }: InspectSurvey.Surveyed) =>
  Effect.map(calm?.isEmpty === true ? Effect.succeed(0) : InspectItems.count(name), (count) =>
    Metric.update(Metric.withAttributes(items, { queue: name }), count)
  )

/**
 * Returns what the gauges need of a named store, or else of the served one. `labelled` adds the label `store` to the
 * gauges that an effect sets. Keep the reads outside it, or the engine's own metrics get that label, too.
 */
export const measuredStore = Effect.fnUntraced(function* (named: NamedStore | undefined) {
  const backend = named?.store.engine.backend ?? (yield* Backend)
  const offered = yield* OfferedNames
  return {
    // A read that meets an expired item would remove it in the background.
    layer: Layer.tap(Store.layer(Layer.succeed(Backend, backend), { reportInterval: 0 }), (opened) =>
      Effect.sync(() => (Context.get(opened, Store).engine.dueWork.isDisabled = named !== undefined))
    ),
    isOffered: (name: string) => offered === undefined || HashSet.has(offered, [named?.key ?? Store.key, name]),
    labelled: (set: Effect.Effect<void>) =>
      named === undefined
        ? set
        : Effect.updateService(set, Metric.CurrentMetricAttributes, (labels) => ({ ...labels, store: named.name }))
  }
})

/** Makes an effect that sets the gauges, in the metric registry of the fiber that runs it. */
export const jobGauges = Effect.fnUntraced(function* (named?: NamedStore) {
  const { isOffered, labelled, layer } = yield* measuredStore(named)
  const measureQueue = ({ counts, name, oldestAgeMillis }: Effect.Success<typeof Catalog.jobQueues>[number]) =>
    Effect.map(Effect.all([counts, oldestAgeMillis], { concurrency: 2 }), ([known, age]) =>
      Effect.ignore(
        DJobs.reportMetrics<never>({ name, counts: Effect.succeed(known), oldestAgeMillis: Effect.succeed(age) })
      )
    )
  const measureWorkflow = (found: Workflows.Found) =>
    Effect.map(Workflows.summaryOf(found), ({ counts }) =>
      Effect.forEach(
        Object.entries(counts),
        ([state, count]) => Metric.update(Metric.withAttributes(executions, { workflow: found.name, state }), count),
        { discard: true }
      )
    )
  const surveyed = Effect.flatMap(Catalog.names, (names) => survey(names.filter(isOffered)))
  // Each measurement is an effect that sets its gauges.
  const read = Effect.flatMap(Effect.all([Catalog.jobQueues, surveyed]), ([queues, offered]) =>
    Effect.forEach(
      [
        ...queues.filter(({ name }) => isOffered(name)).map(measureQueue),
        ...offered.filter(({ kind }) => isQueue(kind)).map(measureItems),
        ...Workflows.among(offered.map(({ name }) => name)).map(measureWorkflow)
      ],
      (measure: Effect.Effect<Effect.Effect<void>, StoreError, Store>) => Effect.option(measure),
      manyConcurrently
    )
  ).pipe(Effect.provide(layer, { local: true }))
  const cached = yield* cachedMeasurement(read)
  return Effect.gen(function* () {
    const measurements = (yield* cached) ?? [Option.none<Effect.Effect<void>>()]
    for (const each of measurements) if (Option.isSome(each)) yield* labelled(each.value)
    yield* labelled(Metric.update(isMeasured, measurements.every(Option.isSome) ? 1 : 0))
  })
})
