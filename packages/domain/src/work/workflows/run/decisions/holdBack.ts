/**
 * Stalls an execution once new work is held back (`UnclaimedWork.ts`), and nothing can claim the old work any more. A
 * worker with other code continues the execution, and so does a release (`stored/release.ts`).
 */
import { prefixes } from "../../stored/entries.ts"
import { hasFault, type Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { fiberWaitMillis } from "./blockedFibers.ts"
import { type Decision, waitUntil } from "./Decision.ts"
import { deliverSignal } from "./delivery.ts"
import { startWork } from "./startWork.ts"
import { isWorking } from "./waitStatus.ts"

const isHeldBack = (run: WorkflowRun, wait: Wait): boolean =>
  wait.work ? run.unclaimed.holding(wait).length > 0 : run.unclaimed.held.has(wait)

export const holdBack = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Decision | undefined => {
  const free = waits.find((it) => it.name.startsWith(prefixes.race) && !run.unclaimed.held.has(it))
  if (free !== undefined && !run.journal.has("signal", free.name)) return { _tag: "pass", wait: free }
  const wait = waits.find((each) => isHeldBack(run, each))
  if (wait === undefined) return undefined
  // Other steps finish first. A stall would cut them off, and their code may claim the work. So may the code behind a wait
  // that is marked as added.
  const goesOn = (it: Wait) => hasFault(it) || isWorking(run, it) || run.unclaimed.isMarked("added", it.label)
  if (startWork(run, waits) || [...run.waits.values()].some(goesOn)) return undefined
  // A deadline of the function must not pass now. It would win its race only because the other side is held back.
  const known = waits.filter(({ coroutine, label }) => coroutine.step !== undefined || run.history.wasDelivered(label))
  const absent = run.coroutines.absent()
  const millis = absent.some(({ blockedOn }) => blockedOn === undefined) ? run.shared.settleMillis : fiberWaitMillis
  return (
    deliverSignal(run, known) ??
    (absent.length > 0 ? waitUntil(run, run.lastEventMillis + millis) : undefined) ?? { _tag: "stallAtNew", wait }
  )
}
