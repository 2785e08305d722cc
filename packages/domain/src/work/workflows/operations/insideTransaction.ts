/**
 * Runs the steps that are nested in a transactional step. They commit with the outer step, or not at all, so they have
 * no journal entries, and each call runs. Otherwise they behave as anywhere else: each has its own scope, its outcome
 * passes through its Schemas, and a transactional one is a savepoint.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Activity from "effect/workflow/Activity"
import { CaptureDefects } from "effect/workflow/Workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { withoutPromise } from "../../../backend/input/promises.ts"
import { StoreError } from "../../../backend/StoreError.ts"
import { isBailout } from "../../../stm/kernel/bailouts.ts"
import { compensationInside } from "../run/Wait.ts"
import { CurrentStep, type WorkflowRun } from "../run/WorkflowRun.ts"
import { isTimer } from "../stored/entries.ts"
import { decodeExit, encodeExit } from "../stored/outcomes.ts"
import { describe } from "../stored/timeline.ts"

/** Runs an effect as a transaction of the store, as `Tx.transact` and `PostgresTx.transact` do. */
export type Transactor = <A, E, R>(body: Effect.Effect<A, E, R>) => Effect.Effect<A, unknown, unknown>

type Abort = (cause: Cause.Cause<unknown>) => Effect.Effect<never, unknown>

const AbortStep = Context.Reference<Abort>("@weft/domain/WeftWorkflow/AbortStep", {
  defaultValue: () => Effect.failCause
})

/**
 * Wraps the code of a transactional step. An outage or a refusal in a nested step is not an outcome, and must not
 * trigger a fallback. So such an error fails the whole transaction, even if the outer step catches it.
 */
export const abortable = Effect.fnUntraced(function* <A, E, R>(body: Effect.Effect<A, E, R>) {
  let aborted: Cause.Cause<unknown> | undefined
  const exit = yield* Effect.exit(
    Effect.provideService(body, AbortStep, (cause) => Effect.failCause((aborted ??= cause)))
  )
  return aborted === undefined ? yield* exit : yield* Effect.failCause(aborted)
})

const abort: Abort = (cause) => AbortStep.use((abortStep) => abortStep(cause))

const refuse = (run: WorkflowRun, text: string) => Effect.orDie(abort(Cause.die(new Error(run.refuse(text)))))

/** Stops the execution as failed if the caller is in a `withCompensation` inside a step, which no replay would find. */
export const refuseCompensation = (run: WorkflowRun): Effect.Effect<void> =>
  Effect.withFiber((fiber) => {
    const coroutine = run.coroutineOf(fiber)
    if (coroutine.step === undefined || run.compensationLog.around(coroutine).length === 0) return Effect.void
    return refuse(run, compensationInside(coroutine.step))
  })

const isInvalidInput = (error: unknown): error is StoreError =>
  StoreError.is(error) && error.reason._tag === "InvalidInput"

export const runInsideTransaction = Effect.fnUntraced(function* (
  run: WorkflowRun,
  activity: Activity.Activity<any, any, any>,
  attempt: number,
  transactor: Transactor | false
) {
  const outer = yield* CurrentStep
  const die = (text: string) => Effect.die(new Error(`The activity "${activity.name}" ${text}`))
  if (outer?.work?._tag !== "transactional")
    return yield* die("can't run inside a transaction. Annotate it with ClusterSchema.WithTransaction instead")
  if (attempt > 1 && attempt !== outer.attempt)
    return yield* die(
      "can't be retried inside one transaction, because the writes of all attempts would count. Nothing was written. Put Activity.retry around the transactional step"
    )
  if (!isTimer(activity.name)) yield* refuseCompensation(run)

  const capturesDefects = Context.get((yield* WorkflowInstance).workflow.annotations, CaptureDefects)
  let hasBegun = false
  const body = Effect.gen(function* () {
    hasBegun = true
    const value = yield* Effect.scoped(withoutPromise("transaction", activity.execute))
    return yield* encodeExit(activity, Exit.succeed(value))
  })
  const outcome = yield* Effect.catchCause(transactor ? transactor(body) : body, (cause) => {
    // The transaction recognizes a `Tx.retry` by its identity, also inside an error.
    if (isBailout(cause)) return Effect.failCause(cause)
    if (run.stalls(cause) || (!capturesDefects && Cause.hasDies(cause))) return abort(cause)
    const error = Cause.squash(cause)
    if (!hasBegun && isInvalidInput(error)) {
      const text = `The step "${activity.name}" can't have its own transaction inside ${describe(outer.label)}. Nothing was written. Give both the same WeftWorkflow.Transact, or move it out. Deploy, and resume. ${error.message}`
      return refuse(run, text)
    }
    return Cause.hasFails(cause) ? encodeExit(activity, Exit.failCause(cause)) : Effect.failCause(cause)
  })
  return yield* Effect.flatten(Effect.orDie(decodeExit(activity, outcome)))
})
