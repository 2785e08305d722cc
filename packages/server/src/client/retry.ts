/**
 * Retries a call to a server whose response was lost, and tells lost responses from errors that the server has sent.
 */
import type * as Cause from "effect/Cause"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { RpcClientError } from "effect/rpc/RpcClientError"
import * as Schema from "effect/Schema"
import { type Timeouts, timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import { Denied, make, StoreError } from "@weft/domain/StoreError"
import { awaitsStore, isFault } from "../protocol/protocolError.ts"

export const retryOf = ({ backoffMillis }: Timeouts): Schedule.Schedule<unknown> =>
  Schedule.jittered(Schedule.min([Schedule.exponential("50 millis"), Schedule.spaced(backoffMillis)]))

export const defaultRetry: Schedule.Schedule<unknown> = retryOf(timeoutsOf())

/**
 * Whether the server has reported the result of the call. If it doesn't know the outcome of a commit, the client asks
 * again.
 */
export const isAnswer = (cause: Cause.Cause<unknown>): cause is Cause.Cause<StoreError> =>
  cause.reasons.every((reason) => reason._tag === "Die" || (reason._tag === "Fail" && !isLoss(reason.error)))

/** All other errors are those that an operation declares. */
const isLoss = (error: unknown): boolean =>
  Schema.is(RpcClientError)(error) || (StoreError.is(error) && error.reason._tag === "CommitUnknown")

/** Says why a call got no response. */
export const whyUnanswered = (cause: Cause.Cause<unknown>): string => {
  const reason = cause.reasons[0]
  if (reason?._tag !== "Fail") return "the server stopped while it worked on the call"
  const error = notOpened(reason.error) ?? reason.error
  return error instanceof Error ? error.message : String(error)
}

/** Why the connection could not be opened. This may be what the server has said (`handshake.ts`). */
const notOpened = (error: unknown): unknown =>
  Schema.is(RpcClientError)(error) && error.reason._tag === "SocketOpenError" ? error.reason.cause : undefined

export const wasNotSent = (cause: Cause.Cause<unknown>): boolean =>
  cause.reasons.some((reason) => reason._tag === "Fail" && notOpened(reason.error) !== undefined)

/** The error of a server that will never let this client in. */
export const denialOf = (cause: Cause.Cause<unknown>): StoreError | undefined => {
  const reason = cause.reasons[0]
  const denial = reason?._tag === "Fail" ? notOpened(reason.error) : undefined
  return Schema.is(Denied)(denial) ? make(denial) : undefined
}

/**
 * Retries a call until there is a result or `millis` are over. Then it fails with the message of the last loss. A
 * server that shuts down interrupts its calls, which counts as a loss. `wasLost`: the response was lost once already.
 * `leaveServer`: if the server can't reach its store, the call is retried on another one (`LeaveServer`).
 */
export const untilAnswered = <A, E>(
  sent: Effect.Effect<A, E>,
  retry: Schedule.Schedule<unknown>,
  millis: number,
  wasLost = false,
  leaveServer?: () => Effect.Effect<void>
): Effect.Effect<A, StoreError | string> =>
  Effect.suspend(() => {
    let isLost = wasLost
    let lastLoss = `no response within ${millis} ms`
    /** The last response, unless a copy of the call may still have an effect. */
    let refusal: StoreError | undefined
    let leave: Effect.Effect<void> | undefined
    const copy = Effect.suspend(() => {
      refusal = undefined
      leave = leaveServer?.()
      return sent
    })
    return copy.pipe(
      Effect.map((value) => Effect.succeed(value)),
      Effect.catchCause((cause) => {
        // A result of the server ends the call. Everything else leads to a repetition.
        if (isAnswer(cause)) {
          const refused = refusalForNow(cause)
          const leaving = hasLostStore(refused) ? leave : undefined
          if (refused === undefined || !(isLost || leaving !== undefined || awaitsStore(refused)))
            return Effect.succeed(Effect.failCause(cause))
          lastLoss = refused.message
          if (!isLost) refusal = refused
          return Effect.andThen(leaving ?? Effect.void, Effect.fail(lastLoss))
        }
        const denial = isLost ? undefined : denialOf(cause)
        if (denial !== undefined) return Effect.succeed(Effect.fail(denial))
        isLost ||= !wasNotSent(cause)
        lastLoss = whyUnanswered(cause)
        return Effect.fail(lastLoss)
      }),
      (asked) => Effect.catch(asked, (loss) => retryAfter(loss, asked, Schedule.upTo(retry, { duration: millis }))),
      Effect.timeoutOrElse({
        duration: Number.isFinite(millis) ? millis : Duration.infinity,
        orElse: () => Effect.fail(lastLoss)
      }),
      Effect.mapError((loss) => refusal ?? loss),
      Effect.flatten
    )
  })

/** Retries a call that has failed once. Most calls never fail, and need not pay for starting a schedule. */
const retryAfter = <A>(loss: string, call: Effect.Effect<A, string>, retry: Schedule.Schedule<unknown>) => {
  let tries = 0
  return Effect.retry(
    Effect.suspend(() => (tries++ === 0 ? Effect.fail(loss) : call)),
    retry
  )
}

/**
 * The error of a server that may answer later. After a lost response, it says only that the retried call had no effect.
 * The first one may have had one.
 */
export const refusalForNow = (cause: Cause.Cause<StoreError>): StoreError | undefined => {
  for (const failure of cause.reasons) {
    if (failure._tag !== "Fail" || !StoreError.is(failure.error)) continue
    const { reason } = failure.error
    const isBusy = reason._tag === "Overloaded" || (reason._tag === "LimitExceeded" && reason.limit === "maxCalls")
    if (isBusy || reason._tag === "Unavailable") return failure.error
  }
  return undefined
}

/** Whether a server can't reach its store, so that another one may do better. */
export const hasLostStore = (refused: StoreError | undefined): refused is StoreError =>
  refused?.reason._tag === "Unavailable" && !isFault(refused)
