/** Reports the depth and the age of a job queue to Effect's metrics. */
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import { useLabel } from "../../../backend/metricSeries.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { states } from "../types/JobSchemas.ts"
import type { DJobs } from "../types/JobTypes.ts"

const depth = Metric.gauge("weft_jobs", { description: "Jobs of a queue in a state" })
const age = Metric.gauge("weft_job_oldest_age_millis", {
  description: "How long the oldest runnable job has waited, in milliseconds"
})

/**
 * Sets the gauges `weft_jobs` and `weft_job_oldest_age_millis` of a queue, from its `counts` and `oldestAgeMillis`. Repeat
 * it in one process. `/metrics` of a server does this for all queues of its store.
 *
 * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
 */
export const reportMetrics = <R>(
  jobs: Pick<DJobs<unknown, unknown, R>, "name" | "counts" | "oldestAgeMillis">
): Effect.Effect<void, StoreError, R> =>
  Effect.gen(function* () {
    const queue = jobs.name
    const counts = yield* jobs.counts
    const ageMillis = yield* jobs.oldestAgeMillis
    useLabel(yield* Effect.context<never>(), "queue", queue)
    for (const state of states) yield* Metric.update(Metric.withAttributes(depth, { queue, state }), counts[state])
    yield* Metric.update(Metric.withAttributes(age, { queue }), ageMillis)
  })
