/**
 * Computes how long a failed job waits before its next attempt.
 *
 * A process keeps the state of the `Schedule` in memory for the jobs that have failed in this process, and runs one step
 * for each failure (`scheduleSteps.ts`). A thread and a client count as processes here (`decisions.ts`).
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import { type Decision, decisionIn } from "../../../data/leases/Decided.ts"
import { RemoteFailure } from "../../../data/leases/describeCause.ts"
import { type Failure, type Steps, stepTo } from "../../../data/leases/scheduleSteps.ts"
import { causeWithoutSecrets } from "../../../backend/withoutSecrets.ts"
import type { Attempt } from "./decisions.ts"

/**
 * The default: the backoff doubles from one second to one hour. After 35 backoffs, which take a day, the job is dead.
 * The schedule counts backoffs instead of measuring a day. Otherwise a job could die with few attempts, only because no
 * worker ran for days.
 *
 * One bad job can fail its whole batch. With equal backoffs, these jobs would share a batch in each attempt, until all
 * are dead. So each backoff varies by up to a fifth.
 */
export const defaultRetry: Schedule.Schedule<unknown> = Schedule.min([
  Schedule.exponential("1 second"),
  Schedule.spaced("1 hour")
]).pipe(Schedule.jittered, Schedule.upTo({ times: 35 }))

/**
 * The maximum number of jobs of a queue for which a process keeps the state of the schedule. Beyond that, it evicts the
 * jobs whose last failure is oldest.
 */
const maxRememberedJobs = 10_000

/** The option `retry` of a queue. */
export type Retry<A> =
  | Schedule.Schedule<unknown>
  | ((value: A, job: { readonly id: string; readonly name: string | undefined }) => Schedule.Schedule<unknown>)

export interface Job<A> {
  readonly id: string
  readonly name?: string | undefined
  /** `None` in a server that can't read the value, because a migration has converted it during a client's run. */
  readonly value: Option.Option<A>
}

/** One failure of a job. */
type Failed<A> = Job<A> & Attempt & Failure & { readonly firstFailed: number }

/** The state of a job's schedule after its latest step. */
type Stepped = Steps & Pick<Attempt, "run" | "series">

const scheduleOf = <A>(retry: Retry<A>, { id, name, value }: Failed<A>): Schedule.Schedule<unknown> => {
  if (Schedule.isSchedule(retry)) return retry
  return Option.isSome(value) ? retry(value.value, { id, name }) : defaultRetry
}

/** Advances a job's schedule to its latest failure, from the state `last` or from the beginning. */
const advance = <A>(retry: Retry<A>, failed: Failed<A>, last?: Stepped): Effect.Effect<Stepped> =>
  Effect.suspend(() =>
    stepTo(last ?? { schedule: scheduleOf(retry, failed), firstFailed: failed.firstFailed }, failed)
  ).pipe(
    Effect.map((steps) => ({ ...steps, run: failed.run, series: failed.series })),
    Effect.catchDefect((defect) => byDefault(failed, Cause.die(defect)))
  )

const byDefault = <A>(failed: Failed<A>, cause: Cause.Cause<unknown>): Effect.Effect<Stepped> =>
  Effect.andThen(
    Effect.logError("The retry schedule of a job queue failed. The default one applies", causeWithoutSecrets(cause)),
    advance(defaultRetry, failed)
  )

/** Whether an error is the plain copy of one that a client or a thread could not send by a Schema. */
const isCopy = (error: unknown, cause: Cause.Cause<unknown>): error is Error =>
  Context.getOrUndefined(Cause.annotations(cause), RemoteFailure) !== undefined && error?.constructor === Error

/** Returns a stand-in for a copy, which calls `onMiss` if it is asked for its class, or for a field that it lacks. */
const watched = (copy: Error, onMiss: () => void): Error => {
  const note = (key: string | symbol) => {
    if (key === "constructor" || (typeof key === "string" && !(key in copy))) onMiss()
    return key
  }
  return new Proxy(copy, {
    get: (_, key) => Reflect.get(copy, note(key)),
    has: (_, key) => note(key) in copy,
    getPrototypeOf: () => {
      onMiss()
      return Error.prototype
    }
  })
}

/** The backoffs of one queue. */
export class Backoffs<A> {
  private readonly queue: string
  private readonly retry: Retry<A>
  private readonly byJob = new Map<string, Stepped>()
  private hasWarned = false

  constructor(queue: string, retry: Retry<A>) {
    this.queue = queue
    this.retry = retry
  }

  /** Returns what follows a failed attempt. If a thread or a client has decided that already, its decision holds. */
  decide({ id, name, value }: Job<A>, attempt: Attempt, cause: Cause.Cause<unknown>): Effect.Effect<Decision> {
    return Effect.gen({ self: this }, function* () {
      const { failures = 0, isLast, now, firstFailed = now, run, series } = attempt
      const decided = isLast ? "dead" : decisionIn(cause, run)
      if (decided !== undefined) return decided
      let hasMissed = false
      const given = Cause.squash(cause)
      const error = isCopy(given, cause) ? watched(given, () => (hasMissed = true)) : given
      const backoff = yield* this.after({
        id,
        name,
        value,
        run,
        series,
        now,
        error,
        firstFailed,
        failures: failures + 1
      })
      if (hasMissed && !this.hasWarned) {
        this.hasWarned = true
        yield* Effect.logWarning(
          `Job queue ${JSON.stringify(this.queue)}: \`retry\` has asked for the class or a field of an error, which were lost on the way from a client or a thread. So jobs may be retried too often or too rarely. Give the queue the same \`retry\` where its handler runs. This is logged only once`
        )
      }
      return backoff ?? "dead"
    })
  }

  /**
   * Returns the backoff after a failure in milliseconds, or `undefined` if the schedule has ended. If the schedule
   * throws, this logs the error and uses the default schedule.
   *
   * The transaction that records the failure may run again. So a second call for the same run returns the same backoff,
   * and runs no step.
   */
  after(failed: Failed<A>): Effect.Effect<number | undefined> {
    return Effect.suspend(() => {
      const { failures, id, run, series } = failed
      const last = this.byJob.get(id)
      if (last?.run === run && last.failures === failures) return Effect.succeed(last.backoff)
      this.byJob.delete(id)
      const continues = last?.series === series && last.failures < failures && last.backoff !== undefined
      return Effect.map(advance(this.retry, failed, continues ? last : undefined), (stepped) => {
        this.byJob.set(id, stepped)
        if (this.byJob.size > maxRememberedJobs) this.byJob.delete(this.byJob.keys().next().value!)
        return stepped.backoff
      })
    })
  }
}
