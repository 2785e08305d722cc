/** Decides how the function of a workflow has ended, and watches the compensations that follow. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Workflow from "effect/workflow/Workflow"
import { now } from "./Executions.ts"
import { encodeExit, stalls } from "./outcomes.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"
import { decodeOrStall } from "./steps.ts"
import { wrapFinalizers, type Finalizer } from "./effectInternals.ts"

type AnyExit = Exit.Exit<unknown, unknown>

const isInterruption = (exit: AnyExit | undefined): boolean =>
  exit?._tag === "Failure" && Cause.hasInterruptsOnly(exit.cause)

/** Effect only adds the defect of a compensation to the result. A resume must know which steps have caused it. */
const watchFinalizers = (run: WorkflowRun): void => {
  const note = (cause: Cause.Cause<never>) => {
    if (stalls(cause)) run.broken ??= cause
    else if (Cause.hasDies(cause))
      run.failedCompensations.push({ cause, forget: run.failures.entries(Cause.squash(cause)) })
  }
  const watched = (finalizer: Finalizer) => (exit: AnyExit) =>
    Effect.onError(
      Effect.suspend(() => {
        run.failures.clear()
        return finalizer(exit)
      }),
      (cause) => Effect.sync(() => note(cause))
    )
  wrapFinalizers(run.instance, watched)
}

/**
 * Stores that the compensations begin. One of them may wait or fail, and mended code may then replay the function. If that
 * went on, the order would be shipped after its refund.
 */
const beginUndo = Effect.fnUntraced(function* (run: WorkflowRun, exit: AnyExit) {
  if (run.control.undo !== undefined || run.instance.scope.state._tag !== "Open") return
  const undo = { at: yield* run.guard(now), outcome: yield* encodeExit(run.instance.workflow, exit) }
  yield* run.checkpoint(run.shared.executions.changeControl(run.ref, (control) => ({ undo, ...control })))
})

/** Takes the exit of the function, and ends with the one that Effect gives to the compensations. */
export const afterBody = Effect.fnUntraced(function* (run: WorkflowRun, exit: AnyExit) {
  const { instance } = run
  const { annotations } = instance.workflow
  const { interrupt, undo } = run.control
  run.hasBodyEnded = true
  // The loser of a plain race leaves this flag behind, and it would look like a compensation that waits.
  instance.suspended &&= isInterruption(exit)
  const halts = Exit.isFailure(exit) && Context.get(annotations, Workflow.SuspendOnFailure)
  // Effect runs the compensations after these two, but gives no result. A retry would go on as if they had not run.
  const escapes = isInterruption(exit)
    ? !instance.suspended
    : Exit.hasDies(exit) && !halts && !Context.get(annotations, Workflow.CaptureDefects)
  // Someone who interrupts such an execution wants it to end.
  if (Exit.isFailure(exit) && (stalls(exit.cause) || (escapes && interrupt === undefined))) run.broken ??= exit.cause
  if (run.broken !== undefined) return yield* exit
  const stored = undo && (yield* decodeOrStall(run, "its function", instance.workflow, { value: undo.outcome }))
  const stops = instance.suspended || halts || escapes || interrupt?.isUnsafe === true || isInterruption(stored)
  instance.interrupted = interrupt !== undefined && stops
  if (!instance.interrupted && stored === undefined && (instance.suspended || halts)) return yield* exit
  instance.suspended = false
  const hasFailed = Exit.isFailure(exit) && !isInterruption(exit)
  const ending = instance.interrupted ? Exit.interrupt() : hasFailed ? exit : (stored ?? exit)
  if (Exit.isFailure(ending)) yield* beginUndo(run, ending)
  run.isEnding = true
  watchFinalizers(run)
  return yield* ending
})
