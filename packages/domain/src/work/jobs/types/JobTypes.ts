/**
 * The public types of `DJobs`, a job queue in a store. They have their own file so that the implementation can import
 * them.
 */
import type * as Cron from "effect/Cron"
import type * as Duration from "effect/Duration"
import type * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import type * as Stream from "effect/Stream"
import type * as Types from "effect/Types"
import type { NoPromise } from "../../../backend/input/promises.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { LeaseLost } from "../../../data/leases/LeaseLost.ts"
import type { WorkerPolicy } from "../../../data/leases/WorkerPolicy.ts"
import type { Transaction } from "../../../stm/kernel/Transaction.ts"
import type { WorkerOptions } from "../../../data/leases/workerLifecycle.ts"
import type { Gap, Options as ChangesOptions } from "../../../data/collections/base/Changes.ts"
import type { Store } from "../../../stm/store/Store.ts"
import type { Added, AddOptions, JobChange, NewJob, SqlCall } from "./AddTypes.ts"
import type { BatchHandler, BatchOptions } from "./BatchTypes.ts"
import type { BulkActions, Filter, ListFilter } from "./BulkTypes.ts"
import type { JobGroup, QueueControls } from "./ControlTypes.ts"
import type {
  ChildState as ChildStateSchema,
  FinishedState as FinishedStateSchema,
  Group as GroupSchema,
  JobEvent as JobEventSchema,
  JobRef as JobRefSchema,
  State as StateSchema
} from "./JobSchemas.ts"
import type { NoJobResult } from "./NoJobResult.ts"
import type { DeclaredSchedule, JobSchedule, RepeatOptions } from "./ScheduleTypes.ts"

/**
 * The state of a job.
 *
 * - `waiting`: it can start now.
 * - `delayed`: it starts later.
 * - `blocked`: it waits for its children, for other jobs of its group, or for an older job with its id.
 * - `active`: a handler is running.
 * - `completed`: its handler succeeded.
 * - `dead`: it failed too many times.
 * - `cancelled`: `cancel` ended it.
 */
export type State = typeof StateSchema.Type

/** The state of a job that is done. */
export type FinishedState = typeof FinishedStateSchema.Type

/**
 * Identifies a job among all queues of a store. `DJobs.ref` creates a `JobRef`, and a `Run` can be passed as a
 * `JobRef`, too.
 */
export type JobRef = typeof JobRefSchema.Type

/** A child as its parent sees it. The parent keeps this, even if the child is gone. */
export interface Child<out B = unknown> {
  /** The child's id in its own queue. */
  readonly id: string
  /** Its position in the `children` of its parent, from 0. */
  readonly index: number
  /** `pending`: the parent still waits for it. */
  readonly state: typeof ChildStateSchema.Type
  /** The result of a completed child, if its queue has a Schema for results. */
  readonly result: Option.Option<B>
  /** The last error of a dead child. */
  readonly failure: string | undefined
}

/** A job as `get` and `list` return it. Times are in milliseconds since 1970. */
export interface Job<out A, out B = unknown> {
  /** The `id` that the job was added with, or a generated one. */
  readonly id: string
  /** The `name` that the job was added with, or else the `_tag` of its value. */
  readonly name?: string
  readonly state: State
  /** What the handler gets. `None` only together with `unreadable`. */
  readonly value: Option.Option<A>
  /** Present if this process cannot read the value. It says why, and what to do. */
  readonly unreadable?: string | undefined
  /** The result of a completed job, if the queue keeps results. */
  readonly result: Option.Option<B>
  /** Jobs with a lower number start first. */
  readonly priority: number
  /** How many times a handler has started, including the current run. Interrupted runs don't count. */
  readonly attempts: number
  /** The last error and its causes, truncated to 500 characters. `DJobs.failures` has more. */
  readonly failure: string | undefined
  /** What the handler last reported. It is cleared if that attempt fails or its worker dies. */
  readonly progress: Schema.Json | undefined
  /** The JSON of the last checkpoint, as it is stored. A completed job has none. */
  readonly checkpoint?: Schema.Json
  /** When the job was added, in milliseconds since 1970. */
  readonly addedMillis: number
  /** When the job became due, or will. The fraction keeps jobs of one millisecond in order. */
  readonly readyMillis: number
  /** When the run began. The fraction tells runs of one millisecond apart. */
  readonly startedMillis: number | undefined
  /** When the job became completed, dead or cancelled, in milliseconds since 1970. */
  readonly finishedMillis: number | undefined
  /** Whether this is a schedule (`repeat`). `readyMillis` is the time of its next job. */
  readonly repeats: boolean
  /** The job's own `maxAttempts`, if it was added with that option. */
  readonly maxAttempts: number | undefined
  /** Whether the job was cancelled or removed, and its handler has not ended yet. */
  readonly isCancelling: boolean
  /** The job's own `timeout`, if it was added with that option. */
  readonly timeoutMillis: number | undefined
  /** The session of the process that runs the job. */
  readonly session: string | undefined
  /** `position` orders the jobs that are blocked by their group. It is `undefined` for all others. */
  readonly group: (typeof GroupSchema.Type & { readonly position: number | undefined }) | undefined
  /** @internal */
  readonly isHeld?: boolean | undefined
  /** How many children it has. */
  readonly children: number
  /** The jobs that wait for this job. The list may still name a parent that was removed. */
  readonly parents: ReadonlyArray<JobRef>
}

/** An attempt that failed or crashed. Times are in milliseconds since 1970. */
export interface Failure<out F = unknown> {
  /** As `Run.attempts`. After `retry` it restarts at 1. */
  readonly attempt: number
  /**
   * Whether the process that ran the attempt has ended or lost its lease. `finishedMillis` is then when another process
   * noticed that.
   */
  readonly isCrash: boolean
  /** When the attempt started, in milliseconds since 1970. */
  readonly startedMillis: number
  /** When the attempt failed or its crash was noticed, in milliseconds since 1970. */
  readonly finishedMillis: number
  /** The session of the process that ran it. */
  readonly session: string
  /** The `Sessions.Owner` of that process, if it has one. */
  readonly worker: string | undefined
  /** The error and its causes, truncated to 500 characters. */
  readonly message: string
  /**
   * The `Cause` as text, with stacks and the fields of your own errors. A library's error has only its codes and its
   * status. Truncated to 8,000 characters.
   */
  readonly cause: string
  /** The error, if it matches the queue's `error` Schema, and its JSON has at most 8,000 characters. */
  readonly error: Option.Option<F>
  /** Present if there is a typed error, but this process cannot read it. `error` is then `None`, and this says why. */
  readonly unreadable?: string | undefined
}

/**
 * What happened to the job `id`. `atMillis` is the store's time. An event is also a position to resume from.
 *
 * - `Added`: it is new, and in this `state`.
 * - `Started`: a worker has taken it. If the worker stops, or gives back what it has prefetched, `Waiting` follows, and
 *   the handler may not have run.
 * - `Progress`: a run has reported.
 * - `Failed`: a run has failed or crashed. `Delayed`, `Waiting` or `Dead` follows.
 * - `Waiting`, `Delayed`, `Blocked`, `Completed`, `Dead`, `Cancelled`: it has entered this state.
 * - `Removed`: it was removed by a caller, or because its retention period ended. If the queue keeps no completed jobs,
 *   no `Removed` follows `Completed`.
 */
export type JobEvent = typeof JobEventSchema.Type

/** A handler ran longer than its `timeout`, and was interrupted. The attempt has failed. */
export class JobTimedOut extends Schema.TaggedError<JobTimedOut>()("JobTimedOut", {
  message: Schema.String,
  /** The id of the job. */
  id: Schema.String,
  /** The `timeout` that applied to this attempt. */
  timeoutMillis: Schema.Number
}) {}

/** The options `retry` and `onDead` of a worker of jobs. */
export type JobPolicy<A, E, R1, R2, R3> = WorkerPolicy<
  A,
  E,
  R1,
  R2,
  R3,
  { readonly id: string; readonly name: string | undefined },
  { readonly id: string; readonly name?: string; readonly attempts: number; readonly failure: string }
>

/** Keeps `jobs.process(other.add)` from compiling. The new job would take the ID of the run that is passed to it. */
type NoRun = { readonly attempts?: never }

/**
 * One run of a job, for its handler. It keeps the job's store, even where the handler provides another one. In a
 * transaction of another store, its operations die with `StoreMismatch`.
 *
 * - Errors: every operation fails with `LeaseLost` if the job no longer belongs to this run, and does nothing then. It
 *   can also fail as those of `DJobs` do.
 */
export interface Run<in out B = unknown, out R = Store, out C = unknown> extends JobRef {
  /**
   * The key by which another system, such as a payment provider, can recognize a repeated call. It is the same in each
   * attempt. A new value under the same id gets a new key. For a plain `id`, that holds for three days after its last
   * job has gone, and the same value is a repetition. Unlike `id`, the key differs between queues, tenants and
   * partitions. It is ASCII, and contains the queue's name and the id.
   */
  readonly idempotencyKey: string
  /** As `Job.name`. */
  readonly name: string | undefined
  /** How many times a handler may have started, including this run. A crash also counts for a prefetched job. */
  readonly attempts: number
  /**
   * If a schedule added the job: its scheduled time, in milliseconds since 1970. It is the same in each
   * attempt.
   */
  readonly scheduledMillis: number | undefined
  /**
   * Completes the job. Call it in the transaction that stores what the job has done. Then both take effect, or neither
   * does, and nothing is stored twice. Without it, the job is completed after the handler has succeeded.
   *
   * - Errors: `LeaseLost` if the job no longer belongs to this run. `InvalidInput` or `LimitExceeded` if the result can't
   *   be stored.
   * - Conflicts: changes of this job, such as a cancel. For a job with a group or parents, also changes of those.
   * - Cost: 1 read, 1 write. Ids, groups, parents and jobs that are kept add more.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DCounter, DJobs, Store, Tx } from "@weft/domain"
   *
   * const payments = DJobs.make("payments", { value: Schema.Int })
   * const balance = DCounter.make("balance")
   *
   * // The job ends in the transaction that changes the balance, so no crash can book a payment twice.
   * const book = Tx.fn("book")(function* (cents: number, run: DJobs.Run) {
   *   yield* balance.add(cents)
   *   yield* run.complete()
   * })
   *
   * const program = Effect.gen(function* () {
   *   yield* payments.add(250)
   *   yield* payments.process(book)
   *   console.log(yield* balance.get) // => 250
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly complete: (...result: unknown extends B ? [] : [result: B]) => Effect.Effect<void, LeaseLost | StoreError, R>
  /**
   * Postpones the job, without using an attempt. The job runs again `delay` after this call. End the handler afterwards
   * in any way: its result or error is ignored.
   *
   * **While the handler runs**, the job stays active, and counts toward `maxActive` and for its group. `retry` lets it
   * start again as soon as the handler has ended. If you call `postpone` again, the last call wins.
   *
   * **When the handler has ended**, or its process has died, the job is delayed. If its time has passed already, it
   * is `waiting` immediately. It keeps its permit in its group. If it would miss its `startWithin`, it is dead.
   *
   * **If the job is cancelled or removed**, that wins. `postpone` fails with `LeaseLost` afterwards, and an earlier
   * `postpone` has no effect.
   *
   * **In a race with `complete`**, the first commit wins, and the other call fails with `LeaseLost`.
   *
   * - Errors: `LeaseLost` if the job no longer belongs to this run. `InvalidInput` for an invalid delay.
   * - Conflicts: changes of this job, such as a cancel.
   * - Cost: 1 read, 1 write.
   */
  readonly postpone: (delay: Duration.Input) => Effect.Effect<void, LeaseLost | StoreError, R>
  /**
   * Reports the handler's progress as `Job.progress`. Accepts any JSON value. In a transaction of Weft, it shows at the
   * commit. In a plain SQL transaction or in `Effect.tx`, it shows immediately, and stays after a rollback.
   *
   * - Errors: `LeaseLost` if the job no longer belongs to this run. `InvalidInput` if the value is not JSON.
   * - Conflicts: changes of this job, such as a cancel.
   * - Cost: 1 read, 1 write.
   */
  readonly progress: (progress: Schema.Json) => Effect.Effect<void, LeaseLost | StoreError, R>
  /**
   * Returns the checkpoint that this or an earlier run of the job has last saved. Read it in the transaction that saves
   * the next one.
   *
   * - Errors: `LeaseLost` if the job no longer belongs to this run.
   * - Conflicts: changes of this job, such as a cancel.
   * - Cost: 1 read.
   */
  readonly checkpoint: Effect.Effect<Option.Option<C>, LeaseLost | StoreError, R>
  /**
   * Saves a checkpoint of the handler's work. Call it in the transaction that stores that work. Then both take effect,
   * or neither does, and the next attempt continues from there. A checkpoint that differs from the last one resets the
   * crash count.
   *
   * - Errors: `LeaseLost`, as for `complete`. `InvalidInput` if the queue has no `checkpoint` Schema. `LimitExceeded`
   *   above 16,000 characters of JSON.
   * - Conflicts: changes of this job, such as a cancel.
   * - Cost: 1 read, 1 write.
   */
  saveCheckpoint(this: void, checkpoint: C): Effect.Effect<void, LeaseLost | StoreError, R>
  /**
   * Fails with `LeaseLost` if the job no longer belongs to this run. A transaction that contains it commits only while
   * the job does. It writes nothing, so many transactions of one handler can run concurrently.
   *
   * - Conflicts: changes of this job, such as a cancel or a checkpoint.
   * - Cost: 1 read.
   */
  readonly check: Effect.Effect<void, LeaseLost | StoreError, R>
}

/**
 * A job queue in a store. Each method is a transaction, or joins the one that it runs in. `worker` and `process` can't
 * run inside a transaction.
 *
 * - Errors: those of all collections. {@link Store} lists them, and explains conflicts and costs.
 */
export interface DJobs<in out A, in out B = unknown, out R = Store, out F = unknown, out C = unknown>
  extends QueueControls<R>, BulkActions<Filter<A>, R> {
  /** The name passed to `make`, which identifies the queue in its store. */
  readonly name: string
  /** Adds a job and returns its id. */
  readonly add: {
    /**
     * Adds a job and returns its id.
     *
     * - Errors: `InvalidInput` for an invalid value or option, a missing child, or the id of a schedule.
     *   `LimitExceeded` if the id, name or group key is too long, or there are too many children.
     * - Conflicts: none for a plain job. With an `id`, a group or children, other changes of these.
     * - Cost: 1 write (2 with an `id` or a delay), 1 addition, and the wake-up of one worker. It reads only an `id`, a
     *   group and children.
     *
     * @example
     * ```ts run
     * import { Effect, Schema } from "effect"
     * import { DJobs, DSet, Store, Tx } from "@weft/domain"
     *
     * const users = DSet.make("users", { value: Schema.String })
     * const mails = DJobs.make("mails", { value: Schema.String })
     *
     * // The user and the jobs are stored together, or none of them is.
     * const signUp = Tx.fn("signUp")(function* (name: string) {
     *   yield* users.add(name)
     *   yield* mails.add(`Welcome, ${name}`)
     *   yield* mails.add(`How is it going, ${name}?`, { delay: "7 days" })
     * })
     *
     * const program = Effect.gen(function* () {
     *   yield* signUp("Ada")
     *   const { delayed, waiting } = yield* mails.counts
     *   console.log({ waiting, delayed }) // => { waiting: 1, delayed: 1 }
     * })
     *
     * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
     * ```
     */
    (this: never, value: A, index: number & AddOptions): Effect.Effect<string, StoreError, R>
    (value: A, options?: AddOptions & NoRun): Effect.Effect<string, StoreError, R>
  }
  /**
   * Like `add`, but also reports what happened if a job with the id existed.
   *
   * - Errors: `InvalidInput` or `LimitExceeded`, as for `add`.
   * - Conflicts: as `add`.
   * - Cost: as `add`.
   */
  readonly submit: (value: A, options?: AddOptions & NoRun) => Effect.Effect<Added, StoreError, R>
  /**
   * Adds jobs in their order, all or none. Returns what `submit` would for each. It reads their ids, groups and
   * children in one round trip, and up to two more if such jobs wait or run.
   *
   * - Errors: `InvalidInput` as for `add`. `LimitExceeded` as for `add`, or if the jobs don't fit into one transaction.
   * - Conflicts: as `add`, for each job.
   * - Cost: as `add` for each job, in one commit.
   */
  readonly addMany: (jobs: Iterable<NewJob<A>>) => Effect.Effect<ReadonlyArray<Added>, StoreError, R>
  /**
   * Returns a SQL statement that adds a job, for a transaction of any PostgreSQL client in the store's database. The
   * job exists if, and only if, that transaction commits. From then on, the calls of this queue treat it like a job
   * from `add`. Each run of the statement adds a job. See docs/guide/sql.md.
   *
   * - Errors: `InvalidInput` for a bad value or option, for `children`, or unless the store uses
   *   `PostgresBackend`.
   * - Conflicts: none, even for the statement.
   * - Cost: no round trip, once the Schema is registered. The statement makes one insert, and notifies an idle worker.
   */
  readonly toSql: (
    value: A,
    options?: Omit<AddOptions, "children" | "onChildFailure">
  ) => Effect.Effect<SqlCall, StoreError, R>
  /**
   * Waits until the newest job with this id is done, and returns its result, or `undefined` if the queue has no Schema
   * for results. If a newer value replaces that job, the result is that of the newer one.
   *
   * A queue without `result` keeps no completed jobs by default, so add the job with `keepResult`. A job starts only
   * after its commit, so wait outside of the transaction that adds it.
   *
   * - Errors: `NoJobResult` if the job is dead, cancelled or gone, or was added from SQL and refused by the queue.
   *   `Undecodable` if this process can't read the result, or has a `result` Schema and the worker stored none.
   * - Conflicts: changes of the job.
   * - Cost: 1 read at each change of the job. While the queue has active jobs, the process watches for dead workers.
   */
  readonly awaitResult: (id: string) => Effect.Effect<B, NoJobResult | StoreError, R>
  /**
   * Sets a *schedule*, which adds a job at each time of a `Cron` or an interval. Each time gives one job, however many
   * workers there are. By default a time is skipped while the previous job is not done. Times that were missed because
   * no worker ran become one job. Each time without a job is logged, and counted in `skipped`.
   *
   * This replaces an earlier schedule with this id. `remove` ends the schedule. A `Cron` without a time zone keeps that
   * of the process, or the server, that has first stored the schedule.
   *
   * - Errors: `InvalidInput` for an invalid value, interval or option, or if the id belongs to a job that is not done.
   * - Conflicts: changes of the job or schedule with this id.
   * - Cost: 1 read, 2 or 3 writes, at most 2 additions.
   *
   * @example
   * ```ts run
   * import { Cron, Effect, Schema } from "effect"
   * import { DJobs, Store } from "@weft/domain"
   *
   * const reports = DJobs.make("reports", { value: Schema.String })
   * const everyNight = reports.repeat("nightly", Cron.parseUnsafe("0 3 * * *", "UTC"), "sales")
   *
   * const program = Effect.gen(function* () {
   *   // Each process may call it when it starts. The queue keeps one schedule for each id.
   *   yield* everyNight
   *   yield* everyNight
   *   console.log((yield* reports.schedules()).map(({ id }) => id)) // => [ 'nightly' ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly repeat: (
    id: string,
    times: Cron.Cron | Duration.Input,
    value: A,
    options?: RepeatOptions
  ) => Effect.Effect<void, StoreError, R>
  /**
   * Declares the whole *set* of schedules that your service has. It sets these schedules, and ends those that an
   * earlier version of your application has declared and this one has not. Call it in each process at startup,
   * and keep the scope open while it runs. Use the name of your service as `name`. Schedules of `repeat`, and sets with
   * another `name`, stay as they are.
   *
   * A set that was never declared before takes effect immediately. So does the set of an earlier version, unless a
   * deploy was in progress within the last ten minutes. In that case the earlier set waits until no process has
   * declared the current set for five minutes. So an old process that restarts during a deploy changes nothing, and a
   * rollback still works.
   *
   * - Errors: those of `repeat`. `InvalidInput` without a `name`, and in a tenant of a directory unless the list is
   *   empty. It can't run inside a transaction.
   * - Conflicts: other processes that declare this set, and changes of its schedules.
   * - Cost: one commit with all schedules. Then nothing while the processes agree, and otherwise 2 reads and 1 write
   *   every 15 seconds.
   */
  readonly declareSchedules: (
    schedules: Iterable<DeclaredSchedule<A>>,
    options: { readonly name: string }
  ) => Effect.Effect<void, StoreError, R | Scope.Scope>
  /**
   * Returns up to `limit` (100) schedules, in the order of their ids. For the next page, pass the last id as `after`.
   *
   * - Errors: `InvalidInput` for an invalid `limit`.
   * - Conflicts: changes of the schedules, up to the last one returned.
   * - Cost: 1 range, 1 read per schedule.
   */
  readonly schedules: (page?: {
    readonly after?: string | undefined
    readonly limit?: number | undefined
  }) => Effect.Effect<ReadonlyArray<JobSchedule<A>>, StoreError, R>
  /**
   * Runs jobs until you interrupt it. If a handler fails, its job is retried, and the worker continues. A handler may
   * run twice for one job, for example after its process has died. See `Run.complete` for exactly-once results. Each
   * call of `handler` has its own Scope, which closes before the outcome is stored.
   *
   * - Errors: `InvalidInput` for an invalid `concurrency` or `grace`.
   * - Conflicts: none with other workers, because the store decides each take. With `maxActive` or `rateLimit`, their
   *   takes conflict.
   * - Cost: one commit completes jobs and takes the next ones. Groups and parents add a round trip of reads.
   *   Unless jobs are frequent, the worker idles between them and makes no calls. A job then needs one more round trip.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DJobs, Store } from "@weft/domain"
   *
   * const thumbnails = DJobs.make("thumbnails", { value: Schema.String, result: Schema.String })
   * const shrink = (file: string) => Effect.succeed(`small-${file}`)
   *
   * const program = Effect.gen(function* () {
   *   // Start a worker in as many processes as you like. It runs until it is interrupted.
   *   yield* Effect.forkChild(thumbnails.worker(shrink, { concurrency: 10 }))
   *   const id = yield* thumbnails.add("cat.png", { keepResult: "1 minute" })
   *   console.log(yield* thumbnails.awaitResult(id)) // => small-cat.png
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly worker: <E, R2, B2 extends B = B, R3 = never, R4 = never, R5 = never>(
    handler: (value: A, run: Run<B, R, C>) => Effect.Effect<B2, E, R2> & NoPromise<B2>,
    options?: WorkerOptions & JobPolicy<A, E, R3, R4, R5>
  ) => Effect.Effect<
    never,
    StoreError,
    R | Exclude<R2, Scope.Scope> | Types.NoInfer<R3 | R4 | Exclude<R5, Transaction>>
  >
  /**
   * Like `worker`, but calls the handler with up to `size` jobs. The handler returns an `Exit` for each, in the same
   * order. If the call fails, or returns a different number of outcomes, each of its jobs has failed.
   *
   * Each job has its own `run`, attempts and backoff, and counts toward limits and its group. The shortest `timeout`
   * of its jobs limits a call. A cancel interrupts a call only if all its jobs are cancelled.
   *
   * - Errors: `InvalidInput` for a `size` that is not from 1 to 1,000, or an invalid `concurrency` or `grace`.
   * - Conflicts: as `worker`.
   * - Cost: as `worker`. One commit takes or completes up to 128 jobs, and each failure has a commit of its own.
   */
  readonly batchWorker: <E, R2, B2 extends B = B, E2 = unknown, R3 = never, R4 = never, R5 = never>(
    handler: BatchHandler<A, B2, Run<B, R, C>, E, R2, E2>,
    options: BatchOptions & JobPolicy<A, E | E2, R3, R4, R5>
  ) => Effect.Effect<
    never,
    StoreError,
    R | Exclude<R2, Scope.Scope> | Types.NoInfer<R3 | R4 | Exclude<R5, Transaction>>
  >
  /**
   * Waits for one job, and runs it. Returns the handler's result once the store has confirmed the end of the run.
   *
   * If the handler fails, this call fails, and the job is retried later. If a cancel interrupts the handler, the call
   * fails with `LeaseLost`. If this process loses its lease during the run, the call takes another job and runs that.
   *
   * - Errors: also those of the handler, `JobTimedOut` after the job's timeout, and `InvalidInput` or
   *   `LimitExceeded` if the result can't be stored. The attempt has then failed. After `CommitUnknown`, the job is
   *   either completed or runs again.
   * - Conflicts: other takes from this queue. The handler does not run again for a conflict.
   * - Cost: 2 transactions. The take has 2 ranges, 2 reads and 3 writes.
   *
   * @example
   * ```ts run
   * import { Console, Effect, Schema } from "effect"
   * import { DJobs, Store } from "@weft/domain"
   *
   * const mails = DJobs.make("mails", { value: Schema.String })
   *
   * const program = Effect.gen(function* () {
   *   yield* mails.add("Welcome")
   *   yield* mails.add("Your code is 1234", { priority: -1 })
   *   yield* mails.process((text) => Console.log(text)) // => Your code is 1234
   *   yield* mails.process((text) => Console.log(text)) // => Welcome
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly process: <B2 extends B, E, R2>(
    handler: (value: A, run: Run<B, R, C>) => Effect.Effect<B2, E, R2> & NoPromise<B2>
  ) => Effect.Effect<B2, E | LeaseLost | JobTimedOut | StoreError, R | Exclude<R2, Scope.Scope>>
  /**
   * Returns the newest job with an id, or `None` if there is none. `View.make(jobs.get(id))` follows it.
   *
   * - Errors: `Undecodable` if this process can't read its result, for example without a migration.
   * - Conflicts: changes of the job.
   * - Cost: 1 to 3 reads.
   *
   * @example
   * ```ts run
   * import { Effect, Option, Schema } from "effect"
   * import { DJobs, Store } from "@weft/domain"
   *
   * const mails = DJobs.make("mails", { value: Schema.String })
   *
   * const program = Effect.gen(function* () {
   *   const id = yield* mails.add("Reminder", { delay: "1 day" })
   *   const { attempts, state } = Option.getOrThrow(yield* mails.get(id))
   *   console.log(state, attempts) // => delayed 0
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly get: (id: string) => Effect.Effect<Option.Option<Job<A, B>>, StoreError, R>
  /**
   * Returns up to `limit` (100) jobs in a state, in the order in which they will start, or finished. Active jobs keep
   * the order in which they waited. For the next page, pass the last job as `after`. A page ends early when it has 4
   * MiB, so continue until a page is empty.
   *
   * With a `Filter`, it goes through the states until the page is full, in several transactions. So a job that changes
   * its state meanwhile may be missing, or appear twice. Inside `Tx.transact`, it sees one state. If this process
   * can't decode a job's value for `where`, the job is listed as `unreadable`.
   *
   * - Errors: `Undecodable` as for `get`. `InvalidInput` for a limit above 10,000.
   * - Conflicts: changes of the jobs in this state, up to the last one returned.
   * - Cost: 1 range in a few round trips, and 1 read for each value above 4 kB. A filter also reads the jobs that don't
   *   match, unless its condition is indexed.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DJobs, Store } from "@weft/domain"
   *
   * const mails = DJobs.make("mails", { value: Schema.String })
   *
   * const program = Effect.gen(function* () {
   *   yield* mails.add("Welcome", { id: "welcome ada" })
   *   yield* mails.add("Reminder", { id: "remind ada", delay: "1 day" })
   *   console.log((yield* mails.list("delayed", { limit: 20 })).map(({ id }) => id)) // => [ 'remind ada' ]
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly list: (
    filter: State | ListFilter<A>,
    page?: { readonly after?: Job<A, B> | undefined; readonly limit?: number | undefined }
  ) => Effect.Effect<ReadonlyArray<Job<A, B>>, StoreError, R>
  /**
   * Returns the attempts of a job that failed or crashed, in their order: the first one and the latest 49. They
   * stay as long as the job does, even after `retry`.
   *
   * - Errors: `InvalidInput` or `LimitExceeded` if the id is not a valid key.
   * - Conflicts: new failures of the job, and its removal.
   * - Cost: 1 range.
   */
  readonly failures: (id: string) => Effect.Effect<ReadonlyArray<Failure<F>>, StoreError, R>
  /**
   * Streams what happens to the jobs, in all processes and in commit order, from now on or after the event `from`.
   * Emits a `Gap` if the store has discarded some commits. Events are derived from the store's changes, so they need no
   * writes. They report the outcome of each transaction, not its steps.
   *
   * - Errors: `InvalidInput` for an invalid `from`.
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: follows the store's change feed.
   */
  readonly events: (options?: ChangesOptions) => Stream.Stream<JobEvent | Gap, StoreError, R>
  /**
   * Returns for how many milliseconds the oldest job that could start has been waiting, or 0 if there is none. Delayed
   * jobs that are due count, and so do jobs that wait for a group that is not paused. A `View` of it does not update.
   *
   * To stay cheap, it looks only at the first 16 priorities that have jobs. For groups, it reads up to 2,048 jobs whose
   * turn in their group has come, and looks at the 128 groups with the oldest of these.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: none.
   * - Cost: 1 round trip for the delayed jobs, 1 for each priority, and 1 for groups.
   */
  readonly oldestAgeMillis: Effect.Effect<number, StoreError, R>
  /** Returns the controls and the counts of one group, such as `jobs.group("ada").hold("1 minute")`. */
  readonly group: (key: string) => JobGroup<R>
  /** Identifies a job of this queue, so that another job can have it as a child. */
  readonly ref: (id: string) => JobRef
  /**
   * Returns the jobs of this queue that are children of `parent`, in the order in which they were given. In a handler,
   * pass its `run`.
   *
   * Without `page`, this returns all children. A page has
   * up to `limit` (100) children, and ends early when it has 4 MiB. Pass its last child as `after`, until a page is
   * empty.
   *
   * - Errors: `Undecodable` if a result was written under a Schema that `result` can't read. `LimitExceeded` without
   *   `page`, if the children exceed 64 MiB.
   * - Conflicts: children of `parent` that end.
   * - Cost: 2 ranges in a few round trips.
   */
  readonly childrenOf: (
    parent: JobRef,
    page?: { readonly after?: Pick<Child, "index"> | undefined; readonly limit?: number | undefined }
  ) => Effect.Effect<ReadonlyArray<Child<B>>, StoreError, R>
  /**
   * Returns how many jobs are in each state. A delayed job that is due counts as `waiting`, even if no worker runs. A
   * due schedule adds 1 to `waiting`, whatever its `overlap`, and stays `delayed`. A transaction that waits for a count
   * wakes when a job is due.
   *
   * Only the first 100 due jobs count so. Above that, `waiting` is a lower bound until a worker runs. Until then, `get`,
   * `list` and the bulk actions treat all due jobs as `delayed`. A worker may then find one blocked by its group.
   *
   * - Errors: only the common reasons of `StoreError`, such as `Unavailable`, `Overloaded` and `Denied`.
   * - Conflicts: every change of a job's state.
   * - Cost: 4 reads, the active jobs, and up to 100 due jobs, in one round trip.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DJobs, Store } from "@weft/domain"
   *
   * const mails = DJobs.make("mails", { value: Schema.String })
   *
   * const program = Effect.gen(function* () {
   *   yield* mails.addMany([{ value: "Welcome" }, { value: "Your invoice" }, { value: "Reminder", delay: "1 day" }])
   *   const { active, delayed, waiting } = yield* mails.counts
   *   console.log({ waiting, delayed, active }) // => { waiting: 2, delayed: 1, active: 0 }
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly counts: Effect.Effect<Readonly<Record<State, number>>, StoreError, R>
  /**
   * Cancels a job, and the job that was added to follow it under the same id. Returns `true` if the job ends as
   * `cancelled`.
   *
   * **A waiting, delayed or blocked job** is cancelled immediately, and does not start. Its parents become dead, unless
   * they have `onChildFailure: "continue"`.
   *
   * **An active job** has its handler interrupted, in whichever process that runs. The job stays active, with
   * `isCancelling`, until the handler has ended or its process has died. Then it is cancelled, whatever the handler has
   * returned. A job that this process has prefetched does not start. In another process, it may still start.
   *
   * **A job from SQL that the queue has refused** is removed, and leaves no cancelled job.
   *
   * **A job that is done**, or does not exist, stays as it is, and the result is `false`.
   *
   * **In a race with the job's completion**, the first commit wins. If that is the completion, this returns `false`,
   * unless another job has taken the id. If it is the cancel, `run.complete` fails with `LeaseLost`, so its transaction
   * stores nothing. What the handler has already done is not undone.
   *
   * - Errors: `InvalidInput` for the id of a schedule. Use `remove` for that.
   * - Conflicts: changes of the job.
   * - Cost: 2 to 4 reads, 4 writes.
   */
  readonly cancel: (id: string) => Effect.Effect<boolean, StoreError, R>
  /**
   * Removes a job or a schedule, and frees its id. Also removes the job that was added to follow it under the same id.
   * Returns whether there was a job, in the queue, in the inbox (`toSql`), or in the outbox of a partition.
   *
   * **A waiting, delayed or blocked job** is gone immediately. Its parents become dead, unless they have
   * `onChildFailure: "continue"`.
   *
   * **An active job** has its handler interrupted, as by `cancel`. The job stays active until the handler has ended,
   * and is gone then. A job that you add with its id meanwhile starts after that.
   *
   * **A job that is done** is gone immediately, with its result and its failures. **A schedule** ends, but the jobs
   * that it has added stay.
   *
   * **In a race with the job's completion**, the first commit wins. If that is the completion, this removes the
   * completed job, or returns `false` if the queue has not kept it. If it is the removal, `run.complete` fails with
   * `LeaseLost`, so its transaction stores nothing.
   *
   * - Errors: `InvalidInput` or `LimitExceeded` if the id is not a valid key.
   * - Conflicts: changes of the job.
   * - Cost: 2 reads, 2 or 3 writes, at most 2 additions.
   */
  readonly remove: (id: string) => Effect.Effect<boolean, StoreError, R>
  /**
   * Gives a waiting, delayed or blocked job a new time or priority. Returns `false`, and changes nothing, if the job
   * is active, is done or does not exist. The job keeps its value, its other options, its attempts and its checkpoint.
   * Its `startWithin` counts from the new time.
   *
   * **A job that is due** keeps its position if the new time has come, too. Otherwise it leaves its group, and joins it
   * again at that time. A job that waits for its next attempt still holds up its group.
   *
   * **In a race with a worker**, the first commit wins. So after `true`, the job does not start before its new time.
   *
   * - Errors: also `InvalidInput` for the id of a schedule, which `repeat` changes.
   * - Conflicts: changes of the job and of its group.
   * - Cost: 2 reads, 3 writes, at most 2 additions.
   *
   * @example
   * ```ts run
   * import { Effect, Schema } from "effect"
   * import { DJobs, Store } from "@weft/domain"
   *
   * const posts = DJobs.make("posts", { value: Schema.String })
   *
   * const program = Effect.gen(function* () {
   *   const id = yield* posts.add("Hello", { delay: "1 hour" })
   *   console.log(yield* posts.change(id, { delay: "7 days", priority: -1 })) // => true
   * })
   *
   * await program.pipe(Effect.provide(Store.layerMemory), Effect.runPromise)
   * ```
   */
  readonly change: (id: string, change: JobChange) => Effect.Effect<boolean, StoreError, R>
  /**
   * Starts a job again as soon as possible, and resets its attempts. Returns whether it did.
   *
   * **A delayed job** stops waiting for its time or its backoff. So does a job that was postponed and is still active.
   *
   * **A completed, dead or cancelled job** runs again with the same value and options. Its result is dropped, and its
   * `failures` stay. Like a new job, it is blocked while its group is full or a child is pending. Its parents wait for
   * it again, unless they have become ready or have completed.
   *
   * **A checkpoint** stays, so the job continues from there. A completed job has none, and starts from the beginning.
   *
   * **Any other waiting, blocked or active job** stays as it is, and the result is `false`. The same applies to a job
   * that does not exist. **A schedule** adds a job now, and keeps its next time.
   *
   * **In a race with the end of a run**, the first commit wins. If the job is still active, this returns `false`, and
   * causes no further run. To get one more run in any case, `add` a job with the same id.
   *
   * - Errors: `InvalidInput` or `LimitExceeded` if the id is not a valid key.
   * - Conflicts: changes of the job.
   * - Cost: 1 read, 2 or 3 writes, at most 2 additions.
   */
  readonly retry: (id: string) => Effect.Effect<boolean, StoreError, R>
}
