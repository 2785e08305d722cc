/**
 * Decides how long a run waits for fibers that are blocked in memory: on a promise or a semaphore. The journal
 * knows nothing of these waits, and such a fiber may wake up at any time. `Coroutines.absent` lists them.
 */
import { isInterruptible } from "../../../../stm/interop/fibers.ts"
import { labelOf } from "../../stored/entries.ts"
import { type Coroutine, type OuterStep, wakesByItself } from "../Coroutine.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { type Decision, waitUntil } from "./Decision.ts"

/** How long a run waits for a fiber that is blocked in memory, and may still ask for a step or a signal. */
export const fiberWaitMillis = 1_000

/** Whether the workflow function, or `step`, waits for something in memory, such as a promise. */
export const waitsInMemory = (run: WorkflowRun, step?: OuterStep): boolean =>
  run.coroutines.absent(step).some((it) => it.isAwaited)

/** Whether an earlier run has finished a step before any interrupt, and this replay has yet to reach that step. */
export const isBehindFinishedStep = ({ journal, uses }: WorkflowRun): boolean =>
  [...journal.all("step")].some(
    ([name, { compensates, isAfterInterrupt }]) =>
      !uses.has(labelOf("step", name)) && compensates === undefined && !isAfterInterrupt
  )

/**
 * Holds back an interrupt for up to `settleTime`, while a promise keeps the replay from a step that an earlier run has
 * finished. That step may have acquired something, and the interrupt would skip its release.
 */
export const waitForFinishedSteps = (run: WorkflowRun): Decision | undefined => {
  const { coroutines, lastEventMillis, shared } = run
  if (!waitsInMemory(run) || !coroutines.absent().some(wakesByItself)) return undefined
  return isBehindFinishedStep(run) ? waitUntil(run, lastEventMillis + shared.settleMillis) : undefined
}

/**
 * Waits for the fibers that are blocked in memory, usually for `fiberWaitMillis`. Waits up to `settleTime` if the run
 * needs such a fiber: for the next event of the history, or for a compensation that is still missing.
 */
export const waitForFibers = (run: WorkflowRun): Decision | undefined => {
  const isAwaitedByHistory = (run.history.next?.how ?? "delivered") !== "delivered"
  if (isAwaitedByHistory ? run.coroutines.absent().length === 0 : !waitsInMemory(run)) return undefined
  const isNeeded = isAwaitedByHistory || run.compensationLog.missing.length > 0
  const millis = isNeeded ? run.shared.settleMillis : fiberWaitMillis
  return waitUntil(run, run.lastEventMillis + millis)
}

/**
 * Whether a fiber that is blocked in memory keeps the run from suspending. It does if it will wake up by itself. It
 * also does if it is uninterruptible: a suspension would wait for its end, after interrupting the fiber that could wake
 * it.
 */
export const preventsSuspension = (coroutine: Coroutine): boolean =>
  coroutine.isAwaited && (wakesByItself(coroutine) || !isInterruptible(coroutine.fiber))
