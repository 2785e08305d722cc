/**
 * The questions that the decisions ask about a wait: does it have an outcome, can its work start, and is that running?
 */
import { type Entry, isTimer, labelOf } from "../../stored/entries.ts"
import { isCancelled, type Wait } from "../Wait.ts"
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
 * Whether new work may start for a wait. An execution that is interrupted or being undone starts no new step. But a
 * running step may finish, so the steps nested in it may start.
 */
export const allowsWork = ({ state: { _tag } }: WorkflowRun, wait: Wait): boolean =>
  _tag !== "closed" &&
  !isCancelled(wait) &&
  (wait.coroutine.step !== undefined || (_tag !== "stopping" && _tag !== "collecting"))

/**
 * Returns the journal entry that answers a wait, if there is one. For the start of a child, the entry of an earlier
 * start does not count if that child was stopped since: it must be started anew.
 */
export const entryOf = (run: WorkflowRun, wait: Wait): Entry | undefined => {
  const isStopped = wait.kind === "owned" && (run.owned.stateOf(wait.name) ?? "running") !== "running"
  const startsAnew = isStopped && run.history.eventOf(wait.id) === undefined && allowsWork(run, wait)
  return startsAnew ? undefined : run.journal.get(wait.kind, wait.name)
}

/** Returns the outcome that is available for a wait. A sleep has one if it is due by `millis`. */
export const outcomeOf = (run: WorkflowRun, wait: Wait, millis = run.storage.knownMillis): Entry | undefined => {
  if (wait.state._tag !== "idle") return undefined
  const due = dueOf(run, wait)
  const elapsed = due !== undefined && due <= millis ? { at: due, value: { value: null } } : undefined
  return entryOf(run, wait) ?? elapsed
}

/**
 * Whether a plain step was running when an earlier run crashed. It may have taken effect, so it must run again to its
 * end before anything is undone.
 */
export const mustRunAgain = ({ journal }: WorkflowRun, { interruption, kind, name }: Wait): boolean =>
  kind === "step" &&
  journal.get("begun", name)?.value === "running" &&
  interruption !== "lost" &&
  !journal.has("interrupt", "unsafe")

/**
 * Whether a child or an item can't be started now, because an earlier start of it has not stopped yet. Detaching a
 * child that runs is allowed.
 */
const isStillActive = ({ owned }: WorkflowRun, { kind, name }: Wait): boolean => {
  const state = owned.stateOf(name) ?? "stopped"
  return state === "running" ? kind !== "detached" : state !== "stopped"
}

export const isUnstarted = (run: WorkflowRun, wait: Wait): boolean =>
  wait.work !== undefined &&
  wait.state._tag === "idle" &&
  entryOf(run, wait) === undefined &&
  run.history.eventOf(wait.id)?.how !== "dropped" &&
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
  const hasOutcome = (inner: Wait) =>
    (outcomeOf(run, inner)?.at ?? Infinity) < (inner.kind === "signal" ? before : Infinity)
  const isBusy = (inner: Wait) => isInFlight(run, inner, before) || canStart(run, inner) || hasOutcome(inner)
  return [...run.waits.values()].some((inner) => inner.coroutine.step === wait && isBusy(inner))
}

/** The steps that an interrupt waits for. */
export const unfinishedSteps = (run: WorkflowRun): ReadonlyArray<Wait> =>
  [...run.waits.values()].filter((it) => !isTimer(it.name) && (isInFlight(run, it) || canStart(run, it)))

/** How many of the things that an execution waits for are named in its job. */
const maxWaitsFor = 16

/** Returns the labels of what an idle run waits for, as operators see them. */
export const awaitedLabels = ({ owned, waits }: WorkflowRun): ReadonlyArray<string> => {
  const shown = [...waits.values()].filter(({ kind, state }) => kind === "signal" || state._tag === "waitsForData")
  const stopping = owned.namesIn("stopping").map((name) => labelOf("signal", name))
  return [...new Set([...shown.map(({ label }) => label), ...stopping])].slice(0, maxWaitsFor)
}
