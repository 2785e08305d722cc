/** Gives callers the results of executions. */
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import type * as Workflow from "effect/workflow/Workflow"
import { invalidInput, undecodable } from "../../backend/errors.ts"
import * as Tx from "../../stm/Tx.ts"
import { readForWait } from "./readForWait.ts"
import type { Entry, Outcome, Ref } from "./stored/entries.ts"
import type { Executions } from "./stored/Executions.ts"
import { decodeExit } from "./stored/outcomes.ts"

/** The defect of whoever awaits an execution that `onFull: "skip"` has ended. */
export class WorkflowSkipped extends Data.TaggedError("WorkflowSkipped")<{ readonly message: string }> {
  constructor([workflow, id]: Ref, key: string) {
    super({
      message: `Execution ${id} of workflow ${JSON.stringify(workflow)} was skipped, because its open key ${JSON.stringify(key)} was full. It has not run, and its idempotency key keeps this result. Catch this with Effect.catchDefect, or start it with { discard: true }`
    })
  }
}

/** Decodes the result of an execution. */
export const exitOf = Effect.fnUntraced(function* (
  executions: Executions,
  workflow: Workflow.Any,
  ref: Ref,
  { position, value }: Entry
) {
  const start = position === -1 ? yield* executions.entry(ref, "start") : undefined
  // The cast is right, because each result is an outcome.
  const key = (value as Outcome).fullKey ?? start?.scheduling?.open?.key
  if (key !== undefined) return Exit.die(new WorkflowSkipped(ref, key))
  return yield* Effect.mapError(decodeExit(workflow, value), ({ message }) =>
    undecodable(
      `This code can't read the result of execution ${JSON.stringify(ref[1])} of workflow ${JSON.stringify(ref[0])}: ${message}. Nothing was changed. Give it the Schemas of the workers`,
      { key: ref[1] }
    )
  )
})

/** Calls `Tx.retry`, unless the execution does not exist. */
export const retryUnlessGone = Effect.fnUntraced(function* (executions: Executions, ref: Ref) {
  if (yield* readForWait(executions, executions.journal.has([...ref, "start", ""]))) return yield* Tx.retry
  return yield* invalidInput(
    `Workflow "${ref[0]}" has no execution ${JSON.stringify(ref[1])}. It was never started, or its result has expired or was removed. Pass the id that execute or executionId returns, not the idempotency key`
  )
})

/** Waits for the result of an execution. */
export const awaitExit = Effect.fnUntraced(function* (executions: Executions, workflow: Workflow.Any, ref: Ref) {
  const result = yield* executions.results.get(ref)
  if (Option.isNone(result)) return yield* retryUnlessGone(executions, ref)
  return yield* exitOf(executions, workflow, ref, result.value)
}, Tx.transact)
