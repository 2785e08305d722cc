/** Retries or removes all jobs of a `DJobs` queue that have ended in one way, in as many transactions as that takes. */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Key, successor } from "../../core/keys/Key.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import { inSmallerBatches } from "../worker/inSmallerBatches.ts"
import { keysAfter, type StoredJob } from "../stored/JobKeys.ts"
import { type JobQueue, noteValueRemoval } from "./JobQueue.ts"
import * as JobSchemas from "../types/JobSchemas.ts"
import type { FinishedState } from "../types/JobTypes.ts"
import { oneOf, startMillis } from "../stored/newJob.ts"

/**
 * The part of the list that is left to do. `untilMillis` is fixed at the start. Otherwise retried jobs that fail again
 * at once would keep the call going for ever.
 */
interface Rest {
  readonly start: Key
  readonly untilMillis: number
}

const forAll = Effect.fnUntraced(function* <A>(
  { base, cells }: JobQueue<A>,
  label: string,
  state: FinishedState,
  change: (tx: TxView, jobs: ReadonlyArray<StoredJob>) => void
): Effect.fn.Return<number, StoreError, any> {
  const all = (tx: TxView): Rest => {
    const list = keysAfter(cells.lists[oneOf("The state", JobSchemas.FinishedState.literals, state)])
    // A worker whose clock is ahead gives its jobs a finishing time in the future. So the end is at least the time of
    // the last job.
    const [last] = tx.peek({ ...list, reverse: true, limit: 1 })
    return { start: list.start, untilMillis: Math.max(tx.nowMillis(), last ? cells.timeAt(state, last.key) : 0) }
  }
  const step = (rest: Rest | undefined) => (max: number) =>
    base.operation(label, (tx) => {
      const { start, untilMillis } = rest ?? all(tx)
      const { isMore, jobs } = cells.listUntil(tx, state, untilMillis, max, start)
      change(tx, jobs)
      const last = isMore ? jobs.at(-1) : undefined
      return {
        count: jobs.length,
        rest: last && { start: successor(cells.listKey(last.id, last.record)), untilMillis }
      }
    })
  let total = 0
  let rest: Rest | undefined
  do {
    const done = yield* inSmallerBatches(step(rest))
    total += done.count
    rest = done.rest
  } while (rest !== undefined)
  return total
})

export const retryAll = <A>(queue: JobQueue<A>, state: FinishedState) =>
  forAll(queue, "retryAll", state, (tx, jobs) => {
    const { cells } = queue
    cells.prefetchStarts(tx, jobs)
    for (const job of jobs) cells.restart(tx, job, startMillis(tx))
  })

export const removeAll = <A>(queue: JobQueue<A>, state: FinishedState) =>
  forAll(queue, "removeAll", state, (tx, jobs) => {
    // Jobs that are done have left their groups already, so only the cells of their parents need a prefetch.
    const children = jobs.filter(({ record }) => record.parents !== undefined)
    queue.cells.prefetchEnds(tx, children)
    for (const job of jobs) {
      noteValueRemoval(queue, tx, job.id)
      queue.cells.remove(tx, job)
    }
  })
