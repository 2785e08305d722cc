/**
 * Gives each replay of `DurableDeferred.into` the result of its first run. Its effect is code of the function, so it
 * runs again, and may read another time or other data. The function could then take another path.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Exit from "effect/Exit"
import type { AnyExit } from "../../../stm/interop/compensations.ts"
import { replaceResult } from "../../../stm/interop/deferredInto.ts"
import { idOf } from "../run/History.ts"
import type { WorkflowRun } from "../run/WorkflowRun.ts"
import { type Entry, labelOf, type Outcome } from "../stored/entries.ts"
import { now } from "../stored/Executions.ts"
import type { Schemas } from "../stored/outcomes.ts"
import { resultOf } from "../stored/timeline.ts"

/** Whether an earlier result still holds. Fixed code must get past a defect, and a resume past a failure. */
const holds = ({ journal, patches }: WorkflowRun, label: string, { at, value }: Entry): boolean =>
  resultOf(value).outcome !== "defect" &&
  ![...journal.resetTimes].some(
    ([reset, millis]) => millis > at && (reset === label || patches.reached.hasLabel(reset))
  )

/**
 * Called for each signal that the function sends to its own execution. If `into` has sent it, this makes `into` return
 * its first result. Returns what the function gets.
 */
export const keepFirstResult = Effect.fnUntraced(function* (
  run: WorkflowRun,
  signal: Schemas & { readonly name: string },
  exit: AnyExit,
  value: Outcome,
  isInto: boolean
) {
  const { history, journal, state } = run
  const [fiber, label] = [yield* Effect.fiber, labelOf("signal", signal.name)]
  const coroutine = run.coroutineOf(fiber)
  // The code of a step may differ each time.
  if (coroutine.step !== undefined) return exit
  const what = state._tag === "finalizing" ? `result of ${label} (for ${state.compensates})` : `result of ${label}`
  const path = history.newPath(coroutine.path, what)
  if (!isInto) return exit
  // The signal has the result, unless another sender has come first.
  const stored = journal.get("signal", signal.name)
  const isFirst = path[0] === `result of ${label}#1` && (stored === undefined || stored.mustReplay !== undefined)
  const first = journal.get("sent", idOf(path)) ?? (isFirst ? stored : undefined)
  let result = exit
  if (first === undefined || !Equal.equals(resultOf(first.value), resultOf(value))) {
    if (first !== undefined && holds(run, label, first))
      replaceResult(fiber, (result = yield* run.decode(label, signal, first)))
    else if (first !== undefined || !isFirst)
      journal.put("sent", idOf(path), { at: yield* run.guard(now), value }, "beforeWork")
  }
  // No step has failed, so a resume must reset this failure itself.
  if (Exit.isFailure(result) && !Cause.hasDies(result.cause) && run.failures.before(coroutine).length === 0)
    run.failures.add(label, coroutine.parent ?? coroutine, result.cause)
  return result
})
