/** Computes how long a failed job waits before its next attempt. */
import * as Cause from "effect/Cause"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"

/**
 * The default: backoff doubles from one second to one hour. 35 backoffs take a day. Then the job is dead. Counting them
 * is better than measuring a day: if no worker runs for days, the job has not failed more often.
 */
export const defaultRetry: Schedule.Schedule<unknown> = Schedule.min([
  Schedule.exponential("1 second"),
  Schedule.spaced("1 hour")
]).pipe(Schedule.upTo({ times: 35 }))

/** Most steps of a schedule that run after one failure. They take up to a tenth of a second. */
const maxSteps = 10_000

/**
 * Returns the backoff in milliseconds after the given number of failures (at least 1), or `undefined` if the schedule
 * has ended. If the schedule throws an error, logs it and uses the default schedule.
 *
 * The store does not keep the state of a schedule. So this runs the schedule from its start, with one step per failure.
 * Only the times of the first and the last failure (`now`) are known. For the others, it assumes that each attempt
 * failed as soon as its backoff was over. Every step gets the last error. After more than `maxSteps` failures the
 * schedule sees only so many.
 */
export const backoffAfter = (
  schedule: Schedule.Schedule<unknown>,
  error: unknown,
  times: { readonly failures: number; readonly firstFailed: number; readonly now: number }
): Effect.Effect<number | undefined> =>
  Effect.gen(function* () {
    const { firstFailed, now } = times
    const failures = Math.min(times.failures, maxSteps)
    const step = yield* Schedule.toStep(schedule)
    let failedMillis = firstFailed
    for (let i = 1; ; i++) {
      const next = yield* Effect.exit(step(i === failures ? now : Math.min(failedMillis, now), error))
      if (next._tag === "Failure") {
        if (!Cause.hasDies(next.cause)) return undefined
        yield* Effect.logError("The retry schedule of a job queue has failed. The default one applies", next.cause)
        return yield* backoffAfter(defaultRetry, error, times)
      }
      const backoff = Duration.toMillis(next.value[1])
      if (i === failures) return backoff
      failedMillis += backoff
    }
  })
