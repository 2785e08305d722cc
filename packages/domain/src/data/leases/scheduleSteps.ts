/**
 * Runs the `retry` Schedule of a piece of work. The state of a `Schedule` is a closure, so no store can keep it. A
 * store keeps only the number of failures and the time of the first, and a process runs the steps that it has missed.
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Pull from "effect/Pull"
import * as References from "effect/References"
import * as Schedule from "effect/Schedule"

/** The maximum number of steps that a process runs for the failures that it has missed. That many take up to 100 ms. */
const maxSteps = 10_000

export interface Failure {
  readonly error: unknown
  /** How often the work has failed, including this time. */
  readonly failures: number
  readonly now: number
}

/** The state of a schedule after its latest step. */
export interface Steps extends Pick<Failure, "failures" | "now"> {
  readonly step: (now: number, error: unknown) => Effect.Effect<readonly [unknown, Duration.Duration], unknown>
  /** The backoff that the step has given, in milliseconds. `undefined` if the schedule has ended. */
  readonly backoff: number | undefined
}

type AnySchedule = Schedule.Schedule<unknown, any, unknown, any>

// The cast is right, because a worker requires the services of its schedule.
const firstStepOf = (schedule: AnySchedule): Effect.Effect<Steps["step"]> =>
  Schedule.toStep(schedule as Schedule.Schedule<unknown, unknown, unknown>)

const quietly = <A, E>(step: Effect.Effect<A, E>) => Effect.provideService(step, References.MinimumLogLevel, "None")

/** Estimates the time of the first failure by the backoffs since, for an item or a tuple, which does not store it. */
export const firstFailedBy = Effect.fnUntraced(function* (schedule: AnySchedule, { error, failures, now }: Failure) {
  if (failures === 1) return now
  const step = yield* firstStepOf(schedule)
  let millis = 0
  for (let left = Math.min(failures, maxSteps); left > 1; left--) {
    const next = yield* Effect.exit(quietly(step(now + millis, error)))
    if (next._tag === "Failure") break
    millis += Duration.toMillis(next.value[1])
  }
  return Math.max(0, now - millis)
})

/**
 * Advances a schedule to the latest failure, from its last state or from the beginning. Dies if the schedule fails.
 *
 * This process knows nothing of the failures that happened elsewhere. So their steps get the latest error, and times
 * that assume that each attempt failed as soon as its backoff was over. What these steps log is dropped, because
 * another process has logged it already.
 */
export const stepTo = Effect.fnUntraced(function* (
  from: Steps | { readonly schedule: AnySchedule; readonly firstFailed: number },
  { error, failures, now }: Failure
): Effect.fn.Return<Steps> {
  const step = "step" in from ? from.step : yield* firstStepOf(from.schedule)
  let failedMillis = "step" in from ? from.now + from.backoff! : from.firstFailed
  for (let left = Math.min(failures - (("step" in from) ? from.failures : 0), maxSteps); ; left--) {
    const next = yield* Effect.exit(left === 1 ? step(now, error) : quietly(step(Math.min(failedMillis, now), error)))
    if (next._tag === "Failure") {
      if (!Pull.isDoneCause(next.cause)) return yield* Effect.orDie(Effect.failCause(next.cause))
      return { failures, now, step, backoff: undefined }
    }
    const backoff = Duration.toMillis(next.value[1])
    if (left === 1) return { failures, now, step, backoff }
    failedMillis += backoff
  }
})
