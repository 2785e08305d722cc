/** Lets applications do what `weft workflow` does. `WeftWorkflow.ts` exports these functions. */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type * as Workflow from "effect/workflow/Workflow"
import { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import { sharedByCopies } from "../../backend/copies.ts"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { checkOptions, requireKnownOptions } from "../../backend/input/knownOptions.ts"
import * as Secrets from "../../core/values/Secrets.ts"
import { tracked } from "../../data/leases/LocalWork.ts"
import { retryEachTransaction } from "../../stm/context/outageRetries.ts"
import { Store } from "../../stm/store/Store.ts"
import * as inspect from "./inspect.ts"
import type { Found, State } from "./inspect.ts"
import { resumeOnce } from "./operations/commands.ts"
import { awaitExit } from "./results.ts"
import type { Shared } from "./run/RunState.ts"
import { CurrentRun, CurrentStep } from "./run/WorkflowRun.ts"
import type { Backoff } from "./stored/backoffs.ts"
import { jsonCodec } from "./stored/outcomes.ts"
import { ifOwnEngine } from "./tenantGuard.ts"

/** The store and the collections of each engine that `WeftWorkflow.layer` has made. */
export const engines: WeakMap<object, Shared> = sharedByCopies("workflowEngines", () => new WeakMap())

/** Uses a workflow of the caller's engine, on the store of that engine. */
const withWorkflow = <A>(
  workflow: Workflow.Any,
  use: (found: Found, shared: Shared) => Effect.Effect<A, StoreError, Store>
): Effect.Effect<A, StoreError, WorkflowEngine> =>
  WorkflowEngine.use((engine) => {
    const shared = engines.get(engine)
    if (shared === undefined) return invalidInput("This WorkflowEngine is not Weft's. Provide WeftWorkflow.layer()")
    const used = use(inspect.of(shared.executions, workflow._tag), shared)
    return ifOwnEngine(shared, Effect.provideService(used, Store, shared.store))
  })

/** An execution, as `list` and `get` return it. Times are milliseconds since 1970. */
export interface Execution<Payload> {
  /** The id that the workflow's `executionId` returns, not the idempotency key. */
  readonly id: string
  /** `ready`, `running`, `suspended`, `stalled`, `failed` or `ended`. */
  readonly state: State
  /** `None` if this code's Schema can't read it, or if the execution is being removed. */
  readonly payload: Option.Option<Payload>
  /** When the execution started, in milliseconds since 1970. */
  readonly startedMillis: number | undefined
  /** The key of its `open` limit, if `withScheduling` has given it one. */
  readonly key?: string
  /** Why a stalled or failed execution has stopped. */
  readonly failure?: string | undefined
  /**
   * The first 16 things that the execution waits for, if it is suspended or sleeps in its worker. A step that
   * must finish before an interrupt, a failure or the end of a race can take effect comes first, with the kind `step`.
   * If its `open` key is full, this has only that key, with the kind `key`.
   */
  readonly waitsFor?: ReadonlyArray<{ readonly kind: string; readonly name: string }>
  /** The first 1,000 backoffs of `Activity.retry` that the execution waits for. Missing if there are none. */
  readonly backoffs?: ReadonlyArray<Backoff>
  /** How an execution has ended. A `failure` is an error of the workflow's Schema. */
  readonly outcome?: "success" | "failure" | "defect" | "interrupted"
  /** When the execution ended, in milliseconds since 1970. */
  readonly endedMillis?: number
}

const limit = 100

type Row = Omit<Execution<unknown>, "payload"> & { readonly payload: unknown; readonly waitsForKey?: boolean }

type Page = Effect.Effect<{ readonly rows: ReadonlyArray<Row>; readonly next: string | undefined }, StoreError, Store>

const pagedRows = (
  workflow: Workflow.Any,
  read: (found: Found, page: { cursor: string | undefined; limit: number }) => Page
): Stream.Stream<Row, StoreError, WorkflowEngine> =>
  Stream.paginate<string | undefined, Row, StoreError, WorkflowEngine>(undefined, (cursor) =>
    Effect.map(
      withWorkflow(workflow, (found) => read(found, { cursor, limit })),
      ({ next, rows }) => [rows, Option.fromUndefinedOr(next)]
    )
  )

const unendedRows = (
  workflow: Workflow.Any,
  state: Exclude<State, "ended">
): Stream.Stream<Row, StoreError, WorkflowEngine> => {
  const rowsOf = (ids: ReadonlyArray<string>) =>
    withWorkflow(workflow, (found) => Effect.forEach(ids, (id) => inspect.rowOf(found, id), { concurrency: limit }))
  return Stream.fromEffect(withWorkflow(workflow, (found) => inspect.failureIds(found, state))).pipe(
    Stream.flatMap((ids) => Stream.fromIterable(Arr.chunksOf(ids.keys(), limit))),
    Stream.flatMap((ids) => Stream.fromIterableEffect(rowsOf(ids))),
    Stream.filter((row): row is NonNullable<typeof row> => row?.state === state)
  )
}

/** The Schema of a step's error is not known here, so its `Redacted` fields would be plain values. */
const withoutSecrets = ({ error, ...backoff }: Backoff): Backoff => ({
  ...backoff,
  error: error && Secrets.unlabelled(Secrets.hideLabelled(error))
})

const withPayload = (workflow: Workflow.Any, { waitsForKey, ...row }: Row) =>
  Effect.map(Effect.option(jsonCodec(workflow.payloadSchema).decode(row.payload)), (payload) => ({
    ...row,
    ...(waitsForKey && { waitsFor: [{ kind: "key", name: row.key! }] }),
    ...(row.backoffs && { backoffs: row.backoffs.map(withoutSecrets) }),
    payload
  }))

/**
 * Returns the executions of a workflow in one state: `ready`, `running`, `suspended`, `stalled`, `failed` or `ended`.
 * Of those that have ended, the latest comes first.
 *
 * With `key`, returns only those with this `open` key. Without a `state`, these are all that have not ended, in the
 * order of their starts.
 *
 * The stream ends, and contains each execution at most once, whatever you do with them. It omits any that enters the
 * state after its first element. It is not a snapshot, so an execution whose state changes meanwhile may be missing.
 *
 * - Errors: `InvalidInput` if the `WorkflowEngine` is not Weft's. An unreadable payload is `None`, not an error.
 * - Cost: a few round trips for each 100 executions. Except for `ended`, it reads and keeps the ids of all executions
 *   in the state before it returns the first. With `key`, it reads the open executions of that key instead, but for
 *   `ended`, it reads those of all keys.
 */
export const list = <W extends Workflow.Any>(
  workflow: W,
  options:
    | { readonly state: State; readonly key?: string | undefined }
    | { readonly state?: undefined; readonly key: string }
): Stream.Stream<
  Execution<W["payloadSchema"]["Type"]>,
  StoreError,
  WorkflowEngine | W["payloadSchema"]["DecodingServices"]
> => {
  checkOptions("WeftWorkflow.list", options, { state: true, key: true })
  const { key, state } = options
  const rows =
    state === "ended"
      ? pagedRows(workflow, inspect.ended)
      : key === undefined && state !== undefined
        ? unendedRows(workflow, state)
        : pagedRows(workflow, (found, page) => inspect.ofKey(found, key!, page))
  return rows.pipe(
    Stream.filter((row) => row.key === (key ?? row.key) && row.state === (state ?? row.state)),
    Stream.mapEffect((row) => withPayload(workflow, row))
  )
}

/**
 * Interrupts all executions with this `open` key that have not ended, and returns how many. Those that wait for the key
 * end immediately, and the others run their compensations. Joins your transaction. In a workflow, call it in a step.
 *
 * - Errors: `InvalidInput` for an invalid key, or if the `WorkflowEngine` is not Weft's.
 * - Cost: one commit for each 100 executions, the newest first. It misses those that start after its first commit.
 */
export const interruptAll = (
  workflow: Workflow.Any,
  options: { readonly key: string }
): Effect.Effect<number, StoreError, WorkflowEngine> =>
  withWorkflow(workflow, (found) =>
    Effect.gen(function* () {
      yield* requireKnownOptions("WeftWorkflow.interruptAll", options, { key: true })
      return (yield* inspect.interruptKey(found, options.key)).length
    })
  )

/**
 * Returns the state and the payload of one execution, as `list` does. Returns `None` if no execution has this id, or if
 * it has expired. Joins your transaction.
 *
 * - Errors: `InvalidInput` if the `WorkflowEngine` is not Weft's. An unreadable payload is `None`, not an error.
 * - Cost: a few reads.
 */
export const get = <W extends Workflow.Any>(
  workflow: W,
  executionId: string
): Effect.Effect<
  Option.Option<Execution<W["payloadSchema"]["Type"]>>,
  StoreError,
  WorkflowEngine | W["payloadSchema"]["DecodingServices"]
> =>
  Effect.flatMap(
    withWorkflow(workflow, (found) => inspect.rowOf(found, executionId)),
    (row) => (row === undefined ? Effect.succeedNone : Effect.asSome(withPayload(workflow, row)))
  )

/**
 * Waits for the result of an execution, as `execute` does, but needs no payload, and starts nothing. It keeps waiting
 * through outages, and while the execution is stalled or failed. Joins your transaction. In a workflow, wait with
 * `execute`, which holds no worker.
 *
 * - Errors: those of the workflow. `InvalidInput` if no execution has this id, or if it has expired. `Undecodable` if
 *   this code's Schemas can't read the result. As with `execute`, a skip is the defect `WorkflowSkipped`.
 * - Cost: two reads, and one more at the end. Nothing polls.
 */
export const awaitResult = <W extends Workflow.Any>(
  workflow: W,
  executionId: string
): Effect.Effect<
  W["successSchema"]["Type"],
  W["errorSchema"]["Type"] | StoreError,
  WorkflowEngine | W["successSchema"]["DecodingServices"] | W["errorSchema"]["DecodingServices"]
> =>
  Effect.flatten(
    withWorkflow(workflow, ({ executions, tag }) =>
      retryEachTransaction(Store, tracked(Store, "awaiting", awaitExit(executions, workflow, [tag, executionId])))
    )
  )

/**
 * Lets a failed or stalled execution run again, as `weft workflow resume` does. With `steps`, a failed execution
 * repeats these failed steps, and no others. With an empty list it repeats none, so that fixed code continues. It never
 * repeats a failure that comes after the call. Joins your transaction. In a workflow, a replay gets the first response.
 *
 * A retry of one step restarts from its first attempt. A retry of several steps repeats only the failed part of its
 * last attempt. Parallel steps that have failed meanwhile are repeated, too, but failures that your code has caught are
 * kept. A sibling child that you have cancelled is a defect of the parent, and restarts only once the parent has failed
 * with that defect. To finish without that child, wrap its `execute` in `Effect.catchDefect`.
 *
 * If an execution has stalled at a patch after a resume, its error names what to pass in `steps`.
 *
 * If it has failed because a child ran with a different payload, `keepPayload: true` starts that child again with its
 * stored payload. That applies once, and only if the fields that differ are those that the error names. It also covers
 * up to 200 children of the same workflow that were refused with that one.
 *
 * If it is suspended, `skipBackoff: true` ends the `backoffs` that `get` shows, so that these steps use their next
 * attempts now. Other sleeps keep their end times, and so do the backoffs of its children. An execution that backs off
 * inside a step for up to an hour is running, and not suspended.
 *
 * Returns `false` if there is nothing to repeat: the execution is ready, running or suspended, has succeeded, or does
 * not exist. A suspended one is replayed once, but its sleeps keep their end times.
 *
 * - Errors: `InvalidInput` if the execution needs `steps`, can't repeat one of them, or has ended without success. The
 *   message lists the steps.
 * - Cost: one read and one commit.
 */
export const resume = (
  workflow: Workflow.Any,
  executionId: string,
  options?: {
    readonly steps?: ReadonlyArray<string> | undefined
    readonly keepPayload?: boolean | undefined
    readonly skipBackoff?: boolean | undefined
  }
): Effect.Effect<boolean, StoreError, WorkflowEngine> =>
  withWorkflow(workflow, (found, shared) =>
    Effect.gen(function* () {
      yield* requireKnownOptions("WeftWorkflow.resume", options, { steps: true, keepPayload: true, skipBackoff: true })
      const run = yield* CurrentRun
      if (run?.shared !== shared || (yield* CurrentStep) !== undefined)
        return (yield* inspect.resume(found, executionId, options)).isResumed
      const { isResumed, refusal } = yield* run.guard(resumeOnce(run, [found.tag, executionId], options))
      return refusal === undefined ? isResumed : yield* invalidInput(refusal)
    })
  )

/**
 * Lets executions continue that have stalled because their code has passed over earlier work, as `weft workflow release`
 * does. Pass the id of one, or `{ all: true }` for all that have passed over the first work that you name. Returns how many it has released.
 *
 * - `gone`: the new work need not wait for this work. If the code still has some of it, that keeps its result.
 * - `renamed`: the new work `to` is the old work `from`, and gets its result. If the old step has not finished, it runs
 *   again. A sleep keeps its end, and a signal that has not arrived is awaited under its new name.
 *
 * The names are those that `removed` takes. If the code has further changes, an execution may stall again.
 *
 * - Errors: `InvalidInput` if the one execution has not stalled at that work. Nothing is changed then.
 * - Cost: one commit for each execution. With `all`, it reads each stalled one.
 */
export const release = (
  workflow: Workflow.Any,
  executions: string | { readonly all: true },
  options:
    | { readonly gone: ReadonlyArray<string>; readonly renamed?: undefined }
    | { readonly renamed: { readonly from: string; readonly to: string }; readonly gone?: undefined }
): Effect.Effect<number, StoreError, WorkflowEngine> =>
  withWorkflow(workflow, (found) =>
    Effect.gen(function* () {
      yield* requireKnownOptions("WeftWorkflow.release", options, { gone: true, renamed: true })
      if (typeof executions === "string") return yield* Effect.as(inspect.release(found, executions, options), 1)
      if (executions?.all === true) return yield* inspect.releaseAll(found, options)
      return yield* invalidInput(
        "WeftWorkflow.release needs the id of an execution, or { all: true }. Nothing was released"
      )
    })
  )

/**
 * Deletes an execution that has ended, so that its idempotency key starts a new one. Returns `false` if no execution
 * has this id. Joins your transaction.
 *
 * The new execution has the same id. If it has another payload, and starts within three days of the old one's end, its
 * steps get a new `Activity.idempotencyKey`. Otherwise they repeat the old keys, and another system may respond with
 * its old results. A signal that is sent after the removal goes to the new execution. A caller of `execute` that has
 * not read the result yet dies, or gets the result of the new execution.
 *
 * Its children keep their keys, and the new execution takes them over. A child that has succeeded stays done, unless
 * its compensation has run. Any other child continues as after a resume of its parent, and repeats only the steps that
 * failed or were undone. If such a child has work that belongs to another payload, the new execution stops as failed,
 * and its error says what to do. A child that you have also removed starts from scratch, so remove one that you have
 * undone by hand.
 *
 * - Errors: `InvalidInput` if the execution has not ended, or if it is a child and one of its ancestors has not. A
 *   child can be removed, though, while its parent is failed and has no outcome of it.
 * - Cost: one commit for each 500 entries of its journal, and for each 200 children. If it is interrupted between two
 *   commits, call it again.
 */
export const remove = (
  workflow: Workflow.Any,
  executionId: string
): Effect.Effect<boolean, StoreError, WorkflowEngine> =>
  withWorkflow(workflow, (found) => inspect.remove(found, executionId, workflow.payloadSchema))
