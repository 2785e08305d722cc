/** Finds the jobs of a queue that are in trouble. It reads no value, so it needs no Schema. */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { successor } from "../../core/keys/Key.ts"
import { encode } from "../../core/keys/KeyCodec.ts"
import { decode } from "../../core/keys/KeyDecode.ts"
import { toCounter } from "../../core/values/Value.ts"
import { estimateAge, estimateCounts } from "../../jobs/inbox/estimate.ts"
import { controlsKey, controlsOf } from "../../jobs/stored/controls.ts"
import { JobCells } from "../../jobs/stored/JobCells.ts"
import { keysAfter } from "../../jobs/stored/JobKeys.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import { Store } from "../../transaction/Store.ts"

export interface Failing {
  /** The delayed jobs that have failed. */
  readonly count: number
  /** The one that has failed most often. `failures` includes those before a `retry`. */
  readonly worst: { readonly id: string; readonly failures: number } | undefined
}

/** Reads two cells, however many jobs there are. Workers change them all the time, so they stay out of the read set. */
export const failing = (queue: string): Effect.Effect<Failing, StoreError, Store> =>
  Operation.make(Store, "inspect.failing", (tx) => {
    const cells = new JobCells(queue)
    const counter = { start: cells.failingCounter, end: successor(cells.failingCounter) }
    const last = { ...keysAfter(cells.failing), limit: 1, reverse: true }
    tx.prefetch([], [counter, last])
    const [[count], [worst]] = [tx.peek(counter), tx.peek(last)]
    if (count === undefined || worst === undefined) return { count: 0, worst: undefined }
    const [failures, id] = decode(worst.key.slice(cells.failing.length))
    return { count: toCounter(count.value) ?? 0, worst: { id: String(id), failures: Number(failures) } }
  })

/** Returns a page of the failing jobs, those with most failures first. `after` is the last one of the page before. */
export const listFailing = (
  queue: string,
  limit: number,
  after?: readonly [failures: number, id: string]
): Effect.Effect<ReadonlyArray<readonly [failures: number, id: string]>, StoreError, Store> =>
  Operation.make(Store, "inspect.failing", (tx) => {
    const { failing } = new JobCells(queue)
    const { end, start } = keysAfter(failing)
    const entries = tx.peek({ start, end: after === undefined ? end : failing + encode(after), limit, reverse: true })
    return entries
      .map(({ key }) => decode(key.slice(failing.length)))
      .map(([n, id]) => [Number(n), String(id)] as const)
  })

/** Returns what a queue's `counts`, `oldestAgeMillis` and `controls` do, and the number of failing jobs. */
export const summary = (queue: string) => {
  const cells = new JobCells(queue)
  return Effect.all(
    {
      counts: Operation.make(Store, "inspect.counts", (tx) => estimateCounts(tx, cells)),
      oldestAgeMillis: Operation.make(Store, "inspect.oldestAge", (tx) => estimateAge(tx, cells)),
      controls: Operation.make(Store, "inspect.controls", (tx) => controlsOf(tx, controlsKey(queue))),
      failing: Effect.map(failing(queue), ({ count }) => count)
    },
    { concurrency: 4 }
  )
}

/** Returns the last error of a job. */
export const errorOf = (queue: string, id: string): Effect.Effect<string | undefined, StoreError, Store> =>
  Operation.make(Store, "inspect.error", (tx) => new JobCells(queue).getJob(tx, id, false)?.record.failure)

/** Returns the last error of the job that has been dead for longest. */
export const errorOfDead = (queue: string): Effect.Effect<string | undefined, StoreError, Store> =>
  Operation.make(
    Store,
    "inspect.dead",
    (tx) => new JobCells(queue).listJobs(tx, "dead", { limit: 1 })[0]?.record.failure
  )

/** Returns the active job that has started first. Reads every active job. */
export const longestRunning = (
  queue: string
): Effect.Effect<{ readonly id: string; readonly startedMillis: number } | undefined, StoreError, Store> =>
  Operation.make(Store, "inspect.running", (tx) => {
    const cells = new JobCells(queue)
    const runs = tx.peek(keysAfter(cells.lists.active)).map((entry) => cells.jobAt(entry))
    const [first] = runs.sort((a, b) => a.record.started! - b.record.started!)
    return first && { id: first.id, startedMillis: first.record.started! }
  })
