/** The operations that count the jobs of a queue, including those in its inbox. */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import * as Description from "../../../data/collections/base/Description.ts"
import { countsOf, listLengths } from "../operations/backlog.ts"
import { lookAtJobs } from "../operations/JobQueue.ts"
import { JobCells } from "../stored/JobCells.ts"
import type { StoredJob } from "../stored/JobKeys.ts"
import type { CatchUp } from "./CatchUp.ts"
import { estimateCounts } from "./estimate.ts"
import { catchUpOf } from "./handles.ts"

type Counting<R> = Effect.Effect<ReturnType<typeof countsOf>, StoreError, R>

export const countJobs = (queue: Parameters<typeof lookAtJobs>[0], catchUp: CatchUp, count = countsOf): Counting<any> =>
  queue.base.checkedOperation("counts", (tx) => {
    const read = () => (catchUp.isForbidden(tx) ? estimateCounts(tx, queue.cells, count) : count(tx, queue.cells))
    return lookAtJobs(queue, tx, () => catchUp.observe(tx, read))
  })

/** Like the `counts` of a queue's handle, but returns its `listLengths`. For tools that show them beside the lists. */
export const listLengthsOf = <R>(jobs: { readonly name: string; readonly counts: Counting<R> }): Counting<R> =>
  countJobs({ base: Description.of(jobs)!.base, cells: new JobCells(jobs.name) }, catchUpOf(jobs)!, listLengths)

/** Returns how many delayed jobs have failed, and the active jobs that have. A job between the two is in one of them. */
export const retriesOf = <R>(jobs: {
  readonly name: string
  readonly counts: Counting<R>
}): Effect.Effect<{ readonly failing: number; readonly active: ReadonlyArray<StoredJob> }, StoreError, R> => {
  const cells = new JobCells(jobs.name)
  return Description.of(jobs)!.base.operation("counts", (tx) => {
    cells.prefetchCounts(tx, [])
    const active = cells.listJobs(tx, "active", {}).filter(({ metadata }) => metadata.failure !== undefined)
    return { failing: tx.counter(cells.failingCounter), active }
  })
}
