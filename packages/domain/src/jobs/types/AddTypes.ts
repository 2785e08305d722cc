/** The public types for adding jobs to a `DJobs` queue. */
import type * as DateTime from "effect/DateTime"
import type * as Duration from "effect/Duration"
import type * as JobSchemas from "./JobSchemas.ts"

/**
 * What a parent does if a child has no result. `wait`: while the child is dead, the parent stays blocked, so `retry` of the
 * child continues the flow. If the child is cancelled or removed, the parent is dead. `continue`: the parent starts in
 * any case, and sees what has happened.
 */
export type OnChildFailure = typeof JobSchemas.OnChildFailure.Type

/**
 * What `add` does if a job with its id waits, is delayed or is blocked. `keep`: nothing. `replace`: that job gets the new
 * value and options, and all its attempts. It keeps its time, its parents and children, and its place in its group.
 * `debounce`: the same, but it starts after the new `delay`, or `at` the new time, and joins its group then.
 */
export type OnDuplicate = typeof JobSchemas.OnDuplicate.Type

/**
 * The id of a job, and what has become of the value. `added`: it is a new job. `kept`: it was dropped, because of
 * `onDuplicate` or `uniqueFor`. `replaced`, `debounced`: the job that was there has it now. `next`: a job with this id has
 * started, and the value runs when that is done, unless a newer one is added before.
 */
export type Added = typeof JobSchemas.Added.Type

/** The options of a job, whether `add` or a schedule adds it. */
export interface JobOptions {
  /**
   * The kind of job, in 1 to 100 characters. Plots, problems and filters go by it, so put no id into it. Default: the
   * `_tag` of the value, if it has one.
   */
  readonly name?: string | undefined
  /** Jobs with a lower number start first. Default: 0. */
  readonly priority?: number | undefined
  /**
   * Jobs of one group run one after the other, in the order in which they were added or became due, or `concurrency` (1 to
   * 1,000) at a time. A job that waits for its next attempt holds up its group, and a dead one does not. Groups are
   * served round-robin, however many jobs each has. The key has at most 200 characters. `add` then reads the last job
   * of the group, so it conflicts with other additions to that group.
   *
   * With `rateLimit`, at most `max` jobs of the group start within any time of this length, over all processes. Give all
   * jobs of a group the same limit. `DJobs.group` changes it while the queue runs.
   */
  readonly group?:
    | string
    | {
        readonly key: string
        readonly concurrency?: number | undefined
        readonly rateLimit?: { readonly max: number; readonly per: Duration.Input } | undefined
      }
    | undefined
  /** Replaces the `timeout` of the queue for this job. `Duration.infinity` means none. */
  readonly timeout?: Duration.Input | undefined
  /**
   * The job is dead after this many attempts, or earlier if the queue's `retry` ends. A run whose process has died
   * counts, and one that was interrupted or put off does not. Default: only `retry` decides.
   */
  readonly maxAttempts?: number | undefined
  /**
   * No attempt starts later than this after the job's time, which is when it was added, its `delay` is over, or its
   * schedule was due. The job is dead instead. `retry` lifts this deadline, and so does a checkpoint. Default: none.
   */
  readonly startWithin?: Duration.Input | undefined
}

export interface AddOptions extends JobOptions {
  /**
   * Identifies the job, in at most 1,000 characters. While a job with this id waits, `onDuplicate` decides. While it runs, the
   * newest value that is added runs afterwards, because the handler may have read older data. A job that is done is
   * replaced by a new one. Default: a new id.
   */
  readonly id?: string | undefined
  /** Default: `keep`. A job with `children` can neither replace nor follow one that is not done (`InvalidInput`). */
  readonly onDuplicate?: OnDuplicate | undefined
  /** With `debounce`: the job is due at the latest this long after the first of the values that it replaces. */
  readonly maxWait?: Duration.Input | undefined
  /**
   * How long `add` ignores this id from now on, even if the job runs or is done. `Duration.infinity` means forever.
   * Default: 0.
   */
  readonly uniqueFor?: Duration.Input | undefined
  /** Starts the job after this time. */
  readonly delay?: Duration.Input | undefined
  /** Starts the job at this time. Give either `at` or `delay`. */
  readonly at?: DateTime.DateTime.Input | undefined
  /**
   * Starts the job after these have completed: at most 10,000, of any queues of the store. They must exist, so add them in
   * the same transaction. A job may be the child of up to 64 others. `DJobs.childrenOf` returns their results.
   */
  readonly children?: ReadonlyArray<typeof JobSchemas.JobRef.Type> | undefined
  /** Default: `wait`. */
  readonly onChildFailure?: OnChildFailure | undefined
  /** How long `awaitResult` answers after the job has completed, even if the queue does not keep it. Default: 0. */
  readonly keepResult?: Duration.Input | undefined
}

/** A job for `addMany`. */
export interface NewJob<out A> extends AddOptions {
  readonly value: A
}

/** One SQL statement that adds a job. It returns one row, whose column `id` has the id of the job. */
export interface SqlCall {
  /** The statement with `$1`, `$2` and so on, for `client.query(text, values)`. */
  readonly text: string
  readonly values: Array<string>
  /** The statement as the parts of a template, for tags such as Drizzle's and Kysely's: `sql(strings, ...values)`. */
  readonly strings: TemplateStringsArray
}
