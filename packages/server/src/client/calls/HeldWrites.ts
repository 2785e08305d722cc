/**
 * Preserves the order of a client's writes when one write takes several calls, as `removeRange` does. Otherwise a
 * later write would get between two of its *steps*, and the next step could undo it.
 *
 * So while such a multi-step write runs, the later writes of its pipeline wait here, in the order in which they began.
 * They reach the send queue only afterwards, so a long removal does not use up their `timeout`.
 *
 * A multi-step write leaves its queue when it ends, and any other write when it has reached the send queue. To leave
 * when it is resumed would be too early: its fiber may yield then, and the next write would overtake it.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import type * as Types from "effect/Types"
import { isOutage } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { steadyMillis } from "../callTimeouts.ts"
import type { Call, Connected } from "./connection.ts"
import { noResponse } from "./retry.ts"

/** Takes a write out of its queue, which lets the next one continue. Idempotent. */
type Leave = (isInOutage?: boolean) => void

/** The state of one multi-step write. */
export interface Steps {
  /** Set by the write's first step. Call it when the write has ended, to let the later writes continue. */
  end?: Leave
}

export const CurrentSteps = Context.Reference<Steps | undefined>("@weft/server/CurrentSteps", {
  defaultValue: () => undefined
})

/** Runs the steps of one write, which must all be in one pipeline. `self` must run no callback of the user. */
export const inSteps = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.suspend(() => {
    const steps: Steps = {}
    return Effect.onExitPrimitive(
      Effect.provideService(self, CurrentSteps, steps),
      (exit) => void steps.end?.(Option.exists(Exit.findErrorOption(exit), isOutage))
    )
  })

interface Waiter {
  /** Idempotent. */
  readonly resume: () => void
  readonly failIfLate: () => void
}

export class HeldWrites {
  private readonly connection: Connected<any>
  /** For each pipeline with a multi-step write: that write, and those behind it. */
  private readonly queues = new Map<string, Set<Waiter>>()

  constructor(connection: Connected<any>) {
    this.connection = connection
  }

  /** Runs a call once the earlier multi-step writes of its pipeline have ended. `callEffect` must send `call`. */
  inOrder<A>(
    pipeline: string,
    call: Types.Mutable<Call>,
    steps: Steps | undefined,
    callEffect: Effect.Effect<A, StoreError>
  ): Effect.Effect<A, StoreError> {
    if (steps !== undefined)
      return Effect.andThen(
        Effect.suspend(() =>
          steps.end === undefined ? this.untilFirst(pipeline, call, (leave) => (steps.end = leave)) : Effect.void
        ),
        callEffect
      )
    if (!this.queues.has(pipeline)) return callEffect
    const turn = this.untilFirst(pipeline, call, (leave) => (call.onQueued = leave))
    return Effect.onExitPrimitive(Effect.andThen(turn, callEffect), () => void call.onQueued?.())
  }

  /** Joins the queue of a pipeline, and waits until all before it have left. `onJoin` gets the function to leave. */
  private untilFirst(pipeline: string, { cutOff, isMutation, tag }: Call, onJoin: (leave: Leave) => void) {
    const { clock, later, timeoutMillis } = this.connection
    const notSent = Effect.failSync(() => noResponse(tag, "it could not be sent in time"))
    const turn = Effect.callback<void, StoreError>((resume) => {
      const sinceMillis = steadyMillis(clock)
      const waiter: Waiter = {
        resume: () => resume(Effect.void),
        failIfLate: () => !isMutation && steadyMillis(clock) - sinceMillis >= timeoutMillis() && resume(notSent)
      }
      const queue = this.queues.get(pipeline) ?? new Set()
      this.queues.set(pipeline, queue.add(waiter))
      onJoin((isInOutage = false) => {
        if (queue.delete(waiter)) later(() => this.advance(pipeline, isInOutage))
      })
      if (queue.size === 1) waiter.resume()
    })
    return cutOff === undefined ? turn : Effect.raceFirst(turn, Effect.andThen(cutOff, notSent))
  }

  /**
   * Resumes the waiting writes, until one stays in the queue. In an outage, the writes that have waited for their whole
   * `timeout` fail. Otherwise each would have to wait until all earlier writes have timed out.
   */
  private advance(pipeline: string, isInOutage: boolean): void {
    const queue = this.queues.get(pipeline) ?? new Set()
    for (const waiter of queue) {
      if (isInOutage) waiter.failIfLate()
      waiter.resume()
      if (queue.has(waiter)) return
    }
    this.queues.delete(pipeline)
  }
}
