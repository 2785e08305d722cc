/** Measures every job queue that a server offers for `/metrics`. So dead jobs raise an alert, although no worker runs. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Metric from "effect/Metric"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/internal/Catalog"
import * as DJobs from "@weft/domain/DJobs"
import { Store } from "@weft/domain/Store"
import { OfferedNames } from "../auth/rawStore.ts"

/** Time in which the store must answer for all queues, in milliseconds. Prometheus waits 10 seconds. */
const answerMillis = 4_000

/** How long a measurement serves, in milliseconds. The port needs no token, so anybody may ask at any rate. */
const reuseMillis = 1_000

/** Queues that are read at the same time. */
const concurrency = 16

const isMeasured = Metric.gauge("weft_jobs_measured", { description: "1 if all job queues could be read, else 0" })

/** Gives an effect that sets the gauges, in the registry of whoever runs it. */
export const jobGauges: Effect.Effect<Effect.Effect<void>, never, Backend> = Effect.gen(function* () {
  const store = Store.layer(Layer.succeed(Backend, yield* Backend))
  const offered = yield* OfferedNames
  const read = Effect.flatMap(Catalog.jobQueues, (queues) =>
    Effect.forEach(
      queues.filter(({ name }) => offered?.has(name) ?? true),
      ({ counts, name, oldestAgeMillis }) =>
        Effect.map(Effect.option(Effect.all({ counts, age: oldestAgeMillis })), (measured) => ({ name, measured })),
      { concurrency }
    )
  ).pipe(Effect.provide(store, { local: true }), Effect.timeout(answerMillis), Effect.option)
  const cached = yield* Effect.cachedWithTTL(read, reuseMillis)
  return Effect.gen(function* () {
    const queues = yield* cached
    let isWhole = queues._tag === "Some"
    for (const { measured, name } of queues._tag === "Some" ? queues.value : []) {
      if (measured._tag === "None") isWhole = false
      else {
        const { age, counts } = measured.value
        const known = { name, counts: Effect.succeed(counts), oldestAgeMillis: Effect.succeed(age) }
        yield* Effect.ignore(DJobs.reportMetrics<never>(known))
      }
    }
    yield* Metric.update(isMeasured, isWhole ? 1 : 0)
  })
})
