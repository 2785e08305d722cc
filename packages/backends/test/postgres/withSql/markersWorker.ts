/**
 * A worker with the guide's handler that inserts a marker before its rows: `markersWorker.ts PLAN`. It kills itself at
 * one step of one job.
 */
import { Effect, Layer, Schema } from "effect"
import { SqlClient } from "effect/sql/SqlClient"
import * as DJobs from "@weft/domain/DJobs"
import * as Sessions from "@weft/domain/Sessions"
import { Store } from "@weft/domain/Store"
import * as PostgresBackend from "../../../src/PostgresBackend.ts"
import { clientLayer, type StoreLocation } from "./support.ts"

export const steps = ["afterMarker", "afterRow", "duringCommit", "afterCommit"] as const
type Step = (typeof steps)[number]

export interface Plan {
  readonly location: StoreLocation
  readonly step: Step
  readonly lastJob: string
}

/** Each worker has a queue of its own, so that no job is delayed for several crashes. */
export const queueOf = (step: Step) => DJobs.make(step, { value: Schema.String, keepCompleted: "1 hour" })

/** The short lease recovers jobs soon. If a live worker loses it, a job only runs once more. */
export const layerAt = (location: StoreLocation) =>
  Layer.merge(Store.layer(PostgresBackend.layer(location)), clientLayer(location.url)).pipe(
    Layer.provideMerge(Layer.succeed(Sessions.Lease, 1000))
  )

/** Writes the row of a job, unless an earlier run has. Returns whether it has written the row. */
export const handle = Effect.fnUntraced(function* (
  location: StoreLocation,
  value: string,
  run: DJobs.Run,
  reach: (step: Step) => void = () => {}
) {
  const sql = yield* SqlClient
  const write = Effect.gen(function* () {
    const marked = yield* sql`insert into handled values (${run.idempotencyKey}) on conflict do nothing returning 1`
    reach("afterMarker")
    if (marked.length > 0) yield* sql`insert into ${sql(`rows_of_${location.namespace}`)} values (${value})`
    reach("afterRow")
    setImmediate(reach, "duringCommit")
    return marked.length > 0
  })
  const hasWritten = yield* sql.withTransaction(write)
  reach("afterCommit")
  return hasWritten
})

const work = ({ lastJob, location, step }: Plan) =>
  queueOf(step).worker(
    (value, run) =>
      Effect.asVoid(
        handle(location, value, run, (reached) => {
          if (run.id === lastJob && reached === step) process.kill(process.pid, "SIGKILL")
        })
      ),
    { concurrency: 4 }
  )

if (process.argv[1] === import.meta.filename) {
  const plan = JSON.parse(process.argv[2]!) as Plan
  await Effect.runPromise(Effect.provide(work(plan), layerAt(plan.location)))
}
