/**
 * Gives a call one outcome, even if the client retries it after a broken connection. It keeps the outcomes in the
 * server's memory. This is enough for local tuple spaces, which are in the same memory. `idempotency.ts` does the
 * same for stores.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { identity } from "effect/Function"
import * as Option from "effect/Option"
import { heldFor } from "@weft/domain/core/sessions/SessionCells"
import { monotonicMillis } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { callerOf } from "../../auth/Caller.ts"
import type { Permit } from "../../auth/permitted.ts"
import type { Done } from "../../collections/Kind.ts"
import {
  type CallId,
  deduplicationMillis,
  late,
  maxAgeMillis,
  maxLeadMillis,
  clockSkew
} from "../../protocol/calls/callId.ts"
import type { ClockSkew } from "../../protocol/protocolError.ts"
import { finalErrorOf, type Outcome } from "./outcomes.ts"

/** The last call of a series. */
interface LastCall {
  readonly sequence: number
  /** When it came, by the monotonic clock. */
  readonly atMillis: number
  /** No call of the series can say that it began later than this, by the wall clock. */
  readonly latestMillis: number
  /** Works on the call. `undefined` if its caller left before it came. */
  readonly fiber: Fiber.Fiber<unknown, unknown> | undefined
  /** `left`: the caller was interrupted, and what the call took went back. */
  state: "running" | "done" | "left"
  outcome: Outcome<unknown> | undefined
  requeue: Effect.Effect<unknown, StoreError, any> | undefined
}

/** After so many new series, those of clients that never came back are removed. */
const seriesPerSweep = 1024

/** Keeps the series of users apart. Otherwise one could ask for the result of another, or make its calls do nothing. */
const ownSeries = (fiber: Fiber.Fiber<unknown, unknown>, { series }: CallId): string =>
  heldFor(callerOf(fiber).user, series)

export class RecentCalls {
  readonly #last = new Map<string, LastCall>()
  /** No removed call began later than this. So an unknown call that did can't have run. */
  #forgottenMillis = Number.NEGATIVE_INFINITY

  /** How many series it remembers. */
  get size(): number {
    return this.#last.size
  }

  /** Runs a call at most once for its id. Without one, runs it in any case. */
  once<A, E = StoreError, R = never>(
    id: CallId | undefined,
    run: (done: Done<A>) => Effect.Effect<A, E, R>
  ): Effect.Effect<A, E | ClockSkew | StoreError, R> {
    if (id === undefined) return run(identity)
    return Effect.withFiber((fiber): Effect.Effect<A, E | ClockSkew | StoreError, R> => {
      const own = { ...id, series: ownSeries(fiber, id) }
      const last = this.#last.get(own.series)
      const clock = fiber.getRef(Clock.Clock)
      const begin = () => {
        const call = this.#begin(own, clock, fiber)
        const end = (outcome: Outcome<A>) => {
          call.state = "done"
          call.outcome = outcome
        }
        const ran = run((result, requeue) => {
          end(Exit.succeed(result))
          call.requeue = requeue
          return result
        })
        return Effect.onExitPrimitive(ran, (exit) => {
          if (call.state === "running" && Exit.isFailure(exit) && Option.isSome(finalErrorOf(exit.cause))) end(exit)
          return undefined
        })
      }
      if (last === undefined || last.sequence < id.sequence) {
        const { atMillis } = id
        const now = clock.currentTimeMillisUnsafe()
        // A take may have waited for hours, so age alone is no reason to refuse it.
        const oldest = Math.min(this.#forgottenMillis, now - maxAgeMillis)
        const isSkewed = atMillis !== undefined && (atMillis <= oldest || atMillis > now + maxLeadMillis)
        return isSkewed ? Effect.fail(clockSkew(atMillis, now)) : begin()
      }
      if (last.sequence > id.sequence || last.state === "left") return late(id)
      // The same call had this outcome.
      if (last.state === "done") return last.outcome as Exit.Exit<A, E>
      // The connection of the first copy is lost, even if the server has not noticed it yet. Others may wait for its end,
      // too. Only one of them may begin.
      return isRunning(last) && last.fiber !== fiber
        ? Effect.andThen(Fiber.interrupt(last.fiber), this.once(id, run))
        : begin()
    })
  }

  /**
   * Requeues what a call has taken. If the call has not come yet, it will do nothing. Only recording that needs the
   * right, and fails with `Denied` without it. Idempotent.
   */
  requeue(id: CallId, permit: Permit): Effect.Effect<void, StoreError, any> {
    return Effect.withFiber((fiber) => {
      const own = { ...id, series: ownSeries(fiber, id) }
      const last = this.#last.get(own.series)
      if (last === undefined) {
        const clock = fiber.getRef(Clock.Clock)
        return permit(Effect.sync(() => void (this.#begin(own, clock, undefined).state = "left")))
      }
      if (last.sequence > id.sequence) return Effect.void
      const call = last.sequence === id.sequence ? last : this.#begin(own, fiber.getRef(Clock.Clock), undefined)
      if (isRunning(call)) return Effect.andThen(Fiber.interrupt(call.fiber), this.requeue(id, permit))
      const { requeue = Effect.void } = call
      call.state = "left"
      // If it fails, the client asks again.
      return Effect.uninterruptible(Effect.map(requeue, () => void (call.requeue = undefined)))
    })
  }

  #begin({ sequence, series }: CallId, clock: Clock.Clock, fiber: LastCall["fiber"]): LastCall {
    const atMillis = monotonicMillis(clock)
    if (!this.#last.has(series) && this.#last.size % seriesPerSweep === seriesPerSweep - 1) this.#sweep(atMillis)
    const latestMillis = clock.currentTimeMillisUnsafe() + maxLeadMillis
    const call: LastCall = {
      sequence,
      atMillis,
      latestMillis,
      fiber,
      state: "running",
      outcome: undefined,
      requeue: undefined
    }
    this.#last.set(series, call)
    return call
  }

  #sweep(now: number): void {
    for (const [series, call] of this.#last) {
      if (isRunning(call) || now - call.atMillis <= deduplicationMillis) continue
      this.#last.delete(series)
      this.#forgottenMillis = Math.max(this.#forgottenMillis, call.latestMillis)
    }
  }
}

/** A call that was interrupted, or has failed for the moment, has ended without an outcome. */
const isRunning = (call: LastCall): call is LastCall & { readonly fiber: Fiber.Fiber<unknown, unknown> } =>
  call.state === "running" && call.fiber !== undefined && call.fiber.pollUnsafe() === undefined
