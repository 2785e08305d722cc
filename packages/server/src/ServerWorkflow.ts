/**
 * Lets typed clients start, signal, await and interrupt the executions of a workflow. The server needs
 * `WeftWorkflow.layer()` on its `Store`. The workers may run in other processes.
 *
 * ```ts
 * const order = ServerWorkflow.make(Order, { signals: { decided: Decided } })
 * // client: Collections.remote({ order }).order.start({ id: "a", cents: 500 })
 * ```
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as Struct from "effect/Struct"
import type * as Types from "effect/Types"
import * as DurableDeferred from "effect/workflow/DurableDeferred"
import type * as Workflow from "effect/workflow/Workflow"
import type { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { checkOptions } from "@weft/domain/internal/client"
import { denied, hasCode, invalidInput } from "@weft/domain/internal/errors"
import { findExecution, ownExecutions } from "@weft/domain/internal/workflowsForClients"
import { Store } from "@weft/domain/Store"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import {
  type LocalWorkflow,
  NoWorkflowResult,
  type ServerWorkflowOf,
  type Signals,
  workflowMember
} from "./collections/functions/workflow.ts"
import { failForCaller } from "./serve/errors/redactErrors.ts"
import { seesDefects } from "./serve/errors/visibility.ts"

export { NoWorkflowResult, type ServerWorkflow } from "./collections/functions/workflow.ts"

type Allows<P, Operation, R> = (payload: P, operation: Operation) => Effect.Effect<boolean, StoreError, R>

const reasons = {
  gone: "does not exist, or has expired. Pass the id that `start` returns, not the idempotency key",
  interrupted: "was interrupted",
  defect: "has ended with a defect, which `weft workflow show` prints"
}

/**
 * Effect's engine dies of an error of the store, but the client must retry after an outage. It also dies of a value
 * that it can't store, such as one that is too deep, and that is the client's input.
 */
const withStoreErrors = <A, R>(call: Effect.Effect<A, never, R>) =>
  Effect.catchDefect(call, (defect) => {
    if (StoreError.is(defect)) return Effect.fail(defect)
    if (!Schema.isSchemaError(defect)) return Effect.die(defect)
    return Effect.fail(invalidInput(`A workflow can't store this value: ${defect.message}. Nothing was done`))
  })

const localOf = (workflow: Workflow.AnyWithProps, signals: Signals, allows?: Allows<any, any, any>): LocalWorkflow => {
  const nameOf = (id: string) => `Execution ${JSON.stringify(id)} of workflow ${JSON.stringify(workflow._tag)}`
  const noResult = (id: string, state: NoWorkflowResult["state"]) =>
    new NoWorkflowResult({ id, state, message: `${nameOf(id)} ${reasons[state]}` })
  const redact = failForCaller(`${workflow._tag}.awaitResult`, () => seesDefects)

  /** Returns an execution, if it exists. Fails unless `allows` accepts the operation for its stored payload. */
  const find = Effect.fnUntraced(function* (id: string, operation: string) {
    const found = yield* findExecution(workflow, id, operation === "awaitResult")
    if (found === undefined || allows === undefined || (yield* allows(yield* found.payload, operation))) return found
    const message = `${nameOf(id)} does not allow this caller to use "${operation}". Nothing was read or written`
    return yield* denied(message, { code: "MissingPermission" })
  })
  const existing = (id: string, operation: string) =>
    Effect.flatMap(find(id, operation), (found) => (found ? Effect.succeed(found) : noResult(id, "gone")))

  return {
    hasAllows: allows !== undefined,
    start: Effect.fnUntraced(function* (payload) {
      yield* ownExecutions
      const id = yield* workflow.executionId(payload)
      // The cast is right, because `execute` has no error with `discard`.
      const start = withStoreErrors(workflow.execute(payload, { discard: true }) as Effect.Effect<string>)
      // A caller who may not use the first execution must not learn how its payload differs.
      yield* Effect.tapError(start, (error) =>
        Effect.when(find(id, "start"), Effect.succeed(hasCode(error, "IdempotencyKeyReused")))
      )
      // The stored payload is the caller's, or that of an earlier start. A denial aborts the transaction.
      if (allows !== undefined) yield* find(id, "start")
      return id
    }),
    // The engine would keep a signal for an unknown id, and give it to whoever starts that execution later.
    signal: Effect.fnUntraced(function* (executionId, name, value) {
      yield* existing(executionId, `signal.${name}`)
      const signal = signals[name] as DurableDeferred.DurableDeferred<any>
      const token = DurableDeferred.tokenFromExecutionId(signal, { workflow, executionId })
      yield* withStoreErrors(DurableDeferred.succeed(signal, { token, value }))
    }),
    awaitResult: Effect.fnUntraced(function* (id) {
      const exit = yield* (yield* existing(id, "awaitResult")).exit ?? Tx.retry
      if (Exit.isSuccess(exit)) return Result.succeed(exit.value)
      const error = Cause.findErrorOption(exit.cause)
      if (Option.isSome(error)) return yield* Effect.result(redact(error.value))
      if (Predicate.isTagged(Cause.squash(exit.cause), "WorkflowSkipped")) {
        const message = `${nameOf(id)} was skipped, because its open key was full. It has not run. To try again, use another idempotency key`
        return yield* new NoWorkflowResult({ id, state: "interrupted", isSkipped: true, message })
      }
      return yield* noResult(id, Cause.hasDies(exit.cause) ? "defect" : "interrupted")
    }),
    get: Effect.fnUntraced(function* (id) {
      const found = (yield* find(id, "get")) ? yield* WeftWorkflow.get(workflow, id) : Option.none()
      return Option.map(found, Struct.pick(["id", "state", "startedMillis", "waitsFor", "outcome", "endedMillis"]))
    }),
    interrupt: (id) =>
      Effect.andThen(
        existing(id, "interrupt"),
        withStoreErrors((workflow as Workflow.Workflow<any, any, any, any>).interrupt(id))
      )
  }
}

/**
 * Creates the member of a server's API for a workflow. Pass the workflow that `WeftWorkflow.withScheduling` has
 * returned, if you use that. The server computes the id and the scheduling of each execution.
 *
 * Each operation needs its own name among the `functions` of a user's permissions. For the workflow `Order`, these are
 * `Order.start`, `Order.awaitResult`, `Order.get`, `Order.interrupt`, and one such as `Order.signal.decided` for each
 * signal. Anyone can compute an id, so a permission covers all executions, except those that `allows` refuses. A server
 * with a `login` therefore needs `allows`.
 */
export const make = <W extends Workflow.Any, const S extends Signals = {}, R = never>(
  workflow: W,
  options: {
    /** The `DurableDeferred`s that clients may complete, by the names that they use for them. Default: none. */
    readonly signals?: S | undefined
    /**
     * Decides by the stored payload whether the caller may use an execution. Otherwise the call fails with `Denied`. It
     * runs in the transaction of each call, and may read your data, `login.identity` and `Permissions.User`.
     */
    readonly allows?:
      | Allows<
          W["payloadSchema"]["Type"],
          "start" | "awaitResult" | "get" | "interrupt" | `signal.${keyof NoInfer<S> & string}`,
          R
        >
      | undefined
  } = {}
): ServerWorkflowOf<W, Types.NoInfer<S>, Store | WorkflowEngine | Tx.Needs<Types.NoInfer<R>, Store>> => {
  checkOptions("ServerWorkflow.make", options, { signals: true, allows: true })
  const { allows, signals = {} } = options
  if (allows !== undefined && typeof allows !== "function")
    throw new RangeError("ServerWorkflow.make expects `allows` to be a function")
  // The cast is right, because each workflow has these methods.
  const local = localOf(workflow as Workflow.Any as Workflow.AnyWithProps, signals, allows)
  return { "~serverWorkflow": workflowMember(workflow, signals, Store, local) }
}
