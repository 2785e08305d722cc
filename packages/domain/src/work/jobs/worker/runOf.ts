/**
 * Makes the `Run` that the handler of a job gets, with `complete`, `progress`, `postpone` and the like.
 *
 * In an outage, an error of such a call would fail the handler, and its work would be done again. So these calls wait
 * for the end of the outage, at most until the lease ends.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { millisOf } from "../../../backend/input/durations.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { storeNow } from "../../../backend/time/storeTime.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import { independently } from "../../../stm/interop/strayWrites.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { retryEachTransaction } from "../../../stm/context/outageRetries.ts"
import type { JobQueue } from "../operations/JobQueue.ts"
import { attemptsOf } from "../stored/JobCells.ts"
import type { StoredJob } from "../stored/JobKeys.ts"
import type { JobMetadata } from "../stored/JobValue.ts"
import { finiteMillis } from "../stored/newJob.ts"
import { withCheckpoint } from "../stored/outputs/checkpoints.ts"
import { encodeProgress } from "../stored/outputs/outputCodec.ts"
import { optionOf, type Outputs } from "../stored/outputs/Outputs.ts"
import { LeaseLost } from "../../../data/leases/LeaseLost.ts"
import type { Run } from "../types/JobTypes.ts"
import { attemptOf, type HeldJob } from "./ActiveJob.ts"
import { attemptKey, type WithAttempt } from "./decisions.ts"

const jobLost = (queue: string, { id, label }: HeldJob): LeaseLost => {
  const message = `Job queue ${JSON.stringify(queue)}: ${label} no longer belongs to this handler. It was completed, postponed, cancelled or removed, or its process lost its lease. Nothing was done`
  return new LeaseLost({ id, message })
}

const mayNeedEscape = /[^\w.-]/

/**
 * Escapes a part of an idempotency key. Each run makes such a key, and the regex test is several times faster than a
 * needless escape.
 */
const escaped = (part: string): string => (mayNeedEscape.test(part) ? encodeURIComponent(part) : part)

/**
 * Other systems store these keys, so the format must never change. The escapes keep the parts apart, and are valid in a
 * header.
 */
export const idempotencyKeyOf = (queue: string, { id, metadata: { prefix } }: HeldJob): string => {
  const key = `${escaped(queue)}:${escaped(id)}`
  return prefix === undefined ? key : `${prefix}:${key}`
}

type Step<C> = (tx: TxView, stored: StoredJob) => C

/** The calls of one run. They keep the store that has the job, because a handler may provide another, such as a tenant's. */
class RunCalls<A> {
  private readonly queue: JobQueue<A>
  private readonly store: StoreShape
  private readonly job: HeldJob

  constructor(queue: JobQueue<A>, store: StoreShape, job: HeldJob) {
    this.queue = queue
    this.store = store
    this.job = job
  }

  private inOwnStore<C>(call: Effect.Effect<C, StoreError, any>) {
    const { store } = this.queue.base
    return Effect.provideService(retryEachTransaction(store, call), store, this.store)
  }

  attempt() {
    return Effect.map(storeNow(this.store.engine.backend), (now) => attemptOf(this.job, now))
  }

  complete(call: Effect.Effect<boolean, StoreError, any>) {
    const { job, queue } = this
    return Effect.flatMap(this.inOwnStore(call), (isOurs) => {
      job.isCompleted = isOurs
      return isOurs ? Effect.void : Effect.fail(jobLost(queue.cells.name, job))
    })
  }

  // Runs `step` in a transaction if the job still belongs to this run. Otherwise fails with `LeaseLost`.
  whileOurs<C>(label: string, step: Step<C>) {
    const { job, queue } = this
    const { base, cells } = queue
    const call = base.operation(label, (tx): Effect.Effect<C, LeaseLost> => {
      const stored = cells.jobWithKey(tx, job.key)
      // In a new epoch the store may have lost earlier steps of the run, as `JobsImpl.#completeIn` explains.
      const isOurs = stored !== undefined && stored.metadata.cancel === undefined && !job.session.isOutdated()
      return isOurs ? Effect.succeed(step(tx, stored)) : Effect.fail(jobLost(cells.name, job))
    })
    return Effect.flatten(this.inOwnStore(call))
  }

  change(label: string, fields: Step<Partial<JobMetadata>>) {
    return this.whileOurs(label, (tx, stored) => {
      this.job.entry = undefined
      this.queue.cells.move(tx, stored, { ...stored.metadata, ...fields(tx, stored) })
    })
  }
}

/**
 * Most handlers never use their run, so this builds no operation in advance. The run is a plain object, which a handler
 * may spread or destructure. `context` has the job's store. `complete` completes the job, and returns `false` if the job
 * no longer belongs to this run.
 */
export const runOf = <A, B>(
  queue: JobQueue<A>,
  context: Context.Context<never>,
  checkpoints: Outputs<any> | undefined,
  job: HeldJob,
  complete: (job: HeldJob, result: B) => Effect.Effect<boolean, StoreError, any>
): Run<B, any, any> & WithAttempt => {
  const calls = new RunCalls(queue, Context.getUnsafe(context, queue.base.store), job)
  return {
    queue: queue.cells.name,
    id: job.id,
    idempotencyKey: idempotencyKeyOf(queue.cells.name, job),
    name: job.metadata.name,
    attempts: attemptsOf(job.metadata),
    scheduledMillis: job.metadata.scheduled,
    complete: (...[result]: ReadonlyArray<unknown>) => calls.complete(complete(job, result as B)),
    check: Effect.suspend(() => calls.whileOurs("check", () => {})),
    checkpoint: Effect.suspend(() =>
      calls.whileOurs("checkpoint", (tx, { id, metadata }) => optionOf(tx, checkpoints, id, metadata.checkpoint))
    ),
    saveCheckpoint: (given) =>
      calls.change("saveCheckpoint", (tx, stored) => withCheckpoint(tx, checkpoints, job.key, stored, given)),
    // Progress should show before the handler's SQL transaction commits, and a failed attempt clears it anyway.
    progress: (progress) => independently(calls.change("progress", () => ({ progress: encodeProgress(progress) }))),
    postpone: (delay) =>
      Effect.map(
        calls.change("postpone", (tx, { metadata }) => ({
          postponements: (metadata.postponements ?? 0) + 1,
          postponed: finiteMillis(tx.nowMillis() + millisOf("A delay", delay)),
          delayedAt: tx.nowMillis()
        })),
        () => void (job.isPostponed = true)
      ),
    [attemptKey]: calls
  }
}

/** Completes a run. If the queue keeps no results, the type of `complete` has no parameter, and it ignores `result`. */
export const completeWith =
  <B>(result: B) =>
  (run: Run<any, any, any>) =>
    (run.complete as (result: B) => typeof run.check)(result) // its type hides the parameter then
