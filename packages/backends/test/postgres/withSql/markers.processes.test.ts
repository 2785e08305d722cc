/** The guide's recipe for handlers without `PostgresTx` writes each job's rows once, wherever its worker is killed. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { onPostgres } from "../../services/onPostgres.ts"
import { handle, layerAt, type Plan, queueOf, steps } from "./markersWorker.ts"
import { locationAt, makeTable, runUntilKilled } from "./support.ts"

const program = new URL("markersWorker.ts", import.meta.url)

/** All queues have the same ids, which their markers must tell apart. */
const ids = Array.from({ length: 20 }, (_, i) => String(i))
const lastJob = "10"

onPostgres("a handler that inserts a marker", (on) => {
  it.live("writes its row exactly once, although its worker is killed", () => {
    const location = locationAt(on.url())
    return Effect.gen(function* () {
      const { rows, sql } = yield* makeTable(location)
      yield* sql`create table handled (job text primary key, at timestamptz default now())`
      const written: Array<string> = []
      const killAndFinish = Effect.fnUntraced(function* (step: Plan["step"]) {
        const queue = queueOf(step)
        yield* queue.addMany(ids.map((id) => ({ id, value: `${step} ${id}` })))
        yield* runUntilKilled(program, { location, step, lastJob } satisfies Plan)
        const worker = queue.worker((value, run) =>
          Effect.map(handle(location, value, run), (hasWritten) => void (hasWritten && written.push(value)))
        )
        yield* Effect.raceFirst(
          Effect.forEach(ids, (id) => queue.awaitResult(id)),
          worker
        )
      })
      yield* Effect.forEach(steps, killAndFinish, { concurrency: "unbounded" })
      assert.sameMembers(
        yield* rows,
        steps.flatMap((step) => ids.map((id) => `${step} ${id}`))
      )
      assert.includeMembers(written, [`afterMarker ${lastJob}`, `afterRow ${lastJob}`])
      assert.notInclude(written, `afterCommit ${lastJob}`)
    }).pipe(Effect.provide(layerAt(location)))
  })
})
