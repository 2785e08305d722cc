/** The errors of a run whose code does not fit its journal, or has a bug. Its job is retried, so a deploy can fix it. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { shellWord } from "../../../core/shellWord.ts"
import type { AnyExit } from "../../../stm/interop/compensations.ts"
import * as Tx from "../../../stm/Tx.ts"
import { UnreadableWork } from "../../jobs/worker/SetAsideJobs.ts"
import { begunWork, inCleanup, labelOfWork } from "../stored/begunWork.ts"
import { ofStall, type Stall } from "../stored/entries.ts"
import { codeDefect, together } from "../stored/Executions.ts"
import { isSameKind, markerNameOf } from "../stored/release.ts"
import { commandOf } from "../stored/resume.ts"
import { describe, listOf } from "../stored/timeline.ts"
import { defectsOf } from "./defects.ts"
import { isInCleanup } from "./UnclaimedWork.ts"
import type { Wait } from "./Wait.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"

/** A `Stall` lists at most this much work, and its command this many names. With more, it stalls again after a release. */
const [maxPassed, maxNamed] = [200, 5]

/** Returns the labels of the other new work that is held back. Any of it may be the old work under a new name. */
const heldBeside = ({ unclaimed, waits }: WorkflowRun, wait: Wait): ReadonlyArray<string> =>
  [...waits.values()]
    .slice(0, maxPassed)
    .flatMap((it) => (it !== wait && unclaimed.holding(it).length > 0 ? labelOfWork(it.kind, it.name) : []))

/** The error of a run whose code lacks compensations. */
export const lacksCompensations = (run: WorkflowRun, instead: string, cause?: unknown): Error =>
  new Error(
    `${run.label} has stalled, because it must undo ${listOf(run.compensationLog.missing)}, and this code does not reach that compensation. ${instead}. Nothing is lost. Roll back, or deploy code that takes the old path for this execution. If no code has all its compensations, undo it by hand, and interrupt it by force`,
    cause === undefined ? undefined : { cause }
  )

/** The error of a run whose own code has a defect. */
export const hasThrown = (run: WorkflowRun, defect: unknown): Error =>
  Object.assign(
    new UnreadableWork(
      `${run.label} has stalled, because its code has a defect. Nothing was undone. Deploy a fix, and it continues by itself`,
      { cause: defect }
    ),
    { name: codeDefect }
  )

/** Says what a run has passed over, and at what. Without `next`, the function has failed. */
export const causeOf = ({ next, passed }: Stall): string =>
  `${next === undefined ? "it fails" : `${describe(next)} is new to it`}, and this code has not reached ${describe(passed[0]!)}`

/** Returns the old work that a new wait may be. That is none which the function has left behind by coming to later work. */
const oldNameOf = (
  { journal, patches, unclaimed }: WorkflowRun,
  wait: Wait,
  passed: Stall["passed"]
): string | undefined => {
  const isSequential = wait.coroutine.parent === undefined && wait.coroutine.step === undefined
  const reached = begunWork(journal, ({ kind, label }) => kind !== "awaited" && patches.reached.hasLabel(label))
  const since = (isSequential ? reached.at(-1)?.entry.at : undefined) ?? -Infinity
  const next = labelOfWork(wait.kind, wait.name)
  return unclaimed.all.find(
    ({ entry, label }) => entry.at >= since && isSameKind(label, next) && passed.includes(label)
  )?.label
}

/**
 * Returns the markers and the command that end a stall. `wait` is the new work. If that may be the old work renamed,
 * either release can do harm: one repeats it, and the other skips it. So the command is not complete without a choice.
 */
export const cureOf = (
  run: WorkflowRun,
  { beside = [], next, passed }: Stall,
  wait?: Wait,
  target = run.ref[1]
): string => {
  const [outer, old] = [wait?.coroutine.step, wait && oldNameOf(run, wait, passed)]
  const markers = outer
    ? `If ${describe(outer.label)} may take another path each time, annotate it with Nondeterministic. Otherwise use removed, added or patched`
    : "Use WeftWorkflow.removed, added, or patched (also for a rename)"
  const command = commandOf(run.shared.executions, "release", [run.ref[0], target])
  const names = [...new Set(passed.map(markerNameOf))].slice(0, maxNamed)
  const gone = names.map((name) => `--gone ${shellWord(name)}`).join(" ")
  if (old === undefined)
    return `${markers}. Or, if the old work is gone${next ? " and the new must run" : ""}: ${command} ${gone}`
  const to = beside.some((label) => isSameKind(label, old)) ? "NEW_NAME" : markerNameOf(next!)
  const renamed = ["--renamed", markerNameOf(old), "--to", to].map(shellWord).join(" ")
  return `${markers}. Or run ${command} with ${renamed} if it is the same work, or with ${gone} if it is other work that must run`
}

/**
 * Returns the defect whose cleanup a wait is part of, as in `onError`. That defect has cut the replay short, so the work
 * behind it was not removed. If earlier cleanup work is unclaimed, the cleanup itself has changed.
 */
const defectBehind = ({ failures, unclaimed }: WorkflowRun, { coroutine }: Wait): ReadonlyArray<unknown> => {
  let own: ReadonlyArray<unknown> = []
  const hasOwnDefect = (exit: AnyExit) => {
    own = Exit.isFailure(exit) ? defectsOf(exit.cause).filter((it) => !failures.isOfOutcome(it)) : []
    return own.length > 0
  }
  return isInCleanup(coroutine, hasOwnDefect) && !unclaimed.all.some(({ phase }) => phase === inCleanup) ? own : []
}

/**
 * Stores a stall for a later release, and fails, which leaves the job to workers with other code. It stores no other
 * change, which may be the work of a broken deploy.
 */
export const stallAt = (run: WorkflowRun, passed: ReadonlyArray<string>, wait?: Wait) => {
  const { isDry, nowMillis: at, storage } = run
  const held = wait && { next: labelOfWork(wait.kind, wait.name), beside: heldBeside(run, wait) }
  const stall = { passed: passed.slice(0, maxPassed), ...held }
  const record = Effect.all([storage.fence, storage.record("awaited", ofStall, { at, value: { stall } })], together)
  const text = `${run.label} has stalled, because ${causeOf(stall)}. Nothing was repeated. ${cureOf(run, stall, wait)}`
  const defects = wait === undefined ? [] : defectBehind(run, wait)
  const error = defects.length > 0 ? hasThrown(run, defects.at(-1)) : new UnreadableWork(text)
  run.stalled = { stall, wait, defects }
  return Effect.andThen(isDry ? Effect.void : Tx.transact(record), Effect.fail<unknown>(error))
}
