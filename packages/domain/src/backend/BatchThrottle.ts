/**
 * Keeps the reads or the commits of a client within what its server can do in time. It sizes each batch so that the server
 * answers within the `targetMillis` of its `backlog`, which also says how long the rest may wait for a batch.
 */
import type { Clock } from "effect/Clock"
import { Backlog } from "./Backlog.ts"

/** Each batch may have so many requests beyond its share. So clients that compete end up with equal shares (FAST TCP). */
const spareRequests = 2

/** A batch may have so many requests unless the server is known to be slow. */
const firstBatchLength = 16

/** A fast response proves little about a batch that is much larger, or has other requests. So the limit grows in steps. */
const maxGrowth = 4

export class BatchThrottle {
  readonly backlog: Backlog
  /** Requests that the next batch may have. */
  maxBatchLength = firstBatchLength
  readonly #clock: Clock

  constructor(maxQueueMillis: number, clock: Clock) {
    this.backlog = new Backlog(maxQueueMillis)
    this.#clock = clock
  }

  /** The monotonic time in milliseconds. */
  now(): number {
    return Number(this.#clock.monotonicTimeNanosUnsafe()) / 1e6
  }

  /** Records the response to a batch of `length` requests. `oldestSince`: when the oldest one that still waits has come. */
  answered(length: number, sentMillis: number, oldestSince: number | undefined): void {
    const now = this.now()
    const millis = Math.max(now - sentMillis, 0.001)
    if (length <= spareRequests) this.backlog.took(millis)
    const share = spareRequests + Math.floor((length * this.backlog.targetMillis) / millis)
    this.maxBatchLength = Math.min(share, Math.max(firstBatchLength, this.maxBatchLength, maxGrowth * length))
    this.backlog.end(length, now, oldestSince)
  }

  /** Records that the server has not done a batch. */
  refused(oldestSince: number | undefined): void {
    this.maxBatchLength = spareRequests
    this.backlog.end(0, this.now(), oldestSince)
  }
}
