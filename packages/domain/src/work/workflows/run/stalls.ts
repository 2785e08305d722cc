/** The errors of a run whose code does not fit its journal, or has a bug. Its job is retried, so a deploy can fix it. */
import * as Effect from "effect/Effect"
import { shellWord } from "../../../core/shellWord.ts"
import * as Tx from "../../../stm/Tx.ts"
import { UnreadableWork } from "../../jobs/worker/SetAsideJobs.ts"
import { labelOfWork } from "../stored/begunWork.ts"
import { ofStall, type Stall } from "../stored/entries.ts"
import { codeDefect, together } from "../stored/Executions.ts"
import { isSameKind, markerNameOf } from "../stored/release.ts"
import { commandOf } from "../stored/resume.ts"
import { describe, listOf } from "../stored/timeline.ts"
import type { Wait } from "./Wait.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"

/** A `Stall` lists at most this much work, and its command this many names. With more, it stalls again after a release. */
const [maxPassed, maxNamed] = [200, 10]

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

/**
 * Returns the markers and the command that end a stall. `wait` is the new work. A job cuts the middle out of a long
 * error, so the command comes last.
 */
export const cureOf = (run: WorkflowRun, { next, passed }: Stall, wait?: Wait, target = run.ref[1]): string => {
  const [outer, old] = [wait?.coroutine.step, next && passed.find((label) => isSameKind(label, next))]
  const markers = outer
    ? `If ${describe(outer.label)} may take another path each time, annotate it with Nondeterministic. Otherwise use removed, patched or added`
    : "Use WeftWorkflow.removed, added, or patched (also for a rename)"
  const flags = [...new Set(passed.map(markerNameOf))].slice(0, maxNamed).flatMap((name) => ["--gone", name])
  const gone = commandOf(run.shared.executions, "release", [run.ref[0], target], ...flags)
  const renamed = old && ["--renamed", markerNameOf(old), "--to", markerNameOf(next!)].map(shellWord).join(" ")
  return `${markers}. ${renamed ? `Or release it with ${renamed}, or if the old work is gone` : "Or release it, if the old work is gone"}: ${gone}`
}

/** The error of a run that has passed over work. It leaves the job to workers with other code. */
class PassedOver extends UnreadableWork {
  readonly stall: Stall
  readonly wait: Wait | undefined

  constructor(run: WorkflowRun, stall: Stall, wait: Wait | undefined) {
    super(`${run.label} has stalled, because ${causeOf(stall)}. Nothing was repeated. ${cureOf(run, stall, wait)}`)
    this.stall = stall
    this.wait = wait
  }
}

/** A type id of its own would replace that of `UnreadableWork`. */
export const isPassedOver = (error: unknown): error is PassedOver => UnreadableWork.is(error) && "stall" in error

/** Stores a stall for a later release, and fails. It stores no other change, which may be the work of a broken deploy. */
export const stallAt = (run: WorkflowRun, passed: ReadonlyArray<string>, wait?: Wait) => {
  const { isDry, nowMillis: at, storage } = run
  const stall = { passed: passed.slice(0, maxPassed), ...(wait && { next: labelOfWork(wait.kind, wait.name) }) }
  const record = Effect.all([storage.fence, storage.record("awaited", ofStall, { at, value: { stall } })], together)
  return Effect.andThen(isDry ? Effect.void : Tx.transact(record), Effect.fail(new PassedOver(run, stall, wait)))
}
