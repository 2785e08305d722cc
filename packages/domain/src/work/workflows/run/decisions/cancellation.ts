/**
 * Decides what happens to a wait whose fiber is interrupted, because it has lost a race or another fiber has failed.
 * The fiber stays blocked until the work has stopped or finished. So no work outlives its fiber, and each success gets
 * its compensation.
 */
import type { Coroutine } from "../Coroutine.ts"
import { hasLostRace, hasMetDefect, isCancelled, isPlainStep, type Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { deliver } from "./delivery.ts"
import type { Decision } from "./Decision.ts"
import { isInFlight, mustRunAgain, mustWakeUp } from "./waitStatus.ts"

/** Returns the next decision for a cancelled wait, or `undefined` while its work must continue. */
const cancelWait = (run: WorkflowRun, wait: Wait, isLogged: boolean): Decision | undefined => {
  const { interruption, name, state, work } = wait
  const drop: Decision = { _tag: "drop", wait, isLogged }
  if (state._tag === "committing" || state._tag === "aborting") return undefined
  if (state._tag === "running" || state._tag === "waitsForData") {
    const mustFinish = isPlainStep(wait) && !hasLostRace(wait) && (isInFlight(run, wait) || mustWakeUp(run, wait))
    return mustFinish ? undefined : { _tag: "abort", wait }
  }
  // The wait has broken a rule for workflows (`fault`). Losing a race must not hide the fault, so the wait is dropped
  // only if the whole execution is interrupted. A journal entry with the wait's name is ignored, because it may belong
  // to another wait.
  if (state._tag === "paused" && state.fault !== undefined)
    return run.journal.has("interrupt") && !mustRunAgain(run, wait) ? drop : undefined
  const entry = run.journal.get(wait.kind, name)
  if (entry !== undefined) return deliver(wait, entry, isLogged)
  if (mustRunAgain(run, wait)) return undefined
  // A child inside `withCompensation` may still succeed before it stops, and must be compensated then. So the wait
  // stays until the child has ended.
  const owned = work?._tag === "outside" && interruption === undefined ? run.owned.stateOf(name) : undefined
  if (owned === "running") return run.owned.isNeeded(name) || hasMetDefect(wait) ? drop : { _tag: "release", wait }
  return owned === "released" || owned === "stopping" ? undefined : drop
}

/**
 * Returns the next decision for the first cancelled wait that has one, the innermost first. The order matters if a race
 * inside a step has just ended. The step would seem to be blocked on the loser's wait, and would be interrupted.
 */
export const cancelWaits = (run: WorkflowRun, waits: ReadonlyArray<Wait>, isLogged: boolean): Decision | undefined => {
  for (const wait of waits.filter(isCancelled).sort((a, b) => b.path.length - a.path.length)) {
    const decision = cancelWait(run, wait, isLogged)
    if (decision !== undefined) return decision
  }
  return undefined
}

/**
 * For an idle run. The history says that a pending wait was interrupted (`cancelled`), but nothing is going to interrupt
 * it in this run. So the code has changed, and the stored event is discarded.
 */
export const discardCancellation = ({ history, waits }: WorkflowRun): Decision | undefined => {
  const wait = waits.values().find(({ id }) => history.eventOf(id) !== undefined)
  return wait && { _tag: "discardEvent", wait }
}

/**
 * Inside `withCompensation`, the interrupt of a fiber is deferred (`CompensationLog.ts`). This delivers it once neither
 * the fiber nor its descendants have a wait left, and none of them is about to register a compensation.
 */
export const deliverDeferredInterrupt = (run: WorkflowRun): Decision | undefined => {
  if (run.coroutines.deferred.size === 0) return undefined
  const hasSuccess = (coroutine: Coroutine) =>
    run.compensationLog.around(coroutine).some(({ labels }) => labels.size > 0)
  const waiting = Array.from(run.waits.values(), ({ coroutine }) => coroutine).filter(
    (it) => it.deferred ?? it.outerCompensations[0]
  )
  const busy = new Set([...waiting, ...run.coroutines.absent().filter(hasSuccess)].flatMap(({ ancestry }) => ancestry))
  const coroutine = [...run.coroutines.deferred].find((each) => !busy.has(each) || !run.compensationLog.isInside(each))
  return coroutine && { _tag: "interruptCoroutine", coroutine }
}
