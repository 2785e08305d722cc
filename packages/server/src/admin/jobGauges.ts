/**
 * Measures the job queues and workflows of a server for `/metrics` (`Monitoring.ts`). So a dashboard has their depth
 * and age even if no worker runs.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Metric from "effect/Metric"
import * as Option from "effect/Option"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/internal/Catalog"
import * as Workflows from "@weft/domain/internal/Workflows"
import * as DJobs from "@weft/domain/DJobs"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { manyConcurrently } from "./manyCollections.ts"
import { OfferedNames } from "../auth/rawStore.ts"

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

const isMeasured = Metric.gauge("weft_jobs_measured", { description: "1 if all job queues could be read, else 0" })

const executions = Metric.gauge("weft_workflows", { description: "Executions of a workflow in a state" })

/** Makes an effect that sets the gauges, in the metric registry of the fiber that runs it. */
export const jobGauges: Effect.Effect<Effect.Effect<void>, never, Backend> = Effect.gen(function* () {
  const store = Store.layer(Layer.succeed(Backend, yield* Backend), { reportInterval: 0 })
  const offered = yield* OfferedNames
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
  const isOffered = (name: string) => offered?.has(name) ?? true
  // Each measurement is an effect that sets its gauges.
  const read = Effect.flatMap(Effect.all([Catalog.jobQueues, Catalog.names]), ([queues, names]) =>
    Effect.forEach(
      [
        ...queues.filter(({ name }) => isOffered(name)).map(measureQueue),
        ...Workflows.among(names.filter(isOffered)).map(measureWorkflow)
      ],
      (measure: Effect.Effect<Effect.Effect<void>, StoreError, Store>) => Effect.option(measure),
      manyConcurrently
    )
  ).pipe(Effect.provide(store, { local: true }))
  const cached = yield* cachedMeasurement(read)
  return Effect.gen(function* () {
    const measurements = (yield* cached) ?? [Option.none<Effect.Effect<void>>()]
    for (const each of measurements) if (Option.isSome(each)) yield* each.value
    yield* Metric.update(isMeasured, measurements.every(Option.isSome) ? 1 : 0)
  })
})
