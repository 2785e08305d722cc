/** Lets programs do what `weft workflow` does. `WeftWorkflow.ts` exports these functions. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type * as Workflow from "effect/workflow/Workflow"
import { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import { sharedByCopies } from "../../backend/copies.ts"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type * as DJobs from "../jobs/DJobs.ts"
import { Store } from "../../stm/store/Store.ts"
import * as inspect from "./inspect.ts"
import type { Shared } from "./run/RunState.ts"
import { jsonCodec } from "./stored/outcomes.ts"

/** The store and the collections of each engine that `WeftWorkflow.layer` has made. */
export const engines: WeakMap<object, Shared> = sharedByCopies("workflowEngines", () => new WeakMap())

/** Uses a workflow of the caller's engine, on the store of that engine. */
const withWorkflow = <A>(
  workflow: Workflow.Any,
  use: (found: inspect.Found) => Effect.Effect<A, StoreError, Store>
): Effect.Effect<A, StoreError, WorkflowEngine> =>
  WorkflowEngine.use((engine) => {
    const shared = engines.get(engine)
    return shared === undefined
      ? invalidInput("This WorkflowEngine is not Weft's. Provide WeftWorkflow.layer()")
      : Effect.provideService(use(inspect.of(shared.executions, workflow._tag)), Store, shared.store)
  })

/** An execution in a `list`. Times are milliseconds since 1970. */
export interface Execution<Payload> {
  readonly id: string
  readonly state: inspect.State
  /** `None` if this code's Schema can't read it, or if the execution is being removed. */
  readonly payload: Option.Option<Payload>
  readonly startedMillis: number | undefined
  /** Why a stalled or failed execution has stopped. */
  readonly failure?: string | undefined
  /** The first 16 things that a suspended execution waits for. */
  readonly waitsFor?: ReadonlyArray<{ readonly kind: string; readonly name: string }>
  /** How an execution has ended. A `failure` is an error of the workflow's Schema. */
  readonly outcome?: "success" | "failure" | "defect" | "interrupted"
  readonly endedMillis?: number
}

const limit = 100

type Row = Omit<Execution<unknown>, "payload"> & { readonly payload: unknown }
type Place = { readonly after?: DJobs.Job<any>; readonly cursor?: string }
type Page = readonly [ReadonlyArray<Row>, Option.Option<Place>]

const pageOf = (
  found: inspect.Found,
  state: inspect.State,
  { after, cursor }: Place
): Effect.Effect<Page, StoreError, Store> =>
  state === "ended"
    ? Effect.map(inspect.ended(found, { cursor, limit }), ({ next, rows }) => [
        rows,
        next === undefined ? Option.none() : Option.some({ cursor: next })
      ])
    : Effect.map(inspect.unended(found, state, { after, limit }), ({ last, rows }) => [
        rows,
        last === undefined ? Option.none() : Option.some({ after: last })
      ])

/**
 * Returns the executions of a workflow in one state: `ready`, `running`, `suspended`, `stalled`, `failed` or `ended`.
 * Of those that have ended, the latest comes first. The stream is no snapshot, so an execution whose state changes
 * meanwhile may be missing, or come twice.
 *
 * - Errors: `StoreError`.
 * - Cost: a few reads for each 100 executions.
 */
export const list = <W extends Workflow.Any>(
  workflow: W,
  options: { readonly state: inspect.State }
): Stream.Stream<
  Execution<W["payloadSchema"]["Type"]>,
  StoreError,
  WorkflowEngine | W["payloadSchema"]["DecodingServices"]
> =>
  Stream.paginate<Place, Row, StoreError, WorkflowEngine>({}, (place) =>
    withWorkflow(workflow, (found) => pageOf(found, options.state, place))
  ).pipe(
    Stream.mapEffect((row) =>
      Effect.map(Effect.option(jsonCodec(workflow.payloadSchema).decode(row.payload)), (payload) => ({
        ...row,
        payload
      }))
    )
  )

/**
 * Lets an execution run again, as `weft workflow resume` does. With `steps`, a failed execution repeats these failed
 * steps, and no others. With an empty list it repeats none, so that mended code goes on. Returns `false` if the execution
 * has succeeded, or if no execution has this id. Joins your transaction.
 *
 * - Errors: `InvalidInput` if the resume would do nothing. The execution then needs `steps`, can't repeat one of them, or
 *   has ended without success. The message lists the steps.
 * - Cost: one commit.
 */
export const resume = (
  workflow: Workflow.Any,
  executionId: string,
  options?: { readonly steps?: ReadonlyArray<string> | undefined }
): Effect.Effect<boolean, StoreError, WorkflowEngine> =>
  withWorkflow(workflow, (found) => inspect.resume(found, executionId, options?.steps))

/**
 * Deletes an execution that has ended, so that its idempotency key starts a new one. Returns `false` if no execution has
 * this id. Joins your transaction.
 *
 * The new execution has the same id, and so its steps have the same `Activity.idempotencyKey`. Another system may answer
 * such a step with its old result. A signal that is sent after the removal goes to the new execution. A caller of
 * `execute` that has not read the result yet dies, or gets the result of the new execution.
 *
 * Its children keep their keys, and the new execution takes them over. A child that has succeeded stays done, unless
 * its compensation has run. Any other child goes on as after a resume of its parent.
 *
 * - Errors: `InvalidInput` if the execution has not ended, or if it is a child and one of its ancestors has not.
 * - Cost: one commit for each 500 entries of its journal, and for each 200 children. If it is interrupted between two, call it again.
 */
export const remove = (
  workflow: Workflow.Any,
  executionId: string
): Effect.Effect<boolean, StoreError, WorkflowEngine> =>
  withWorkflow(workflow, (found) => inspect.remove(found, executionId))
