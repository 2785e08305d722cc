/**
 * Predicates on a `Wait`, for the decisions of `decide.ts`: does it have an outcome, can its work start, is that work
 * running?
 */
import { type Entry, isTimer, isWork, labelOf } from "../../stored/entries.ts"
import { isUnfinished, progressOf } from "../../stored/progress.ts"
import { isBackoff, maxWaitsFor } from "../../stored/timeline.ts"
import { hasLostRace, isCancelled, type Wait } from "../Wait.ts"
import type { WorkflowRun } from "../WorkflowRun.ts"
import { waitsInMemory } from "./blockedFibers.ts"

/** Returns when the sleep of a wait ends, if it is one. */
export const dueOf = ({ journal }: WorkflowRun, { kind, name }: Wait): number | undefined =>
  kind === "signal" ? journal.get("clock", name)?.value : undefined

/** Returns when the first sleep ends that is due after `afterMillis`, or `Infinity`. */
export const firstDue = (run: WorkflowRun, waits: ReadonlyArray<Wait>, afterMillis: number): number =>
  waits.reduce((first, wait) => {
    const due = dueOf(run, wait) ?? Infinity
    return due > afterMillis ? Math.min(first, due) : first
  }, Infinity)

/**
 * Whether new work may start for a wait. An execution that is interrupted or compensating starts no new step. But a
 * running step may finish, so the steps nested in it may start.
 */
export const allowsWork = ({ state: { _tag } }: WorkflowRun, wait: Wait): boolean =>
  _tag !== "closed" &&
  !isCancelled(wait) &&
  (wait.coroutine.step !== undefined || (_tag !== "stopping" && _tag !== "collecting"))

/**
 * Returns the journal entry that ends a wait, if there is one. For the start of a child, the entry of an earlier
 * start does not count if that child was stopped since: it must be started anew.
 */
export const entryOf = (run: WorkflowRun, wait: Wait): Entry | undefined => {
  const isStopped = wait.kind === "owned" && (run.owned.stateOf(wait.name) ?? "running") !== "running"
  const startsAnew = isStopped && run.history.eventOf(wait.id) === undefined && allowsWork(run, wait)
  return startsAnew ? undefined : run.journal.get(wait.kind, wait.name)
}

/** Returns the outcome that is available for a wait. A sleep has one if it is due by `millis`. */
export const outcomeOf = (run: WorkflowRun, wait: Wait, millis = run.storage.knownMillis): Entry | undefined => {
  if (wait.state._tag !== "idle" || run.unclaimed.held.has(wait)) return undefined
  const due = dueOf(run, wait)
  const elapsed = due !== undefined && due <= millis ? { at: due, value: { value: null } } : undefined
  return entryOf(run, wait) ?? elapsed
}

/**
 * Whether a plain (non-transactional) step that may have taken effect must run again before any compensation. It must
 * if a crash has interrupted it. A step that a suspension has interrupted may be abandoned, unless it has a
 * compensation.
 */
export const mustRunAgain = ({ journal }: WorkflowRun, wait: Wait): boolean =>
  wait.kind === "step" &&
  (wait.compensations.length > 0 ? isUnfinished(journal, wait.name) : progressOf(journal, wait.name) === "running") &&
  !hasLostRace(wait) &&
  !journal.has("interrupt", "unsafe")

/**
 * Whether a child or an item can't be started now, because an earlier start of it has not stopped yet. Detaching a
 * child that runs is allowed. An interrupt of the execution stops all children and items, and waits for running steps.
 * Such a step must not restart a stopped child or item, which would be stopped again and again for as long as the step
 * lasts.
 */
const isStillActive = ({ owned, state: { _tag } }: WorkflowRun, { kind, name }: Wait): boolean => {
  const state = owned.stateOf(name)
  if (state === "stopped") return _tag === "stopping" && kind === "signal"
  return state === "running" ? kind !== "detached" : state !== undefined
}

export const isUnstarted = (run: WorkflowRun, wait: Wait): boolean =>
  wait.work !== undefined &&
  wait.state._tag === "idle" &&
  entryOf(run, wait) === undefined &&
  run.history.eventOf(wait.id)?.how !== "cancelled" &&
  !isStillActive(run, wait)

export const canStart = (run: WorkflowRun, wait: Wait): boolean =>
  isUnstarted(run, wait) && (allowsWork(run, wait) || mustRunAgain(run, wait))

/**
 * Whether a step is doing something now. A step that only waits for data is not. Neither is one that is blocked on
 * nested waits without an outcome. Signals that came at or after `before` don't count as outcomes.
 */
export const isInFlight = (run: WorkflowRun, wait: Wait, before = Infinity): boolean => {
  const { _tag } = wait.state
  if (_tag !== "running" && _tag !== "aborting") return _tag === "committing"
  if (wait.innerWaits === 0 || waitsInMemory(run, wait)) return true
  // A wait that an earlier run has cancelled gets no outcome until that event is discarded, which needs an idle run.
  const hasOutcome = (inner: Wait) =>
    (isCancelled(inner) || run.history.eventOf(inner.id)?.how !== "cancelled") &&
    (outcomeOf(run, inner)?.at ?? Infinity) < (inner.kind === "signal" ? before : Infinity)
  const isBusy = (inner: Wait) => isInFlight(run, inner, before) || canStart(run, inner) || hasOutcome(inner)
  return [...run.waits.values()].some((inner) => inner.coroutine.step === wait && isBusy(inner))
}

/** Whether the code of a step is running, as opposed to waiting for nested work, which the run may hold back. */
export const isWorking = (run: WorkflowRun, wait: Wait): boolean => {
  const { _tag } = wait.state
  return _tag === "running"
    ? wait.innerWaits === 0 || waitsInMemory(run, wait)
    : _tag === "committing" || _tag === "aborting"
}

const sleepsInside = (run: WorkflowRun, step: Wait): boolean =>
  [...run.waits.values()].some(
    (inner) =>
      inner.coroutine.step === step &&
      (inner.state._tag === "idle" ? dueOf(run, inner) !== undefined : sleepsInside(run, inner))
  )

/**
 * Whether a step with a compensation is in a sleep. An interruption waits for such a step although it is not in flight,
 * because a sleep is certain to end. A wait for a signal, data or a child may never end. So a step with only such waits
 * is interrupted, and is reported if it must be compensated.
 */
export const mustWakeUp = (run: WorkflowRun, wait: Wait): boolean =>
  wait.compensations.length > 0 && mustRunAgain(run, wait) && sleepsInside(run, wait)

/**
 * Returns why the execution must halt (stop as failed), or `undefined`. An interrupted execution does not halt while it
 * waits for a sleeping step (`mustWakeUp`), because nothing would then run that step until a second interrupt.
 */
export const faultToReport = (run: WorkflowRun): string | undefined => {
  const waits = [...run.waits.values()]
  if (run.journal.has("interrupt") && waits.some((wait) => mustWakeUp(run, wait))) return undefined
  return waits.flatMap(({ state }) => (state._tag === "paused" ? (state.fault ?? []) : []))[0]
}

/** The steps that an interrupt waits for. */
export const unfinishedSteps = (run: WorkflowRun): ReadonlyArray<Wait> =>
  [...run.waits.values()].filter(
    (it) => !isTimer(it.name) && (isInFlight(run, it) || mustWakeUp(run, it) || canStart(run, it))
  )

/** Whether an idle run waits for sleeps, children or items, and for nothing that must come from outside. */
export const waitsOnlyForOwnWork = ({ waits }: WorkflowRun): boolean =>
  waits.size > 0 && [...waits.values()].every(({ label, state }) => isWork(label) && state._tag !== "waitsForData")

/** Returns the labels of what an idle run waits for, as operators see them. */
export const awaitedLabels = ({ owned, waits }: WorkflowRun): ReadonlyArray<string> => {
  const shown = [...waits.values()].filter(({ kind, state }) => kind === "signal" || state._tag === "waitsForData")
  const stopping = owned.namesIn("stopping").map((name) => labelOf("signal", name))
  return [...new Set([...shown.map(({ label }) => label), ...stopping])].slice(0, maxWaitsFor)
}

/** The maximum number of backoffs that a suspended execution lists in its job, for `get` and `skipBackoff`. */
const maxBackoffs = 1_000

export const awaitedBackoffs = ({ waits }: WorkflowRun): ReadonlyArray<string> =>
  Array.from(waits.values(), ({ label }) => label)
    .filter(isBackoff)
    .slice(0, maxBackoffs)
