/**
 * Makes the `Run` that the handler of a job gets, with `complete`, `progress`, `postpone` and the like.
 *
 * In an outage, an error of such a call would fail the handler, and its work would be done again. So these calls wait
 * for the end of the outage, at most until the lease ends.
 */
import * as Effect from "effect/Effect"
import { millisOf } from "../../../backend/input/durations.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { StoreShape } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { patiently } from "../../../stm/context/patiently.ts"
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
import type { HeldJob } from "./ActiveJob.ts"

const jobLost = (queue: string, { id, label }: HeldJob): LeaseLost => {
  const message = `Job queue ${JSON.stringify(queue)}: ${label} no longer belongs to this handler. It was completed, postponed, cancelled or removed, or its process lost its lease. Nothing was done`
  return new LeaseLost({ id, message })
}

/** Other systems store these keys, so the format must never change. The escapes keep the parts apart, and fit a header. */
export const idempotencyKeyOf = (queue: string, { id, metadata: { prefix } }: HeldJob): string => {
  const key = `${encodeURIComponent(queue)}:${encodeURIComponent(id)}`
  return prefix === undefined ? key : `${prefix}:${key}`
}

/**
 * `store` has the job. The run keeps it, because its handler may provide another one, such as a tenant's. `complete`
 * completes the job, and returns `false` if the job no longer belongs to this run.
 */
export const runOf = <A, B>(
  { base, cells }: JobQueue<A>,
  store: StoreShape,
  checkpoints: Outputs<any> | undefined,
  job: HeldJob,
  complete: (result: B) => Effect.Effect<boolean, StoreError, any>
): Run<B, any, any> => {
  const inOwnStore = <C>(call: Effect.Effect<C, StoreError, any>) =>
    Effect.provideService(patiently(base.store, call), base.store, store)
  const failIfLost = (self: Effect.Effect<boolean, StoreError, any>) =>
    Effect.flatMap(self, (isOurs) => (isOurs ? Effect.void : Effect.fail(jobLost(cells.name, job))))
  const whileOurs = <C>(label: string, step: (tx: TxView, stored: StoredJob) => C) =>
    Effect.flatten(
      inOwnStore(
        base.operation(label, (tx): Effect.Effect<C, LeaseLost> => {
          const stored = cells.jobWithKey(tx, job.key)
          // In a new epoch the store may have lost earlier steps of the run, as `JobsImpl.#completeIn` explains.
          const isOurs = stored !== undefined && stored.metadata.cancel === undefined && !job.session.isOutdated()
          return isOurs ? Effect.succeed(step(tx, stored)) : Effect.fail(jobLost(cells.name, job))
        })
      )
    )
  const change = (label: string, fields: (tx: TxView, stored: StoredJob) => Partial<JobMetadata>) =>
    whileOurs(label, (tx, stored) => {
      job.entry = undefined
      cells.move(tx, stored, { ...stored.metadata, ...fields(tx, stored) })
    })
  return {
    queue: cells.name,
    id: job.id,
    idempotencyKey: idempotencyKeyOf(cells.name, job),
    name: job.metadata.name,
    attempts: attemptsOf(job.metadata),
    scheduledMillis: job.metadata.scheduled,
    complete: (...[result]: ReadonlyArray<unknown>) =>
      failIfLost(Effect.map(inOwnStore(complete(result as B)), (isOurs) => (job.isCompleted = isOurs))),
    check: whileOurs("check", () => {}),
    checkpoint: whileOurs("checkpoint", (tx, { id, metadata }) => optionOf(tx, checkpoints, id, metadata.checkpoint)),
    saveCheckpoint: (given) =>
      change("saveCheckpoint", (tx, stored) => withCheckpoint(tx, checkpoints, job.key, stored, given)),
    progress: (progress) => change("progress", () => ({ progress: encodeProgress(progress) })),
    postpone: (delay) =>
      Effect.map(
        change("postpone", (tx, { metadata }) => ({
          postponements: (metadata.postponements ?? 0) + 1,
          postponed: finiteMillis(tx.nowMillis() + millisOf("A delay", delay)),
          delayedAt: tx.nowMillis()
        })),
        () => void (job.isPostponed = true)
      )
  }
}

/** Completes a run. If the queue keeps no results, the type of `complete` has no parameter, and it ignores `result`. */
export const completeWith =
  <B>(result: B) =>
  (run: Run<any, any, any>) =>
    (run.complete as (result: B) => typeof run.check)(result) // its type hides the parameter then
