/**
 * Decides what a run does next, once all fibers of the workflow are blocked. It only reads the run, and `drive.ts`
 * carries out the decision. A `Wait` is a step, signal, sleep or child that a fiber is blocked on.
 *
 * The first decision that applies wins. Each has its own file, which you can read without the others:
 * 1. `replay.ts`: repeat what earlier runs have recorded, in the same order.
 * 2. `cancellation.ts`: stop the work of fibers that were interrupted, such as the losers of a race.
 * 3. `delivery.ts`: pass an available outcome to the fiber that waits for it. Before signals, `holdBack.ts` stops
 *    the run if its code has passed over work of the journal.
 * 4. `interruptExecution.ts`: if the execution was interrupted, let its steps finish, and interrupt the workflow.
 * 5. `startWork.ts`: start steps, children and queued items.
 * 6. `waitOrSuspend.ts`: wait in this process, or suspend.
 *
 * Inside a step that has restarted, `slowBranches.ts` may delay a delivery. If the run must leave its worker, `drain.ts` overrides a decision to start work or to wait.
 */
import type { WorkflowRun } from "../WorkflowRun.ts"
import { cancelWaits, deliverDeferredInterrupt } from "./cancellation.ts"
import { checkInbox, deliverSignal, deliverStepOutcome } from "./delivery.ts"
import { drain } from "./drain.ts"
import { holdBack } from "./holdBack.ts"
import { interruptExecution } from "./interruptExecution.ts"
import type { Decision } from "./Decision.ts"
import { catchUpWithHistory, replayNextEvent, unrecordedWaits } from "./replay.ts"
import { waitForSlowBranch } from "./slowBranches.ts"
import { startWork } from "./startWork.ts"
import { waitOrSuspend } from "./waitOrSuspend.ts"

const firstDecision = (run: WorkflowRun): Decision => {
  const replayed = deliverDeferredInterrupt(run) ?? replayNextEvent(run)
  if (replayed !== undefined) return replayed
  const waits = unrecordedWaits(run)
  return (
    catchUpWithHistory(run, waits) ??
    cancelWaits(run, waits, true) ??
    deliverStepOutcome(run, waits, true) ??
    holdBack(run, waits) ??
    deliverSignal(run, waits) ??
    checkInbox(run, waits) ??
    interruptExecution(run, waits) ??
    startWork(run, waits) ??
    waitOrSuspend(run, waits)
  )
}

export const decide = (run: WorkflowRun): Decision => {
  const first = firstDecision(run)
  const decision = (first._tag === "deliver" && waitForSlowBranch(run, first.wait, first.entry)) || first
  const isLeaving = run.mustLeave && run.state._tag !== "collecting"
  return isLeaving && (decision._tag === "start" || decision._tag === "wait") ? drain(run, decision) : decision
}
