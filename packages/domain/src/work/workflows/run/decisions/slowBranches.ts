/**
 * Keeps the order of the branches inside a step that has restarted. Such a step repeats its calls and timers, but gets
 * the outcomes of its nested work at once. So one branch could end another which has yet to come back to its nested
 * work, and that work would look removed (`UnclaimedWork.ts`).
 */
import type { Begun } from "../../stored/begunWork.ts"
import type { Entry } from "../../stored/entries.ts"
import type { Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { waitsInMemory } from "./blockedFibers.ts"
import { type Decision, waitUntil } from "./Decision.ts"
import { unrecordedWaits } from "./replay.ts"
import { startWork } from "./startWork.ts"

/** Delays an outcome for up to `settleTime`, while a step waits in memory, and has not claimed work that came first. */
export const waitForSlowBranch = (
  run: WorkflowRun,
  { coroutine, label }: Wait,
  { at }: Entry
): Decision | undefined => {
  const { history, journal, lastEventMillis, shared, unclaimed, waits } = run
  if (coroutine.step === undefined || !waits.values().some((step) => waitsInMemory(run, step))) return undefined
  const position = history.positionOf(label)
  const cameFirst = (work: Begun): boolean => {
    // The old work may be behind an added wait, but not behind any other whose outcome is new.
    if (position === undefined) return !unclaimed.isMarked("added", label)
    const other = history.positionOf(work.label)
    return other === undefined ? (journal.get("awaited", work.label) ?? work.entry).at < at : other < position
  }
  if (unclaimed.passedOver(coroutine, cameFirst).length === 0) return undefined
  const pause = waitUntil(run, lastEventMillis + shared.settleMillis)
  const nested = unrecordedWaits(run).filter((wait) => wait.coroutine.step !== undefined || history.next === undefined)
  return pause && (startWork(run, nested) ?? pause)
}
