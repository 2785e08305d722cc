/**
 * Sends the signals, interrupts and resumes that a workflow's code addresses to an execution, outside a step. Each is
 * sent only once. A replay could otherwise approve or stop a new execution with the same key, or repeat work that has
 * failed anew.
 */
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import type { Store } from "../../../stm/store/Store.ts"
import * as Tx from "../../../stm/Tx.ts"
import { idOf } from "../run/History.ts"
import { CurrentStep, beforeCommand, type WorkflowRun } from "../run/WorkflowRun.ts"
import type { Ref } from "../stored/entries.ts"
import { now, together } from "../stored/Executions.ts"
import * as Resume from "../stored/resume.ts"

/**
 * Commits a command together with its response, and returns that response. A replay only returns the stored response.
 * `what` names the command and its receiver. `prepare` makes the command, outside the transaction.
 */
const commitOnce = Effect.fnUntraced(function* <A extends Schema.Json, E, R>(
  run: WorkflowRun | undefined,
  what: string,
  prepare: Effect.Effect<Effect.Effect<A, E, R>, E, Store>
) {
  if (run === undefined || (yield* CurrentStep) !== undefined)
    return yield* Effect.andThen(beforeCommand, Tx.transact(yield* prepare))
  const { history, journal, state, storage } = run
  // A replay skips the compensations that are done, so each one numbers its own commands.
  const label = state._tag === "finalizing" ? `${what} (for ${state.compensates})` : what
  const name = idOf(history.newPath(run.coroutineOf(yield* Effect.fiber).path, label))
  // The cast is right, because the name says which command has made the entry.
  if (journal.has("sent", name)) return journal.get("sent", name)!.value as A
  yield* beforeCommand
  const at = yield* now
  const command = Effect.tap(yield* prepare, (value) => storage.record("sent", name, { at, value }))
  return yield* Tx.transact(
    Effect.andThen(Effect.all([storage.fence, storage.prefetch("sent", name)], together), command)
  )
})

export const sendOnce = <E, R>(run: WorkflowRun | undefined, what: string, command: Effect.Effect<unknown, E, R>) =>
  Effect.asVoid(commitOnce(run, what, Effect.succeed(Effect.as(command, null))))

/**
 * The stored response to a resume. A refusal is stored, too, so that each replay gets it. `idle` says why nothing was
 * repeated.
 */
type Response = { readonly isResumed: boolean; readonly idle?: string; readonly refusal?: string }

export const resumeOnce = (run: WorkflowRun, ref: Ref, request?: Resume.Request) => {
  const { executions } = run.shared
  const command = (failureId: string) =>
    Resume.resume(executions, ref, { ...request, failureId }).pipe(
      Effect.map((resumed): Response => resumed),
      Effect.catchReason("StoreError", "InvalidInput", ({ message }) =>
        Effect.succeed<Response>({ isResumed: false, refusal: message })
      )
    )
  return commitOnce(run, `resume to ${ref.join("/")}`, Effect.map(Resume.readFailureId(executions, ref), command))
}
