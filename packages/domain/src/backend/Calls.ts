/**
 * Runs the calls to a store in fibers, and estimates the recent concurrency: how many requests are open at the same
 * time.
 *
 * Concurrent requests can share a call if the first one waits for an iteration of the event loop. A lone request would
 * wait for nothing. So while the concurrency is 1, the caller starts the call immediately.
 *
 * Even that call has a fiber of its own. It must outlive an interrupted caller, must end when the store closes, and
 * must not see the caller's services, such as a SQL transaction or a `TestClock`.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"

/**
 * With each observation, `concurrency` decays by at most this factor. So it falls from 2 to 1 after 3 lone requests.
 */
const concurrencyDecay = 7 / 8

export class Calls {
  private readonly fork: <A, E>(call: Effect.Effect<A, E>) => Fiber.Fiber<A, E>
  /** A new call reuses the slot of one that has ended. A `Set` would allocate its table again and again. */
  private readonly fibers: Array<Fiber.Fiber<unknown, unknown> | undefined> = []
  /** A process often begins with a burst, so the estimate starts at 2. */
  private recentPeak = 2

  constructor(context: Context.Context<never>) {
    this.fork = Effect.runForkWith(context)
  }

  /** How many requests were lately open concurrently. */
  get concurrency(): number {
    return Math.round(this.recentPeak)
  }

  /** Notes how many requests wait or are in flight now. */
  observe(open: number): void {
    this.recentPeak = Math.max(1, open, this.recentPeak * concurrencyDecay)
  }

  /** Runs a call until it first waits, and then returns. */
  start<A, E>(call: Effect.Effect<A, E>): Fiber.Fiber<A, E> {
    const fiber = this.fork(call)
    const { fibers } = this
    const free = fibers.indexOf(undefined)
    const slot = free < 0 ? fibers.length : free
    fibers[slot] = fiber
    // A fiber that has ended still has its response, which may be large.
    fiber.addObserver(() => (fibers[slot] = undefined))
    return fiber
  }

  readonly interruptAll: Effect.Effect<void> = Effect.suspend(() =>
    Fiber.interruptAll(this.fibers.filter((fiber) => fiber !== undefined))
  )
}
