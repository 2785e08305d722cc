/**
 * Decides how long an idle worker stays awake before it parks, which ends its active period (`runWorker.ts`). Waking
 * has a cost, and so has staying awake: four heartbeats in each lease, and the reads of the ticks. The pauses between
 * jobs so far tell which costs less.
 *
 * After a long pause, the active period is *brief*: it ends as soon as the queue is empty. After short pauses, the
 * worker waits one lease duration for further jobs. If the next pause is short again, it waits `maxIdleLeases`.
 */
import type * as Clock from "effect/Clock"
import { monotonicMillis } from "../../../backend/time/StoreClock.ts"

/**
 * The longest wait for a job, in lease durations. By default that is 40 seconds, so a job each minute never keeps it
 * awake.
 */
export const maxIdleLeases = 4

/** What waking costs a kind of worker. */
export interface WakingCost {
  /** A pause of this many lease durations is long. Its heartbeats would cost as much as waking does. */
  readonly longPauseLeases: number
  /** This many short pauses in a row still lead to brief active periods. */
  readonly maxShortPauses: number
}

/** The session, the scheduler's role and the wait for jobs each take commits of their own. */
export const withTicks: WakingCost = { longPauseLeases: 3, maxShortPauses: 0 }

/** A brief active period needs no commit of its own. But all parked workers race for its job, which starts later. */
export const withoutTicks: WakingCost = { longPauseLeases: 1 / 4, maxShortPauses: 2 }

export class IdlePolicy {
  private readonly clock: Clock.Clock
  private readonly cost: WakingCost
  private pausedSinceMillis = Number.NEGATIVE_INFINITY
  private shortPauses = 0

  constructor(clock: Clock.Clock, cost: WakingCost) {
    this.clock = clock
    this.cost = cost
  }

  /** Notes that an active period has ended, `quietMillis` after its last job. */
  endActivePeriod(quietMillis: number): void {
    this.pausedSinceMillis = monotonicMillis(this.clock) - quietMillis
  }

  /** Returns after how many idle lease durations the active period ends. 0 for a brief active period. */
  beginActivePeriod(leaseMillis: number): number {
    const { longPauseLeases, maxShortPauses } = this.cost
    const isLong = monotonicMillis(this.clock) - this.pausedSinceMillis >= longPauseLeases * leaseMillis
    this.shortPauses = isLong ? 0 : this.shortPauses + 1
    if (this.shortPauses <= maxShortPauses) return 0
    return this.shortPauses === maxShortPauses + 1 ? 1 : maxIdleLeases
  }
}
