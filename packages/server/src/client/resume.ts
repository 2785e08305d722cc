/** Opens a stream again after its connection has broken, on whichever server the client reaches next. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { StoreError } from "@weft/domain/StoreError"
import { isFault } from "../protocol/protocolError.ts"
import { steadyMillis } from "./callTimeouts.ts"
import { hasLostStore } from "./retry.ts"

/** Returns the payload by which a stream goes on after its element `last`. */
export type Resume<P, A> = (payload: P, last: A) => P

export interface ResumeOptions {
  readonly retry: Schedule.Schedule<unknown>
  /** How long to try for the first element. So a wrong address gives an error. After that, there is no limit. */
  readonly timeoutMillis: number
  /** See `LeaveServer`. */
  readonly leaveServer: (() => Effect.Effect<void>) | undefined
}

const isTransient = (error: unknown): error is StoreError =>
  StoreError.is(error) && error.isRetryable && !isFault(error)

export const resuming = <P, A, E>(
  open: (payload: P) => Stream.Stream<A, E>,
  payload: P,
  resume: Resume<P, A>,
  { leaveServer, retry, timeoutMillis }: ResumeOptions
): Stream.Stream<A, E> =>
  Stream.unwrap(
    Clock.clockWith((clock) => {
      let next = payload
      let endMillis = steadyMillis(clock) + timeoutMillis
      let leave: Effect.Effect<void> | undefined
      const opened = Stream.suspend(() => {
        leave = leaveServer?.()
        return open(next)
      })
      const noted = Stream.mapArray(opened, (elements) => {
        next = resume(payload, elements.at(-1)!)
        endMillis = Number.POSITIVE_INFINITY
        return elements
      })
      const goesOn = ({ input: error }: { readonly input: unknown }) => {
        if (!isTransient(error) || steadyMillis(clock) >= endMillis) return false
        return leave !== undefined && hasLostStore(error) ? Effect.as(leave, true) : true
      }
      return Effect.succeed(Stream.retry(noted, Schedule.while(retry, goesOn)))
    })
  )
