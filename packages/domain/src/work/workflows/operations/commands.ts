/**
 * Sends the signals and interrupts that the function gives to an execution outside a step. Each is sent only once. A
 * replay could otherwise approve or stop a new execution with the same key, or repeat a compensation that has failed.
 */
import * as Effect from "effect/Effect"
import * as Tx from "../../../stm/Tx.ts"
import { idOf } from "../run/History.ts"
import { CurrentStep, type WorkflowRun } from "../run/WorkflowRun.ts"
import { now, together } from "../stored/Executions.ts"

/** Commits `command` together with a journal entry, unless an earlier run has. `what` names it and its receiver. */
export const sendOnce = Effect.fnUntraced(function* <E, R>(
  run: WorkflowRun | undefined,
  what: string,
  command: Effect.Effect<unknown, E, R>
) {
  if (run === undefined || (yield* CurrentStep) !== undefined) return yield* Effect.asVoid(Tx.transact(command))
  const { history, journal, storage } = run
  const name = idOf(history.newPath(run.coroutineOf(yield* Effect.fiber).path, what))
  if (journal.has("sent", name)) return
  const note = storage.record("sent", name, { at: yield* now, value: null })
  yield* Tx.transact(Effect.andThen(Effect.all([storage.fence, note], together), command))
})
