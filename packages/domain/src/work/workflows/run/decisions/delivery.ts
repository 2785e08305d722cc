/**
 * Decides which outcome a fiber gets next. Steps come first, because they have already taken effect. Signals, timers
 * and the outcomes of children follow in the order of their times.
 */
import { type Entry, isFailure, isTimer, isWork, labelOf } from "../../stored/entries.ts"
import { isCancelled, type Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { fiberWaitMillis, waitsInMemory } from "./blockedFibers.ts"
import { headStartEnd } from "./headStart.ts"
import { type Decision, waitUntil } from "./Decision.ts"
import { startWork } from "./startWork.ts"
import { firstDue, outcomeOf, unfinishedSteps } from "./waitStatus.ts"

export const earliest = <A>(all: Iterable<A>, rank: (each: A) => number | undefined): A | undefined => {
  let [best, lowest]: [A | undefined, number] = [undefined, Infinity]
  for (const each of all) {
    const value = rank(each) ?? Infinity
    if (value < lowest) [best, lowest] = [each, value]
  }
  return best
}

/**
 * Returns the decision that ends a wait with its outcome. A fiber whose interrupt is deferred still gets a success, so
 * that Effect registers its compensation.
 */
export const deliver = (wait: Wait, entry: Entry, isLogged: boolean): Decision =>
  wait.interruption !== undefined || (isFailure(entry) && isCancelled(wait))
    ? { _tag: "drop", wait, isLogged }
    : { _tag: "deliver", wait, entry, isLogged }

/** Delivers the earliest outcome of a step. */
export const deliverStepOutcome = (
  run: WorkflowRun,
  waits: ReadonlyArray<Wait>,
  isLogged: boolean
): Decision | undefined => {
  const wait = earliest(waits, (each) => (each.kind === "signal" ? undefined : outcomeOf(run, each)?.at))
  return wait && deliver(wait, outcomeOf(run, wait)!, isLogged)
}

/** Whether a signal has come, or a sleep has ended, before `at`, and no fiber has received it. */
const hasUndelivered = ({ history, journal }: WorkflowRun, at: number): boolean => {
  const isUnasked = (name: string) => !history.wasDelivered(labelOf("signal", name))
  return (
    [...journal.all("signal")].some(([name, entry]) => entry.at < at && isUnasked(name)) ||
    [...journal.all("clock")].some(([name, { value }]) => value < at && isUnasked(name))
  )
}

/**
 * Whether a signal that came at `at` may still be delivered. After an interrupt of the execution, the workflow function
 * gets only what came before the interrupt. Timers still fire while steps run, so that a timeout can end a step that
 * hangs.
 */
const isInTime = (run: WorkflowRun, wait: Wait, at: number): boolean => {
  const { _tag } = run.state
  if ((_tag !== "stopping" && _tag !== "collecting") || wait.coroutine.step || run.history.wasDelivered(wait.label))
    return true
  if (_tag === "collecting") return false
  return at <= run.journal.get("interrupt")!.at || (isTimer(wait.name) && unfinishedSteps(run).length > 0)
}

/**
 * Whether the function or a step has received a signal from outside, or has ended a sleep, after the interrupt of its
 * execution. The interrupt then came before the function's end, so the execution must not succeed.
 */
export const progressedAfterInterrupt = ({ history, journal }: WorkflowRun): boolean => {
  const at = journal.get("interrupt")?.at
  if (at === undefined) return false
  const later = [
    ...[...journal.all("signal")].filter(([name, entry]) => entry.at > at && !isWork(labelOf("signal", name))),
    ...[...journal.all("clock")].filter(([, { value }]) => value > at)
  ]
  return later.some(([name]) => history.wasDelivered(labelOf("signal", name)))
}

/** Delivers the earliest of the signals, timers and outcomes of children that fibers wait for. */
export const deliverSignal = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Decision | undefined => {
  const wait = earliest(waits, (each) => {
    const at = outcomeOf(run, each)?.at
    return at !== undefined && isInTime(run, each, at) ? at : undefined
  })
  if (wait === undefined) return undefined
  const entry = outcomeOf(run, wait)!
  // Wait while a transactional step is committing. If the signal or timer won a race against that step now, the step
  // would write although it has lost.
  if (waits.some(({ state }) => state._tag === "committing")) return waitUntil(run, Infinity)
  const stepsWithHeadStart = waits.filter((step) => headStartEnd(run, step, wait, entry.at) > run.nowMillis)
  if (stepsWithHeadStart[0] !== undefined) {
    const inner = waits.filter(({ coroutine }) => coroutine.step !== undefined)
    return (
      startWork(run, [...stepsWithHeadStart, ...inner]) ??
      waitUntil(run, headStartEnd(run, stepsWithHeadStart[0], wait, entry.at))
    )
  }
  // A fiber that waits in memory may wake up and ask for an earlier signal, which must be delivered first.
  const mayBeOvertaken = waitsInMemory(run, wait.coroutine.step) && hasUndelivered(run, entry.at)
  return (
    (mayBeOvertaken ? waitUntil(run, run.storage.knownMillis + fiberWaitMillis) : undefined) ??
    deliver(wait, entry, true)
  )
}

/**
 * Reads the execution's inbox of new signals if an awaited signal may be there. Also reads it before a timer fires,
 * because a signal may have come earlier.
 */
export const checkInbox = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Decision | undefined => {
  const { inbox, knownMillis } = run.storage
  const mayHaveCome = inbox === "unknown" && waits.some(({ name, work }) => work === undefined && !isTimer(name))
  return mayHaveCome || firstDue(run, waits, knownMillis) <= run.nowMillis ? { _tag: "readInbox" } : undefined
}
