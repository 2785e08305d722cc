/**
 * Schedules the heartbeats of a session, and decides when its lease is over. Clients of a server use this too, so it
 * imports nothing of the engine.
 *
 * The lease counts from when the last acknowledged heartbeat was sent. If each heartbeat waited for the response to the
 * previous heartbeat, two round trips would have to fit into a lease. So a heartbeat is sent every quarter of a lease,
 * without waiting for earlier responses. Each may then take almost three quarters of a lease.
 *
 * CPU-bound handlers run in time slices (`TimeSlices.ts`), and pause while a heartbeat is due, so they can't starve it.
 */
import type * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { type Heartbeats, outsideTimeSlices, timeSlicesOf } from "./TimeSlices.ts"

interface Options {
  readonly clock: Clock.Clock
  readonly leaseMillis: number
  /** Monotonic time from which the lease counts, in milliseconds. */
  readonly sinceMillis: number
  /**
   * After this process was paused, its lease may be over, although no other process has removed the session. If this is
   * set, the session is not given up immediately. One more heartbeat is sent, and has a quarter of a lease to be
   * acknowledged.
   */
  readonly retriesAfterPause: boolean
}

export class Renewals implements Heartbeats {
  readonly #options: Options
  readonly #periodMillis: number
  /**
   * When the last acknowledged heartbeat was sent. `unacknowledged` has the times at which the later ones were sent.
   */
  #acknowledgedAtMillis: number
  #unacknowledged: Array<number> = []
  /** When `run` should run next. If it runs later, the event loop was blocked. */
  #wakeAtMillis: number
  #maxLagMillis = 0

  constructor(options: Options) {
    this.#options = options
    this.#periodMillis = options.leaseMillis / 4
    this.#acknowledgedAtMillis = options.sinceMillis
    this.#wakeAtMillis = this.#now()
  }

  #now(): number {
    return monotonicMillis(this.#options.clock)
  }

  /** Whether a heartbeat should be sent, or waits for its response. */
  readonly isDue = (): boolean => this.#now() - this.#acknowledgedAtMillis >= this.#periodMillis

  /**
   * Whether no heartbeat was acknowledged for a lease. After a pause of the process, this is true even before `run` has
   * noticed it.
   */
  isLeaseExpired(): boolean {
    return this.#now() - this.#acknowledgedAtMillis >= this.#options.leaseMillis
  }

  /** Returns the longest time for which the event loop has kept a heartbeat waiting, in milliseconds. */
  longestBlock(): number {
    return Math.max(this.#maxLagMillis, this.#now() - this.#wakeAtMillis)
  }

  /** When the lease is over, unless a heartbeat is acknowledged. */
  #endMillis(): number {
    const end = this.#acknowledgedAtMillis + this.#options.leaseMillis
    if (!this.#options.retriesAfterPause) return end
    return Math.max(end, (this.#unacknowledged[0] ?? Number.POSITIVE_INFINITY) + this.#periodMillis)
  }

  /**
   * Sends heartbeats until the lease is over. `heartbeat` returns whether it was acknowledged. The first is sent at
   * `firstMillis`.
   */
  run<R>(
    heartbeat: Effect.Effect<boolean, never, R>,
    firstMillis = this.#acknowledgedAtMillis + this.#periodMillis
  ): Effect.Effect<void, never, R> {
    return outsideTimeSlices(
      Effect.withFiber((fiber) => {
        const slices = timeSlicesOf(fiber)
        const send = (sentMillis: number) =>
          Effect.map(heartbeat, (isAcknowledged) => {
            if (!isAcknowledged) return
            this.#acknowledgedAtMillis = Math.max(this.#acknowledgedAtMillis, sentMillis)
            this.#unacknowledged = this.#unacknowledged.filter((millis) => millis > sentMillis)
            slices?.noteHeartbeat()
          })
        return Effect.acquireUseRelease(
          Effect.sync(() => slices?.protect(this)),
          () => this.#repeat(send, firstMillis),
          (unprotect) => Effect.sync(() => unprotect?.())
        )
      })
    )
  }

  #repeat<R>(send: (sentMillis: number) => Effect.Effect<void, never, R>, firstMillis: number) {
    return Effect.gen({ self: this }, function* () {
      for (let nextMillis = firstMillis; ;) {
        const dueMillis = Math.min(nextMillis, this.#endMillis())
        this.#maxLagMillis = this.longestBlock()
        this.#wakeAtMillis = Math.max(dueMillis, this.#now())
        yield* Effect.sleep(Math.max(0, dueMillis - this.#now()))
        this.#maxLagMillis = this.longestBlock()
        const now = this.#now()
        // A timer may fire a little early. It still counts as due.
        const reached = Math.max(now, dueMillis)
        this.#wakeAtMillis = Number.POSITIVE_INFINITY
        if (reached >= this.#endMillis()) return
        if (reached < nextMillis) continue
        nextMillis = now + this.#periodMillis
        this.#unacknowledged.push(now)
        yield* Effect.forkChild(Effect.timeoutOption(send(now), this.#options.leaseMillis), { startImmediately: true })
      }
    })
  }
}
