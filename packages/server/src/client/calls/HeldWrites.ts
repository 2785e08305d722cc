/**
 * Preserves the order of a client's writes when one write takes several calls, as `removeRange` does. Otherwise a
 * later write would get between two of its *steps*, and the next step could undo it.
 *
 * So while such a multi-step write runs, the later writes of its pipeline wait here, in the order in which they began.
 * They reach the send queue only afterwards, so a long removal does not use up their `timeout`.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import { isOutage } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { steadyMillis } from "../callTimeouts.ts"
import type { Call, Connected } from "./connection.ts"
import { noResponse } from "./retry.ts"

/** The state of one multi-step write. */
export interface Steps {
  /** Set by the write's first step. Call it when the write has ended, to let the later writes continue. */
  end?: (isInOutage: boolean) => void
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

interface Write extends Pick<Call, "cutOff" | "isMutation"> {
  readonly steps?: Steps | undefined
}

interface Waiter {
  /** Whether it is a multi-step write, which stays in the queue until it ends. */
  readonly holds: boolean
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

  /** Runs a call once the earlier multi-step writes of its pipeline have ended. */
  inOrder<A>(
    pipeline: string,
    tag: string,
    write: Write,
    callEffect: Effect.Effect<A, StoreError>
  ): Effect.Effect<A, StoreError> {
    if (write.steps === undefined && !this.queues.has(pipeline)) return callEffect
    return Effect.andThen(this.untilFirst(pipeline, tag, write), callEffect)
  }

  private untilFirst(pipeline: string, tag: string, { cutOff, isMutation, steps }: Write) {
    const { clock, later, timeoutMillis } = this.connection
    const notSent = Effect.failSync(() => noResponse(tag, "it could not be sent in time"))
    const turn = Effect.callback<void, StoreError>((resume) => {
      if (steps?.end !== undefined) return resume(Effect.void)
      const sinceMillis = steadyMillis(clock)
      const waiter: Waiter = {
        holds: steps !== undefined,
        resume: () => resume(Effect.void),
        failIfLate: () => !isMutation && steadyMillis(clock) - sinceMillis >= timeoutMillis() && resume(notSent)
      }
      const queue = this.queues.get(pipeline) ?? new Set()
      if (!this.queues.has(pipeline)) waiter.resume()
      this.queues.set(pipeline, queue.add(waiter))
      if (steps !== undefined)
        steps.end = (isInOutage) => {
          queue.delete(waiter)
          later(() => this.advance(pipeline, isInOutage))
        }
      return Effect.sync(() => queue.delete(waiter))
    })
    return cutOff === undefined ? turn : Effect.raceFirst(turn, Effect.andThen(cutOff, notSent))
  }

  /**
   * Resumes the waiting writes, up to the next multi-step one. Each reaches the send queue before `resume` returns. In
   * an outage, the writes that have waited for their whole `timeout` fail. Otherwise each would have to wait until all
   * earlier writes have timed out.
   */
  private advance(pipeline: string, isInOutage: boolean): void {
    const queue = this.queues.get(pipeline) ?? new Set()
    for (const waiter of queue) {
      if (!waiter.holds) queue.delete(waiter)
      if (isInOutage) waiter.failIfLate()
      waiter.resume()
      if (queue.has(waiter)) return
    }
    this.queues.delete(pipeline)
  }
}
