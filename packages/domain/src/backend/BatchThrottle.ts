/**
 * Limits the batches of reads or commits that a client sends to a server. Each batch is sized so that the server
 * responds to it within `backlog.targetMillis`. The requests that don't fit wait in the client, for as long as
 * `backlog` allows.
 */
import type { Clock } from "effect/Clock"
import { Backlog } from "./Backlog.ts"

/**
 * Each batch may have this many requests more than the last response time justifies. The addition matters more for a
 * client with small batches, so competing clients end up with equal shares, as in FAST TCP.
 */
const additiveIncrease = 2

/** A batch may have this many requests unless the server is known to be slow. */
const firstBatchLength = 16

/**
 * A fast response to a small batch says little about a much larger batch. So the limit grows to at most this many times
 * the length of the last batch.
 */
const maxGrowth = 4

export class BatchThrottle {
  readonly backlog: Backlog
  /** Requests that the next batch may have. */
  maxBatchLength = firstBatchLength
  private readonly clock: Clock

  constructor(maxQueueMillis: number, clock: Clock) {
    this.backlog = new Backlog(maxQueueMillis)
    this.clock = clock
  }

  /** The monotonic time in milliseconds. */
  now(): number {
    return Number(this.clock.monotonicTimeNanosUnsafe()) / 1e6
  }

  /**
   * Records the response to a batch of `length` requests. `oldestSince` is the arrival time of the oldest request that
   * still waits. `load` also counts the requests that were in flight before the batch, because it has waited for them.
   */
  recordResponse(length: number, sentMillis: number, oldestSince: number | undefined, load = length): void {
    const now = this.now()
    const millis = Math.max(now - sentMillis, 0.001)
    if (load <= additiveIncrease) this.backlog.took(millis)
    const targetLength = additiveIncrease + Math.floor((load * this.backlog.targetMillis) / millis)
    this.maxBatchLength = Math.min(targetLength, Math.max(firstBatchLength, this.maxBatchLength, maxGrowth * load))
    this.backlog.end(length, now, oldestSince)
  }

  /** Records that the server has not processed a batch. */
  refused(oldestSince: number | undefined): void {
    this.maxBatchLength = additiveIncrease
    this.backlog.end(0, this.now(), oldestSince)
  }
}
