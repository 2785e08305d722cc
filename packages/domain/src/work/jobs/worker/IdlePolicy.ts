/**
 * Decides how long an idle worker stays awake before it parks. The time from waking to parking is its active period
 * (`runWorker.ts`). Waking has a cost, and so has staying awake: four heartbeats in each lease, and the reads of the
 * ticks. The lengths of the earlier pauses between jobs predict which costs less.
 *
 * After a long pause, the active period is *brief*: it ends as soon as the queue is empty. After short pauses, the
 * worker waits one lease duration for further jobs. If the next pause is short again, it waits `maxIdleLeases` lease
 * durations.
 */
import type * as Clock from "effect/Clock"
import { monotonicMillis } from "../../../backend/time/StoreClock.ts"

/**
 * The longest wait for a job, in lease durations. By default that is 40 seconds, so one job a minute never keeps a
 * worker awake.
 */
export const maxIdleLeases = 4

/** The thresholds of the policy, which depend on how much waking costs a worker. */
export interface WakingCost {
  /**
   * A pause of this many lease durations counts as long: the heartbeats during it would cost as much as waking does.
   */
  readonly longPauseLeases: number
  /** This many short pauses in a row still lead to brief active periods. */
  readonly maxShortPauses: number
}

/**
 * For a worker that always runs ticks while it is awake. Waking is expensive: opening the session, becoming the
 * scheduler and waiting for jobs each take commits of their own.
 */
export const withTicks: WakingCost = { longPauseLeases: 3, maxShortPauses: 0 }

/**
 * For a worker that can run jobs without ticks. Waking is cheap, because a brief active period needs no extra commit.
 * But all parked workers race for each new job, and the job starts later.
 */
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
