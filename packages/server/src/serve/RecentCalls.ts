/**
 * Makes a call take effect once, even if the client retries it after a broken connection. It keeps the results in the
 * server's memory. This is enough for data that is in the same memory: tuple spaces, and stores in memory.
 * `idempotency.ts` does the same for other stores.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { identity } from "effect/Function"
import { heldFor } from "@weft/domain/core/sessions/SessionCells"
import { monotonicMillis } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { ifPermitted, type Permit } from "../auth/permitted.ts"
import { User } from "../auth/Rights.ts"
import { type CallId, late, deduplicationMillis } from "../protocol/callId.ts"

/** The last call of a series. */
interface LastCall {
  readonly sequence: number
  readonly atMillis: number
  /** Works on the call. `undefined` if its caller left before it came. */
  readonly fiber: Fiber.Fiber<unknown, unknown> | undefined
  /** `left`: the caller was interrupted, and what the call took went back. */
  state: "running" | "done" | "left"
  result: unknown
  requeue: Effect.Effect<unknown, StoreError, any> | undefined
}

/**
 * Reports the result of a call. No interruption may come between the change and this. `requeue` undoes it. Returns the
 * result.
 */
export type Done<A> = (result: A, requeue?: Effect.Effect<unknown, StoreError, any>) => A

/** After so many new series, those of clients that never came back are removed. */
const seriesPerSweep = 1024

/** Keeps the series of users apart. Otherwise one could ask for the result of another, or make its calls do nothing. */
export const ownSeries = (fiber: Fiber.Fiber<unknown, unknown>, { series }: CallId): string =>
  heldFor(fiber.getRef(User), series)

export class RecentCalls {
  readonly #last = new Map<string, LastCall>()

  /** Whether this call of an administrator, or a later one of its series, has come. */
  knows({ sequence, series }: CallId): boolean {
    return (this.#last.get(heldFor(undefined, series))?.sequence ?? 0) >= sequence
  }

  /** Runs a call at most once for its id. Without one, runs it in any case. */
  once<A, R = never>(
    id: CallId | undefined,
    run: (done: Done<A>) => Effect.Effect<A, StoreError, R>
  ): Effect.Effect<A, StoreError, R> {
    if (id === undefined) return run(identity)
    return Effect.withFiber((fiber) => {
      const own = { ...id, series: ownSeries(fiber, id) }
      const last = this.#last.get(own.series)
      const begin = () => {
        const call = this.#begin(own, fiber.getRef(Clock.Clock), fiber)
        return run((result, requeue) => {
          call.state = "done"
          call.result = result
          call.requeue = requeue
          return result
        })
      }
      if (last === undefined || last.sequence < id.sequence) return begin()
      if (last.sequence > id.sequence || last.state === "left") return late(id)
      // The same call had this result.
      if (last.state === "done") return Effect.succeed(last.result as A)
      // The connection of the first copy is lost, even if the server has not noticed it yet. Others may wait for its end,
      // too. Only one of them may begin.
      return isRunning(last) ? Effect.andThen(Fiber.interrupt(last.fiber), this.once(id, run)) : begin()
    })
  }

  /**
   * Requeues what a call has taken. If the call has not come yet, it will do nothing. Only recording that needs the
   * right. Idempotent.
   */
  requeue(id: CallId, permit: Permit): Effect.Effect<void, StoreError, any> {
    return Effect.withFiber((fiber) => {
      const own = { ...id, series: ownSeries(fiber, id) }
      const last = this.#last.get(own.series)
      if (last === undefined) {
        const clock = fiber.getRef(Clock.Clock)
        return ifPermitted(
          permit,
          Effect.sync(() => void (this.#begin(own, clock, undefined).state = "left"))
        )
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
    const call: LastCall = { sequence, atMillis, fiber, state: "running", result: undefined, requeue: undefined }
    this.#last.set(series, call)
    return call
  }

  #sweep(now: number): void {
    for (const [series, call] of this.#last)
      if (!isRunning(call) && now - call.atMillis > deduplicationMillis) this.#last.delete(series)
  }
}

/** A call that has failed or was interrupted has ended, too, but without a result. */
const isRunning = (call: LastCall): call is LastCall & { readonly fiber: Fiber.Fiber<unknown, unknown> } =>
  call.state === "running" && call.fiber !== undefined && call.fiber.pollUnsafe() === undefined
