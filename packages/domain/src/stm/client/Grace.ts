/**
 * Limits how long a caller that is about to end still waits for its store: for the outcome of a commit, a requeue or a
 * release. Each open store and each client has one `Grace`.
 *
 * Finalizers run one after the other, in many fibers. If each had a timer of its own, a silent store would hold a
 * program up for the sum of them. So the waits share one *grace period*. A wait ends as soon as any of these three
 * times reaches that period:
 *
 * - the total time of consecutive waits since the store last responded to a write. Waits are consecutive if less than
 *   `maxGapMillis` lies between them;
 * - the time of all waits of one interrupted fiber, which matters if the store is only slow;
 * - the time since the store began to close.
 *
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import type * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type { OutageLog } from "../../backend/OutageLog.ts"
import { isTestClock, monotonicMillis } from "../../backend/time/StoreClock.ts"
import { type AnyFiber, isInterrupted } from "../interop/fibers.ts"
import { unlessCutOff } from "./cutOff.ts"

/** The grace period of a client, and the default of `commitGracePeriod`. */
export const defaultGraceMillis = 5_000

/**
 * If nothing has waited for this time, the store may have recovered unnoticed. The next wait then begins a new grace
 * period.
 */
const maxGapMillis = 1_000

interface Owner {
  readonly graceMillis: number
  readonly clock: Clock.Clock
  readonly log: OutageLog
  readonly isClosing?: () => boolean
}

export class Grace {
  private readonly owner: Owner
  private waits = 0
  private lastEndMillis = -Infinity
  /** Since when callers have waited without a response from the store. The time between two waits does not count. */
  private silentSinceMillis = 0
  private closingSinceMillis = Infinity
  /** How long each interrupted fiber has waited. */
  private readonly spentMillis = new WeakMap<AnyFiber, number>()
  private readonly requeues = new Set<AnyFiber>()

  constructor(owner: Owner) {
    this.owner = owner
  }

  /** Called when the store has responded to a write. Reads don't count, because a store may serve only those. */
  noteResponse(): void {
    this.owner.log.isDown = false
    if (this.waits > 0) this.silentSinceMillis = this.now()
    else this.lastEndMillis = -Infinity
  }

  /**
   * Runs `self` until the grace period is over, or the caller's session has ended (`cutOff.ts`). Then interrupts
   * `self`, and runs `orElse`.
   */
  wait<A, E, R, B, E2>(self: Effect.Effect<A, E, R>, orElse: Effect.Effect<B, E2>): Effect.Effect<A | B, E | E2, R> {
    return Effect.withFiber((fiber: AnyFiber) => {
      const spentMillis = this.spentMillis.get(fiber) ?? 0
      const expiry = unlessCutOff(this.sleepUntilDeadline(this.owner.graceMillis - spentMillis), Effect.void)
      return Effect.acquireUseRelease(
        Effect.sync(() => this.begin()),
        () => Effect.raceFirst(self, Effect.andThen(expiry, orElse)),
        (beginMillis) => Effect.sync(() => this.end(fiber, beginMillis - spentMillis))
      )
    })
  }

  /**
   * Like `wait`, for work that may be left out, such as a release that the end of the session would also make. In a
   * known outage, it skips `self`.
   */
  waitUnlessDown<A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A | undefined, E, R> {
    return Effect.suspend(() => (this.isOver ? Effect.undefined : this.wait(self, Effect.undefined)))
  }

  /** Whether the store is known to be down, or a wait that begins now would have no time. */
  get isOver(): boolean {
    const atMillis = this.waits > 0 ? this.now() : this.lastEndMillis
    return this.owner.log.isDown || (this.isConsecutive() && this.leftMillis(atMillis) <= 0)
  }

  /**
   * Makes closing wait for a fiber that requeues items. They were taken without a lease, so nothing else would bring
   * them back. A client also adds the withdrawals of its calls.
   */
  addRequeue<F extends AnyFiber>(fiber: F): F {
    this.requeues.add(fiber)
    fiber.addObserver(() => this.requeues.delete(fiber))
    return fiber
  }

  /** Waits for the requeues until the deadline of closing, even in an outage. Returns whether all have ended. */
  readonly close: Effect.Effect<boolean> = Effect.clockWith((clock) => {
    this.beginClosing()
    const hasEnded = () => this.requeues.size === 0
    // A `TestClock` stands still while a store closes, so no time limit would end the wait.
    if (hasEnded() || isTestClock(clock)) return Effect.sync(hasEnded)
    const all: Effect.Effect<void> = Effect.suspend(() =>
      hasEnded() ? Effect.void : Effect.andThen(Fiber.awaitAll([...this.requeues]), all)
    )
    const leftMillis = this.closingSinceMillis + this.owner.graceMillis - this.now()
    return Effect.map(Effect.timeoutOption(all, Math.max(0, leftMillis)), hasEnded)
  })

  private now(): number {
    return monotonicMillis(this.owner.clock)
  }

  private isConsecutive(): boolean {
    return this.waits > 0 || this.now() - this.lastEndMillis < maxGapMillis
  }

  /**
   * Returns how much of the grace period is left. A timer may fire a little early, so less than a millisecond counts as
   * nothing.
   */
  private leftMillis(atMillis = this.now()): number {
    const sinceMillis = Math.min(this.silentSinceMillis, this.closingSinceMillis)
    return this.owner.graceMillis - Math.ceil(atMillis - sinceMillis)
  }

  private beginClosing(): void {
    this.closingSinceMillis = Math.min(this.closingSinceMillis, this.now())
  }

  private begin(): number {
    const nowMillis = this.now()
    if (!this.isConsecutive()) this.silentSinceMillis = nowMillis
    else if (this.waits === 0) this.silentSinceMillis += nowMillis - this.lastEndMillis
    if (this.owner.isClosing?.() === true) this.beginClosing()
    this.waits++
    return nowMillis
  }

  private end(fiber: AnyFiber, sinceMillis: number): void {
    this.waits--
    this.lastEndMillis = this.now()
    if (isInterrupted(fiber)) this.spentMillis.set(fiber, this.lastEndMillis - sinceMillis)
  }

  /** Sleeps until the shared deadline, which a response may move, but at most for `maxMillis`. */
  private sleepUntilDeadline(maxMillis: number): Effect.Effect<void> {
    return Effect.suspend(() => {
      const millis = Math.min(maxMillis, this.leftMillis())
      return millis <= 0
        ? Effect.void
        : Effect.andThen(Effect.sleep(millis), this.sleepUntilDeadline(maxMillis - millis))
    })
  }
}
