/**
 * Decides when the interrupt of an execution reaches the workflow function. The run first stops its children, and lets
 * its running steps finish. The replay must also get as far as earlier runs did, so that all compensations are
 * registered.
 */
import { isCancelled, type Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { waitForFibers, waitForFinishedSteps } from "./blockedFibers.ts"
import { discardCancellation } from "./cancellation.ts"
import type { Decision } from "./Decision.ts"
import { canStart, isUnstarted, unfinishedSteps } from "./waitStatus.ts"

/**
 * The maximum number of steps that one run skips to reach its compensations (`skipNewStep`). A loop could ask for ever
 * more of them.
 */
const maxSkips = 100

/**
 * An execution that is compensating starts no new step, such as one that a deploy has added. But the replay may have to
 * get past that step to register a missing compensation. If the step returns nothing, the returned decision skips it.
 */
export const skipNewStep = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Decision | undefined => {
  const isVoid = ({ work }: Wait) => work !== undefined && work._tag !== "outside" && work.isVoid
  const wait = waits.find((it) => isVoid(it) && isUnstarted(run, it) && !canStart(run, it) && !isCancelled(it))
  return wait && run.skipped.length < maxSkips && run.compensationLog.missing.length > 0
    ? { _tag: "skip", wait }
    : undefined
}

/** Returns the next decision of an execution that is interrupted (`stopping`) or compensating (`collecting`). */
export const interruptExecution = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Decision | undefined => {
  const { _tag } = run.state
  if (_tag !== "stopping" && _tag !== "collecting") return undefined
  if (_tag === "stopping" && run.owned.namesIn("running").length > 0) return { _tag: "releaseAll" }
  if (unfinishedSteps(run).length > 0) return undefined
  const next = waitForFibers(run) ?? waitForFinishedSteps(run) ?? skipNewStep(run, waits)
  if (run.compensationLog.missing.length > 0) return next ?? discardCancellation(run) ?? { _tag: "stall" }
  return next ?? { _tag: _tag === "stopping" ? "interruptFunction" : "suspend" }
}
