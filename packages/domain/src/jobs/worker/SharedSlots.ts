/**
 * One limit of concurrency for the workers of several stores. A worker reserves slots before it takes jobs, so it leaves
 * the jobs that this process can't start to other processes. Workers that wait get their turns in order.
 */
import * as Effect from "effect/Effect"
import * as Semaphore from "effect/Semaphore"

/** A take keeps its slots for at most this long, in milliseconds. So a silent store does not stop the others. */
const maxReservedMillis = 250

/** Tells a worker that it may get slots now. */
type Notify = () => void

export class SharedSlots {
  /** Slots that neither a handler nor a take has. Below 0 after a take that has outlasted its reservation. */
  #free: number
  readonly #waiting = new Set<Notify>()
  /** The jobs of such a take wait here. */
  readonly #handlers: Semaphore.Semaphore

  constructor(count: number) {
    this.#free = count
    this.#handlers = Semaphore.makeUnsafe(count)
  }

  /** Reserves up to `wanted` slots, and returns how many. Call `during` next, or `wait` if there were none. */
  reserve(worker: Notify, wanted: number): number {
    const [first = worker] = this.#waiting
    const count = first === worker ? Math.max(0, Math.min(wanted, this.#free)) : 0
    this.#free -= count
    return count
  }

  wait(worker: Notify): void {
    this.#waiting.add(worker)
  }

  /** Ends the wait of a worker. */
  leave(worker: Notify): void {
    if (this.#waiting.delete(worker)) this.#release(0)
  }

  /** Runs the take for which `count` slots were reserved. */
  during<A, E, R>(count: number, take: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    if (count === 0) return take
    let held = count
    const release = Effect.sync(() => {
      const released = held
      held = 0
      this.#release(released)
    })
    const expiry = Effect.andThen(Effect.delay(release, maxReservedMillis), Effect.never)
    return Effect.ensuring(Effect.raceFirst(take, expiry), release)
  }

  /** Runs a handler in a slot. */
  run<A, E, R>(handler: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.acquireUseRelease(
      Effect.sync(() => this.#free--),
      () => this.#handlers.withPermit(handler),
      () => Effect.sync(() => this.#release(1))
    )
  }

  #release(count: number): void {
    this.#free += count
    const [first] = this.#waiting
    // Handlers that end in the same turn share the next take.
    if (first !== undefined && this.#free > 0) queueMicrotask(first)
  }
}
