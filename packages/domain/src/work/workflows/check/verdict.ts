/** Judges one execution for `WeftWorkflow.check`, by a dry run of its function (`run/phases.ts`). */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import { describeCause, messageOf } from "../../../data/leases/describeCause.ts"
import type { AnyExit } from "../../../stm/interop/compensations.ts"
import { contextOf } from "../functionContext.ts"
import { decodePayload, detectPatches, load, type Replayable } from "../handleJob.ts"
import { wakesByItself } from "../run/Coroutine.ts"
import { canStart, dueOf } from "../run/decisions/waitStatus.ts"
import { defectsOf, isInterruptedChild } from "../run/defects.ts"
import { runDry } from "../run/phases.ts"
import { causeOf, cureOf } from "../run/stalls.ts"
import type { Wait } from "../run/Wait.ts"
import { endOfDryRun, type WorkflowRun } from "../run/WorkflowRun.ts"
import type { Stall } from "../stored/entries.ts"
import { WorkflowFailed } from "../stored/Executions.ts"
import { describe } from "../stored/timeline.ts"

export type Verdict = "continues" | "stalls" | "mayStall" | "throws" | "unknown"

export interface Judgement {
  readonly verdict: Verdict
  /** Names no execution, so that it can group them. */
  readonly cause: string
  readonly cure: string
  readonly stack?: string
}

const continues: Judgement = { verdict: "continues", cause: "", cure: "" }

const unknown = (cause: string, cure = "Look at your changes to that code yourself"): Judgement => ({
  verdict: "unknown",
  cause,
  cure
})

/** The cause names only the first old work, so executions that are further on belong to the same group. */
const ofStall = (run: WorkflowRun, stall: Stall, wait?: Wait): Judgement => ({
  verdict: "stalls",
  cause: causeOf(stall),
  cure: cureOf(run, stall, wait, "--all")
})

/** Judges a run that has stopped where a worker would start work or wait. */
const ofPause = (run: WorkflowRun): Judgement => {
  const { coroutines, journal, unclaimed } = run
  const waits = [...run.waits.values()]
  // Without any step, sleep or signal to wait for, a blocked function can only be waiting for something outside.
  if (coroutines.absent().some((it) => it.isAwaited && (wakesByItself(it) || waits.length === 0)))
    return unknown(
      "it waits outside a step, as for a promise or a read, and that has not ended in time",
      "Put that wait into a step, or check again when the store is less busy"
    )
  const [passed] = [undefined, ...waits].flatMap((wait) => unclaimed.passedOver(wait?.coroutine))
  // A plain step may have nested work, and the code behind an added step may come to the rest. So may the code behind a
  // short sleep that begins anew, because its worker has stopped before it stored that sleep.
  const mayClaim = (wait: Wait) =>
    (wait.work?._tag === "plain" && canStart(run, wait)) ||
    unclaimed.isMarked("added", wait.label) ||
    (dueOf(run, wait) !== undefined && !journal.loaded.some(([key]) => key[2] === "clock" && key[3] === wait.name))
  const hasInside = ({ label }: Wait) => unclaimed.all.some(({ around }) => around.includes(label))
  const blocker = passed === undefined ? waits.find(hasInside) : waits.find(mayClaim)
  if (blocker !== undefined && unclaimed.isMarked("added", blocker.label))
    return unknown(`it first runs ${describe(blocker.label)}, which is marked as added. The check stops there`)
  if (blocker !== undefined)
    return unknown(
      `it has work ${passed === undefined ? "inside" : "inside or behind"} ${describe(blocker.label)}, which has not finished`
    )
  const [owed] = run.compensationLog.missing
  const undone = owed && `this code does not reach the compensation of ${describe(owed)}, so it stalls if it fails`
  if (passed === undefined) return undone ? unknown(undone, "Keep that compensation for these executions") : continues
  const cause = `this code has passed over ${describe(passed)}. Unless it comes back to that, it stalls at its next new work`
  return { verdict: "mayStall", cause, cure: cureOf(run, { passed: [passed] }, undefined, "--all") }
}

const ofDefect = (defect: unknown): Judgement => {
  const cause = Cause.die(defect)
  return { verdict: "throws", cause: messageOf(cause), cure: "Fix that defect", stack: describeCause(cause) }
}

/** Judges the exit of the function, or its absence. The run must still be open. */
const ofFunction = (run: WorkflowRun, exit: AnyExit | undefined): Judgement => {
  if (exit === undefined) return ofPause(run)
  const defects = Exit.isFailure(exit) && run.state._tag === "running" ? defectsOf(exit.cause) : []
  const own = defects.filter((defect) => !isInterruptedChild(defect))
  // Beside the defect of a step, Effect may turn a typed error into another defect.
  if (own.length === 0 || own.some((defect) => run.failures.isOfOutcome(defect))) return continues
  return ofDefect(own.at(-1))
}

/** Judges the error with which a run's job would fail. These errors end with their advice. */
const ofError = (run: WorkflowRun, cause: Cause.Cause<unknown>): Judgement => {
  const error = Cause.squash(cause)
  if (run.stalled?.defects.length) return ofDefect(run.stalled.defects.at(-1))
  if (run.stalled !== undefined) return ofStall(run, run.stalled.stall, run.stalled.wait)
  if (error === endOfDryRun) return unknown("it changes another execution outside a step, which the check does not do")
  const text = messageOf(cause)
    .replace(/^.*? has (stalled, because|failed, and waits [^.]*\.) /, "")
    .replaceAll(run.ref[1], "ID")
  const [what, cure = "Fix that before you deploy"] = text.split(". Nothing is lost. ")
  return { verdict: Predicate.isTagged(error, "WorkflowFailed") ? "throws" : "stalls", cause: what!, cure }
}

const replay = Effect.fnUntraced(function* (code: Replayable, run: WorkflowRun, payload: object, hasHalted: boolean) {
  const context = contextOf(run, code, yield* Effect.context())
  let judgement = continues
  yield* detectPatches(code, run, payload)
  const end = yield* runDry(run, code.body(payload, run.job.id), context, (exit) => (judgement = ofFunction(run, exit)))
  if (judgement.verdict === "throws") return judgement
  if (Exit.isFailure(end)) return ofError(run, end.cause)
  // Without a `cause`, the run has halted because the code breaks a rule.
  if (end.value._tag === "Halted" && end.value.cause === undefined)
    return ofError(run, Cause.fail(new WorkflowFailed({ message: end.value.text })))
  if (run.journal.has("compensating")) return unknown("it is compensating, and the check runs no compensation")
  if (hasHalted && end.value._tag === "Halted") return unknown("it has failed, and a resume may take another path")
  return judgement
})

/** Returns the judgement of an execution and its idempotency key, or `undefined` if it is no longer open. */
export const judge = Effect.fnUntraced(function* (code: Replayable, id: string) {
  // The cast is right, because only a commit uses more of the job, and a dry run makes none.
  const job = { id } as WorkflowRun["job"]
  const { hasHalted, question, run } = yield* load(code, job, {}, true)
  if (!run.journal.has("start") || (yield* code.shared.executions.results.has(run.ref))) return undefined
  const payload = yield* Effect.exit(decodePayload(code, run))
  if (Exit.isFailure(payload)) return { key: id, judgement: ofError(run, payload.cause) }
  const key = Result.getOrElse(
    Result.try(() => code.workflow.idempotencyKey(payload.value)),
    () => id
  )
  if (question !== undefined)
    return { key, judgement: unknown("an operator must first name the steps that it repeats") }
  return { key, judgement: yield* replay(code, run, payload.value, hasHalted) }
})
