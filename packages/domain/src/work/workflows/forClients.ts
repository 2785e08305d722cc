/**
 * Reads executions for the typed clients of a server (`ServerWorkflow.ts` of `@weft/server`), in the transaction of a
 * call. Effect's `WorkflowEngine` can't do that: it has no typed errors, and waits only outside of transactions.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import type * as Workflow from "effect/workflow/Workflow"
import { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import { invalidInput, undecodable } from "../../backend/errors.ts"
import { Store } from "../../stm/store/Store.ts"
import { engines } from "./manage.ts"
import { readForWait } from "./readForWait.ts"
import { exitOf } from "./results.ts"
import { type Ref, withPayload } from "./stored/entries.ts"
import { jsonCodec } from "./stored/outcomes.ts"

/** The executions of the caller's engine. A call is one transaction, so they must be in the caller's store. */
export const ownExecutions = Effect.gen(function* () {
  const shared = engines.get(yield* WorkflowEngine)
  if (shared?.store.engine === (yield* Store).engine) return shared.executions
  return yield* invalidInput(
    "A server offers workflows only with Weft's engine on its own Store. Nothing was done. Provide WeftWorkflow.layer() and the server with the same Store"
  )
})

/**
 * Returns the effects that decode the payload of an execution, and its `exit` if it has ended. Returns `undefined` if
 * there is no such execution, or if its deletion has begun. `willWait`: the caller waits unless there is an exit.
 */
export const findExecution = Effect.fnUntraced(function* (workflow: Workflow.Any, id: string, willWait: boolean) {
  const ref: Ref = [workflow._tag, id]
  const executions = yield* ownExecutions
  const result = Option.getOrUndefined(yield* executions.results.get(ref))
  const read = executions.entry(ref, "start")
  const start = yield* willWait && result === undefined ? readForWait(executions, read) : read
  if (start === undefined) return undefined
  const payload = Effect.suspend(() => jsonCodec(workflow.payloadSchema).decode(withPayload(start).value))
  const unreadable = ({ message }: Schema.SchemaError) =>
    undecodable(
      `The server can't read the payload of execution ${JSON.stringify(id)} of workflow ${JSON.stringify(ref[0])}: ${message}. Nothing was changed. Give it the Schemas of the workers`,
      { key: id }
    )
  return { payload: Effect.mapError(payload, unreadable), exit: result && exitOf(executions, workflow, ref, result) }
})
