/**
 * One limit of concurrency for the workers of several stores, or for the calls of `Batches`. A worker must not take
 * jobs that this process can't start, because other processes could run them. So a worker reserves permits before it
 * takes jobs. Workers that wait for permits get them in order.
 */
import * as Effect from "effect/Effect"
import * as Semaphore from "effect/Semaphore"

/**
 * A take keeps its reserved permits for at most this long, in milliseconds. Otherwise a store that does not respond
 * would stop the workers of all other stores.
 */
const maxReservedMillis = 250

/** Notifies a worker that it may get permits now. */
type Notify = () => void

export class SharedPermits {
  /**
   * Permits that are neither used by a handler nor reserved for a take. A take that has outlasted its reservation may
   * still bring jobs, and then this falls below 0.
   */
  private free: number
  private readonly waiting = new Set<Notify>()
  /** Enforces the limit when `free` is below 0. The extra jobs wait here for a running handler to end. */
  private readonly handlers: Semaphore.Semaphore

  constructor(count: number) {
    this.free = count
    this.handlers = Semaphore.makeUnsafe(count)
  }

  /**
   * Reserves up to `wanted` permits, and returns how many. Returns 0 if another worker has waited longer. The caller
   * then runs its take in `during`, or calls `wait` if it got no permit.
   */
  reserve(worker: Notify, wanted: number): number {
    const [first = worker] = this.waiting
    const count = first === worker ? Math.max(0, Math.min(wanted, this.free)) : 0
    this.free -= count
    return count
  }

  wait(worker: Notify): void {
    this.waiting.add(worker)
  }

  /** Ends the wait of a worker. */
  leave(worker: Notify): void {
    if (this.waiting.delete(worker)) this.release(0)
  }

  /** Runs the take for which `count` permits were reserved. */
  during<A, E, R>(count: number, take: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    if (count === 0) return take
    let held = count
    const release = Effect.sync(() => {
      const released = held
      held = 0
      this.release(released)
    })
    const expiry = Effect.andThen(Effect.delay(release, maxReservedMillis), Effect.never)
    return Effect.ensuring(Effect.raceFirst(take, expiry), release)
  }

  /** Keeps workers from reserving `count` permits, until they are released. */
  occupy(count: number): void {
    this.free -= count
  }

  /** Runs a handler with a permit. */
  run<A, E, R>(handler: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.acquireUseRelease(
      Effect.sync(() => this.free--),
      () => this.handlers.withPermit(handler),
      () => Effect.sync(() => this.release(1))
    )
  }

  release(count: number): void {
    this.free += count
    const [first] = this.waiting
    // The worker is notified in a microtask, so that all handlers that end together free their permits for one take.
    if (first !== undefined && this.free > 0) queueMicrotask(first)
  }
}
