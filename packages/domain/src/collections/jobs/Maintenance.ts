/**
 * Does what is due in a `DJobs` queue: makes delayed jobs ready, adds the jobs of schedules, and removes jobs that were
 * kept long enough. Handlers that wait for a job start it on time by themselves. So this matters while all are busy.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import { prefixEnd } from "../../core/keys/Key.ts"
import { retry } from "../../transaction/run/TxView.ts"
import type { Collection } from "../Collection.ts"
import type { JobCells, TimedState } from "./JobCells.ts"

/** Least time between two rounds of a worker. */
const workerInterval = "1 second"

/** Least time between two rounds of `process`, in milliseconds. */
const processIntervalMillis = 60_000

export class Maintenance {
  readonly #base: Collection<any>
  readonly #cells: JobCells
  /** The states of jobs that are done, and how long they are kept, in milliseconds. */
  readonly #kept: ReadonlyArray<readonly [TimedState, number]>
  /** When `process` last did this, for each engine. */
  readonly #ranMillis = new WeakMap<object, number>()

  constructor(
    base: Collection<any>,
    cells: JobCells,
    keepMillis: { readonly completed: number; readonly dead: number }
  ) {
    this.#base = base
    this.#cells = cells
    this.#kept = [
      ["completed", keepMillis.completed],
      ["dead", keepMillis.dead],
      ["used", 0]
    ]
  }

  /** Does what is due. Returns whether there may be more. */
  get #run(): Effect.Effect<boolean, StoreError, any> {
    return this.#base.operation("keep", (tx) => {
      const cells = this.#cells
      let isMore = cells.makeDueJobsReady(tx)
      for (const [state, keepMillis] of this.#kept) {
        const found = cells.listUntil(tx, state, tx.nowMillis() - keepMillis)
        for (const job of found.jobs) cells.removeFinished(tx, job)
        isMore ||= found.isMore
      }
      return isMore
    })
  }

  /**
   * Waits until something is due, until that time has changed, or until a job waits. While jobs wait, the worker is busy
   * and only pauses, because the store reports all commits to a process that waits for changes.
   */
  readonly #untilDue = Effect.suspend(() => {
    let expected: number | undefined
    return this.#base.operation("due", (tx) => {
      const { waiting } = this.#cells.lists
      if (tx.range({ start: waiting, end: prefixEnd(waiting), limit: 1 }).length > 0) return
      let next = Number.POSITIVE_INFINITY
      for (const [state, keepMillis] of [["delayed", 0] as const, ...this.#kept]) {
        if (keepMillis === Number.POSITIVE_INFINITY) continue
        const first = this.#cells.nextTimeAfter(tx, state, -1)
        if (first !== undefined) next = Math.min(next, first + keepMillis)
      }
      // After a change, the worker pauses before it looks again. A busy queue has many.
      if (next <= tx.nowMillis() || next !== (expected ??= next)) return
      tx.wakeAt(next)
      throw retry
    })
  })

  /** For a worker, which repeats this: does what is due, and waits until there is more to do. */
  get runNext(): Effect.Effect<void, StoreError, any> {
    return Effect.flatMap(this.#run, (isMore) =>
      isMore ? Effect.void : Effect.andThen(Effect.sleep(workerInterval), this.#untilDue)
    )
  }

  /** `process` does this in case no worker runs: once a minute, or at once if more is left to do. */
  get runAtTimes(): Effect.Effect<void, StoreError, any> {
    return Effect.flatMap(this.#base.store, ({ engine }) =>
      Effect.flatMap(Clock.currentTimeMillis, (now) => {
        const before = this.#ranMillis.get(engine) ?? Number.NEGATIVE_INFINITY
        if (Math.abs(now - before) < processIntervalMillis) return Effect.void
        this.#ranMillis.set(engine, now)
        return Effect.map(this.#run, (isMore) => {
          if (isMore) this.#ranMillis.delete(engine)
        })
      })
    )
  }
}
