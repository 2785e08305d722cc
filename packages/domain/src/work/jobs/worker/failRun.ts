/** Records the failure of a run, for a handler of this process or of a client. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import { interruptedByItself } from "../../../data/leases/leasedRuns.ts"
import { isMissingSetting } from "../../../data/schema/synchronous.ts"
import * as Sessions from "../../../data/sessions/Sessions.ts"
import { isInTransaction } from "../../../stm/context/currentAttempt.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { onCommit } from "../../../stm/Tx.ts"
import { attemptsOf, isDecided } from "../stored/JobCells.ts"
import { reasonOf, registered } from "../stored/outputs/failureOf.ts"
import type { Outputs } from "../stored/outputs/Outputs.ts"
import type { JobStates } from "../stored/states/JobStates.ts"
import { attemptOf, type HeldJob, observedOf } from "./ActiveJob.ts"
import type { Backoffs } from "./Backoffs.ts"
import { HasAdvice, type RunObserver } from "./observeRun.ts"
import type { OwnRetry } from "./ownRetry.ts"
import { UnreadableWork, withTry } from "./SetAsideJobs.ts"

interface Queue<A> {
  readonly base: Collection<A>
  readonly cells: JobStates
  readonly observer: RunObserver
  readonly settings: { readonly backoffs: Backoffs<A>; readonly error: Outputs<any> | undefined }
  readonly catchUpBeforeEnd: (tx: TxView, job: HeldJob) => void
}

export interface RunFailure<A> {
  readonly value: Option.Option<A>
  readonly cause: Cause.Cause<unknown>
  /** Set if the handler has succeeded, but its result could not be stored. */
  readonly refusal?: StoreError | undefined
  readonly ownRetry?: OwnRetry | undefined
}

/** The job is retried after a backoff, or is dead. Returns `false` if it no longer belongs to this run. */
export const failRun = Effect.fnUntraced(function* <A>(
  { base, catchUpBeforeEnd, cells, observer, settings }: Queue<A>,
  job: HeldJob,
  { cause, ownRetry, refusal, value }: RunFailure<A>
): Effect.fn.Return<boolean, StoreError, any> {
  const now = yield* base.now
  const failed = { id: job.id, name: job.metadata.name, value, error: Cause.squash(cause) }
  const attempt = attemptOf(job, now)
  const own =
    Option.isSome(value) && ownRetry?.({ ...failed, value: value.value }, attempt, cause, refusal !== undefined)
  // Another attempt would repeat the handler's work, and lack the same setting for its result.
  const decision = isMissingSetting(refusal)
    ? "dead"
    : ((yield* own || Effect.undefined) ?? (yield* settings.backoffs.decide(failed, attempt, cause)))
  const backoff = decision === "dead" ? undefined : decision
  const { schemaContext } = (yield* base.store).engine
  const reason = reasonOf(job.id, cause, settings.error, yield* Sessions.Owner, now, schemaContext)
  const triedBy = UnreadableWork.is(failed.error) ? withTry(job.metadata) : undefined
  let [isFailure, isDead] = [false, false]
  const isOurs = yield* base.operation("failed", (tx) => {
    catchUpBeforeEnd(tx, job)
    isFailure = false
    const stored = cells.jobWithKey(tx, job.key)
    // After a new epoch, as after a move, the handler's calls fail through no fault of the job. So this does not
    // count as an attempt, and the session's cleanup requeues the job.
    if (stored === undefined || job.session.isOutdated()) return false
    isFailure = !isDecided(stored.metadata)
    isDead = cells.endFailed(tx, stored, registered(tx, reason, settings.error), backoff, triedBy)
    return true
  })
  // `RunObserver` has logged ordinary failures already. It skips three cases, because only the stored job shows
  // whether they are failures. They are logged here:
  // - The handler was interrupted, which is not a failure if the job was cancelled.
  // - The handler has called `postpone`, but the transaction of that call may have failed.
  // - The store has refused the result, but the result may not be needed.
  const isByItself = Exit.isFailure(interruptedByItself) && cause === interruptedByItself.cause
  if (isFailure) job.refusal = refusal
  if (isFailure && (isByItself || job.isPostponed || refusal !== undefined))
    yield* observer.failed(observedOf(job), cause)
  if (isOurs && isFailure && isDead && !Predicate.hasProperty(failed.error, HasAdvice)) {
    const warning = Effect.logWarning(
      `${observer.label}: ${job.label} is dead after attempt ${attemptsOf(job.metadata)}. \`retry\` starts it again. ${reason.message}`
    )
    // The run of a client ends in the transaction of an exchange, which may run again.
    yield* isInTransaction(yield* Effect.context<never>()) ? onCommit(warning) : warning
  }
  return isOurs
})
