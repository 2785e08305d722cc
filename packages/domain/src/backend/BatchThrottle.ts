/**
 * Keeps the reads or the commits of a client within what its server can do in time. It sizes each batch so that the server
 * answers within about `maxQueueMillis`. Its `backlog` says how long the rest may wait for a batch.
 */
import type { Clock } from "effect/Clock"
import { Backlog } from "./Backlog.ts"

/** Each batch may have so many requests beyond its share. So clients that compete end up with equal shares (FAST TCP). */
const spareRequests = 2

/** Requests of the first batch, before the speed of the server is known. */
const firstBatchLength = 64

export class BatchThrottle {
  readonly backlog: Backlog
  /** Requests that the next batch may have. */
  maxBatchLength = firstBatchLength
  readonly #clock: Clock
  /** The fastest response to a small batch. That much of each response is the distance to the store, and not load. */
  #minMillis: number | undefined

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
    if (length <= spareRequests) this.#minMillis = Math.min(this.#minMillis ?? millis, millis)
    const share = (length * (this.backlog.maxQueueMillis + (this.#minMillis ?? 0))) / millis
    this.maxBatchLength = spareRequests + Math.floor(share)
    this.backlog.end(length, now, oldestSince)
  }

  /** Records that the server has not done a batch. */
  refused(oldestSince: number | undefined): void {
    this.maxBatchLength = spareRequests
    this.backlog.end(0, this.now(), oldestSince)
  }
}
