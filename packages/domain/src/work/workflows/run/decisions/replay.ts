/**
 * Replays the history: ends the waits in the order that earlier runs have recorded, so that each race has the same
 * winner.
 *
 * The history has an event only where the order could differ. A sequential step, which ran while nothing else was
 * pending, has none. After a deploy, the code's waits may also differ from those in the history.
 */
import { labelIn, labelOf, type Path } from "../../stored/entries.ts"
import { idOf, type StoredEvent } from "../History.ts"
import { isCancelled, type Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { waitForFibers, waitForFinishedSteps } from "./blockedFibers.ts"
import { cancelWaits } from "./cancellation.ts"
import { deliver, deliverStepOutcome, earliest } from "./delivery.ts"
import { skipNewStep } from "./interruptExecution.ts"
import { type Decision, waitUntil } from "./Decision.ts"
import { startWork } from "./startWork.ts"
import { entryOf, isWorking, outcomeOf } from "./waitStatus.ts"

/** The event in which the function gets the interrupt of its execution. */
export const interruptPath: Path = [`${labelOf("interrupt", "")}#1`]

const interruptId = idOf(interruptPath)

/** Returns the waits for which the history has no event. */
export const unrecordedWaits = ({ history, waits }: WorkflowRun): ReadonlyArray<Wait> =>
  [...waits.values()].filter(({ id }) => history.eventOf(id) === undefined)

/** Returns the decision that repeats a stored event, if its wait is ready for it. */
const replayEvent = (run: WorkflowRun, event: StoredEvent): Decision | undefined => {
  if (event.id === interruptId) {
    // The next event is the interrupt of the function. Sequential steps have no events, so the function may not yet
    // be as far as it was at that interrupt. Their stored outcomes come first.
    const unrecorded = unrecordedWaits(run).filter((wait) => entryOf(run, wait)?.isAfterInterrupt !== true)
    const behind = deliverStepOutcome(run, unrecorded, false) ?? skipNewStep(run, unrecorded)
    return behind ?? waitForFinishedSteps(run) ?? { _tag: "interruptFunction" }
  }
  const wait = run.waits.get(event.id)
  if (wait === undefined || event.how === "scheduled") return undefined
  if (event.how === "cancelled") return isCancelled(wait) ? { _tag: "drop", wait, isLogged: true } : undefined
  const entry = outcomeOf(run, wait, Infinity)
  if (entry === undefined) return { _tag: "discardEvent", wait }
  // In the earlier run, the fiber was interrupted before it got this outcome, perhaps by a promise that won a race.
  // In this replay it is not interrupted yet. So wait for that promise, instead of giving the outcome first.
  const isEarly = event.how === "deliveredAfterCancel" && !isCancelled(wait)
  return (isEarly ? waitForFibers(run) : undefined) ?? deliver(wait, entry, true)
}

export const replayNextEvent = (run: WorkflowRun): Decision | undefined =>
  run.history.next && replayEvent(run, run.history.next)

/**
 * Called when no fiber is ready for the next event of the history. The fiber that the event belongs to may be blocked
 * on a promise. Or that fiber may wait for a step without an event: a sequential step, or one that a deploy
 * has added. The run first waits for that fiber, or finishes that step, and holds back the later events meanwhile. If
 * neither helps, it skips the events that the current code does not ask for.
 */
export const catchUpWithHistory = (run: WorkflowRun, unrecorded: ReadonlyArray<Wait>): Decision | undefined => {
  const { history } = run
  if (history.isEmpty) return undefined
  const stored = [...run.waits.keys(), interruptId].flatMap((id) => history.eventOf(id) ?? [])
  const later = earliest(stored, (event) => replayEvent(run, event) && event.position)
  if (later !== undefined && later.position < (history.next?.position ?? Infinity)) return replayEvent(run, later)
  if (history.next === undefined) return undefined
  // If the next event is `scheduled` (a fiber began a wait after a promise), wait for that fiber before
  // delivering any step without an event. Such a step ended after that fiber woke up. Otherwise the two would have been
  // concurrent, and the step would have an event.
  const ready =
    (history.next.how === "scheduled" ? waitForFibers(run) : undefined) ??
    cancelWaits(run, unrecorded, later === undefined) ??
    deliverStepOutcome(run, unrecorded, later === undefined) ??
    waitForFibers(run)
  if (ready !== undefined) return ready
  if (later === undefined)
    return run.coroutines.absent().length > 0 ? { _tag: "skipEvents", until: Infinity } : undefined
  const isBusy = unrecorded.some((wait) => isWorking(run, wait))
  // Don't restart a stopped child here. The later events may stop it again, its end would wake the execution
  // for another replay, and that replay would restart it once more.
  const added = unrecorded.filter(({ name }) => run.owned.stateOf(name) !== "stopped")
  // No step leads to work that is gone. A step that ended while the run waited for one would get no event.
  const isGone = history.next.path.some((segment) => run.unclaimed.isLeft(labelIn(segment)))
  return (
    startWork(run, added) ??
    skipNewStep(run, unrecorded) ??
    (isGone ? { _tag: "skipEvents", until: history.next.position + 1 } : undefined) ??
    (isBusy ? waitUntil(run, run.lastEventMillis + run.shared.settleMillis) : undefined) ?? {
      _tag: "skipEvents",
      until: later.position
    }
  )
}
