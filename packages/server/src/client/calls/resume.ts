/** Opens a stream again after its connection has broken, on whichever server the client reaches next. */
import type * as Cause from "effect/Cause"
import type * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { hasCode } from "@weft/domain/internal/errors"
import { steadyMillis } from "../callTimeouts.ts"
import { denialOf, hasLostStore, isResponse, transientRefusal, wasNotSent, whyNoResponse } from "./retry.ts"

/** Returns the payload by which a stream continues after its element `last`. */
export type Resume<P, A> = (payload: P, last: A) => P

export interface Resumption<P, A> {
  readonly resume: Resume<P, A>
  /**
   * Whether the stream retries through any outage once it has received an element. Otherwise it fails after the time
   * limit of a call, and as soon as its only server refuses it. `false` suits the engine, which has retries of its own.
   */
  readonly keepsTrying: boolean
}

interface Options {
  readonly clock: Clock.Clock
  readonly retry: Schedule.Schedule<unknown>
  readonly timeoutMillis: () => number
  /** See `Servers`. */
  readonly leave: Effect.Effect<void> | undefined
  /** Called with the reason before each backoff. */
  readonly onRetry: (why: string) => void
}

/**
 * Returns a stream that is reopened after a lost connection. If it gives up, it fails with the cause of its last copy.
 */
export const resuming = <P, A, E>(
  open: (payload: P) => Stream.Stream<A, E>,
  payload: P,
  { keepsTrying, resume }: Resumption<P, A>,
  { clock, leave, onRetry, retry, timeoutMillis }: Options
): Stream.Stream<A, E> =>
  Stream.suspend(() => {
    let next = payload
    let hasBegun = false
    /**
     * When the current outage began. The time limit applies to one outage. The stream may have been open for hours
     * before it.
     */
    let outageStartMillis: number | undefined
    const copy = Stream.mapArray(
      Stream.suspend(() => open(next)),
      (elements) => {
        next = resume(payload, elements.at(-1)!)
        hasBegun = true
        outageStartMillis = undefined
        return elements
      }
    )
    const continues = ({ input: cause }: { readonly input: Cause.Cause<E> }) => {
      const now = steadyMillis(clock)
      // Usually an element ends an outage. But a stream without `keepsTrying` may have no element for hours. So for
      // such a stream, each broken connection begins a new outage.
      if (outageStartMillis === undefined || !(keepsTrying || isResponse(cause) || wasNotSent(cause)))
        outageStartMillis = now
      if (!(keepsTrying && hasBegun) && now - outageStartMillis > timeoutMillis()) return false
      if (!isResponse(cause)) return denialOf(cause) === undefined
      const refusal = transientRefusal(cause)
      const isTransient = refusal !== undefined && !hasCode(refusal, "ServerFault")
      return leave !== undefined && hasLostStore(refusal) ? Effect.as(leave, true) : keepsTrying && isTransient
    }
    const report = ({ input: cause }: { readonly input: Cause.Cause<E> }) =>
      Effect.sync(() => onRetry(whyNoResponse(cause)))
    const schedule: Schedule.Schedule<unknown, Cause.Cause<E>> = retry
    return Stream.catchCause(copy, (cause) => Stream.fail(cause)).pipe(
      Stream.retry(Schedule.tap(Schedule.while(schedule, continues), report)),
      Stream.catch(Stream.failCause)
    )
  })
