/**
 * A transaction that clients call by name, and that runs on the server. So several steps cost one round trip, and a
 * user can have permission to call the function without any permission on the collections that it uses.
 *
 * ```ts
 * export const withdraw = ServerFunction.make("withdraw", {
 *   payload: { account: Schema.String, amount: Schema.Int },
 *   success: Schema.Int,
 *   error: Overdrawn,
 *   run: ({ account, amount }) => Effect.gen(function* () { ... })
 * })
 * // client: Collections.remote({ withdraw }).withdraw({ account: "ada", amount: 5 })
 * ```
 */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { identity } from "effect/Function"
import type * as Schema from "effect/Schema"
import type { DJobs, JobLost, Run } from "@weft/domain/DJobs"
import { checkFeatures, ClientSessions, Description, millisOption } from "@weft/domain/internal"
import type { StoreKey } from "@weft/domain/unstable"
import type { Policy } from "@weft/domain/RetryPolicy"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { callSite, Definition } from "@weft/domain/internal/client"
import { onlyOnOwnStore } from "./auth/ownStore.ts"
import { visibleCaller } from "./auth/visibleCaller.ts"
import { completeRun, type JobLease, jobLost, type LocalJobs } from "./collections/jobs.ts"
import { functionOptionNames } from "./collections/optionNames.ts"
import type { Needs, Options, ServerFunction } from "./collections/serverFunction.ts"
import { hasNoSession } from "./protocol/calls/sessionHeaders.ts"
import { asFunction } from "./serve/errors/advice.ts"
import { bodyLimit } from "./serve/limits/bodyLimit.ts"
import { sessionId } from "./serve/locks/sessionHandlers.ts"
import { inPartition } from "./serve/partitions/partitionOf.ts"
import { type PayloadInput, type PayloadOption, type PayloadType, schemasOf } from "./protocol/calls/payloads.ts"
import { withPayload } from "./serve/calls/withPayload.ts"

export { JobLease } from "./collections/jobs.ts"
export type { CallOptions, Options, ServerFunction } from "./collections/serverFunction.ts"

/** The errors that the options `retry` and `timeout` add. The type of an option that is left out is `unknown`. */
type BoundErrors<Retry, Timeout> =
  | (Retry extends {} ? Tx.RetriesExhausted : never)
  | (Timeout extends {} ? Tx.TransactionTimeout : never)

/**
 * Creates a server function. Users need `name` among the `functions` of their permissions. In a process that has the
 * store, you can call the result directly, also within a transaction.
 *
 * `run` commits once for each call, even if the client retries the call at another server. If `run` waits with
 * `Tx.retry`, give the function a `timeout` that is shorter than the client's. If the client's timeout expires first,
 * the caller gets `CommitUnknown`. A caller that passed an `idempotencyKey` can then safely call again.
 *
 * All of `run` is one transaction. So it can't take a lock, use another store, or wait for a job or a workflow that it
 * has started. Let the client take the lock or wait for the job, or call the function from an RPC of your own.
 *
 * - Errors: a call fails with the declared `error`, or with `StoreError` as a transaction does. `Denied` without
 *   permission. If `run` has a defect, or its result does not match `success`, the client's call dies with
 *   `ServerDefect`. `RetriesExhausted` with `retry`, and `TransactionTimeout` with `timeout`. Without `timeout`,
 *   `LimitExceeded` if one run of the body takes 20 seconds (`maxBodyMillis`). In that case, nothing was written.
 * - Conflicts: writers of what `run` reads. Then it runs again on the server.
 * - Cost: 1 round trip for a client, and the transaction on the server.
 */
export const make = <
  const F extends PayloadOption = Schema.Void,
  S extends Schema.Constraint = Schema.Void,
  ES extends Schema.Constraint = Schema.Never,
  R = never,
  Id = Store,
  Retry = unknown,
  const Timeout = unknown,
  Set = never,
  Provided = never
>(
  name: string,
  declared: Options<F, S, ES, R, Id, BoundErrors<Retry, Timeout>, Set, Provided> & {
    /** What to do after a conflict, as for `Tx.transactWith`. Adds the error `RetriesExhausted`. */
    readonly retry?: (Retry & Policy) | undefined
    /**
     * Timeout for all attempts and waits on the server. Adds the error `TransactionTimeout`. Without it, each run of
     * the body may take 20 seconds, and waits for data have no limit.
     */
    readonly timeout?: (Timeout & Duration.Input) | undefined
    /** How long the server remembers the `idempotencyKey` of a call, and its outcome. Default: a day. */
    readonly rememberKeysFor?: Duration.Input | undefined
  }
): ServerFunction<
  PayloadInput<F>,
  S["Type"],
  ES["Type"] | BoundErrors<Retry, Timeout>,
  Needs<R, Id, Set, Provided>
> => {
  checkFeatures("ServerFunction.make", declared, functionOptionNames)
  const { error, partition, payload, rememberKeysFor = "1 day", retry, run, store: given, success, timeout } = declared
  const schemas = schemasOf(name, { payload, success })
  const definition = Definition.ofFunction(name, callSite())
  const store: StoreKey<any> = given ?? Store
  const keyMillis = millisOption("rememberKeysFor", rememberKeysFor)
  const options: Tx.Options = {
    label: name,
    store,
    ...(retry !== undefined && { retry }),
    ...(timeout !== undefined && { timeout: millisOption(`The timeout of function ${JSON.stringify(name)}`, timeout) })
  }
  const limited = timeout === undefined ? bodyLimit(name, store) : identity
  const call = (input: PayloadType<F>): Effect.Effect<S["Type"], any, any> =>
    definition.around(Tx.transactWith(limited(asFunction(() => run(input))), options))
  return Object.assign(withPayload(name, schemas.payload, inPartition(name, { partition, store: given }, call)), {
    "~serverFunction": { name, store, ...schemas, error, keyMillis, partition }
  })
}

/**
 * Completes a job whose handler runs in the calling client, as `Run.complete` does. The handler sends its `run.lease`.
 * Call this in the function that stores what the job has done. Then both take effect, or neither does, and nothing is
 * stored twice.
 *
 * - Errors: `JobLost` if the job no longer belongs to that run.
 * - Conflicts: as `Run.complete`.
 * - Cost: as `Run.complete`, and the reads that find the run.
 */
export const completeJob = <A, B, R>(
  jobs: DJobs<A, B, R>,
  lease: typeof JobLease.Type,
  ...[result]: unknown extends B ? [] : [result: B]
): Effect.Effect<void, JobLost | StoreError, R> => withRun(jobs, lease, (run) => completeRun(run, result))

/**
 * Calls `step` with the `Run` of a job whose handler runs in the calling client. The handler sends its `run.lease`. So
 * a function can save a checkpoint, or check the run, in the transaction that stores the work.
 *
 * - Errors: `JobLost` if the job no longer belongs to that run.
 * - Conflicts: as the methods of `Run`.
 * - Cost: that of `step`, and the reads that find the run.
 */
export const withRun = <A, B, R, C, X>(
  jobs: DJobs<A, B, R, unknown, C>,
  { id, job, session }: typeof JobLease.Type,
  step: (run: Run<B, R, C>) => Effect.Effect<X, JobLost | StoreError, NoInfer<R>>
): Effect.Effect<X, JobLost | StoreError, R> =>
  Effect.flatMap(Effect.andThen(onlyOnOwnStore("The job of a client"), visibleCaller), ({ user }) =>
    // The cast is right, because `DJobs.make` has made this handle.
    (jobs as unknown as LocalJobs<A, B>).forClients.use(id, step).pipe(
      Effect.provideContext(ClientSessions.contextOf(Description.of(jobs)!.base.store, sessionId(user, session))),
      Effect.catchIf(hasNoSession, () => Effect.succeedNone),
      Effect.flatMap((done) => Effect.fromOption(done, () => jobLost(jobs.name, job)))
    )
  )
