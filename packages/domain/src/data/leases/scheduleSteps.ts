/**
 * Runs the `retry` Schedule of a job or a message. The state of a `Schedule` is a closure, so no store can keep it. A
 * store keeps only the number of failures and the time of the first, and a process runs the steps that it has missed.
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as References from "effect/References"
import * as Schedule from "effect/Schedule"

/** The maximum number of steps that a process runs for the failures that it has missed. That many take up to 100 ms. */
const maxSteps = 10_000

export interface Failure {
  readonly error: unknown
  /** How often the work has failed, including this time. */
  readonly failures: number
  readonly firstFailed: number
  readonly now: number
}

/** The state of a schedule after its latest step. */
export interface Steps extends Pick<Failure, "failures" | "now"> {
  readonly step: (now: number, error: unknown) => Effect.Effect<readonly [unknown, Duration.Duration], unknown>
  /** The backoff that the step has given, in milliseconds. `undefined` if the schedule has ended. */
  readonly backoff: number | undefined
}

/**
 * Advances a schedule to the latest failure, from the state `last` or from the beginning. Dies if the schedule does.
 *
 * This process knows nothing of the failures that happened elsewhere. So their steps get the latest error, and times
 * that assume that each attempt failed as soon as its backoff was over. What these steps log is dropped, because
 * another process has logged it already.
 */
export const stepTo = Effect.fnUntraced(function* (
  schedule: () => Schedule.Schedule<unknown>,
  { error, failures, firstFailed, now }: Failure,
  last?: Steps
): Effect.fn.Return<Steps> {
  const step = last?.step ?? (yield* Schedule.toStep(schedule()))
  let failedMillis = last === undefined ? firstFailed : last.now + last.backoff!
  for (let left = Math.min(failures - (last?.failures ?? 0), maxSteps); ; left--) {
    const next = yield* Effect.exit(
      left === 1
        ? step(now, error)
        : Effect.provideService(step(Math.min(failedMillis, now), error), References.MinimumLogLevel, "None")
    )
    if (next._tag === "Failure") {
      if (Cause.hasDies(next.cause)) return yield* Effect.orDie(Effect.failCause(next.cause))
      return { failures, now, step, backoff: undefined }
    }
    const backoff = Duration.toMillis(next.value[1])
    if (left === 1) return { failures, now, step, backoff }
    failedMillis += backoff
  }
})
