/**
 * Makes transactions of one process queue for keys that have had conflicts. Those that need such a key run one at a
 * time, oldest first. This affects speed and fairness, never correctness.
 *
 * Measured in simulated time, with a store that is 1 ms away: 64 fibers that change one key need 332 ms with these
 * queues, and 1,700 ms without.
 *
 * A slow transaction must not block the others, so it loses its key to the next transaction after `keyHoldMillis`.
 * Reading the clock for each key would be too slow. Instead a check runs every `keyHoldMillis` while transactions wait,
 * and takes the key from each holder that the previous check has already seen.
 *
 * Nothing tells a reader from a writer before its first write, so readers queue too. Many slow ones would keep a writer
 * waiting without end. So a transaction that has not written leaves the queue once readers have held it up for a few checks.
 *
 * Only keys with recent conflicts have a queue. All other transactions pay for one comparison.
 */
import * as Effect from "effect/Effect"
import type { Key } from "../../core/keys/Key.ts"
import type { StoreClient } from "../client/StoreClient.ts"

/** A transaction, over all its attempts. */
export interface QueuedTransaction {
  /** Counts the transactions of the engine in the order of their starts. A lower number is served first. */
  readonly startNumber: number
  /** Whether any of its attempts has written. */
  readonly isWriter: boolean
  /** The keys that the transaction holds. */
  readonly heldKeys: Array<Key>
}

interface Waiter {
  readonly transaction: QueuedTransaction
  readonly granted: () => void
  /** How many checks have found that it waits behind readers. */
  readerChecks: number
}

interface KeyQueue {
  readonly key: Key
  holder: QueuedTransaction | undefined
  /** Whether `expireHolders` has seen this holder. If so, its next run takes the key away. */
  wasChecked: boolean
  /** Whether a transaction that had not written has released the key to a waiter since the last check. */
  hadReader: boolean
  waiters: Array<Waiter>
  /** How many times in a row the key was released while nobody waited. */
  idleReleases: number
}

/** A queue is removed when its key was released more than so many times in a row while no transaction waited. */
const maxIdleReleases = 64
/** A writer that has to fetch its key looks like a slow reader. So it takes several checks to give up on a queue. */
const maxReaderChecks = 3
/** Idle queues are removed when there are this many queues, or twice as many as the last removal has left. */
const minQueuesToClean = 1024
/**
 * How many waiting transactions are resumed in one go. The rest are resumed in a later task, so that the stack stays
 * flat and other work can run.
 */
const maxResumed = 32

/** The queues of one engine. */
export class KeyQueues {
  /** Queues of the keys with recent conflicts. */
  private readonly queues = new Map<Key, KeyQueue>()
  /** Number of queues at which those without waiters are removed. */
  private maxQueues = minQueuesToClean
  private waiting = 0
  private isCheckingHolders = false
  private readonly ready: Array<() => void> = []
  private isResuming = false
  private readonly engine: StoreClient

  constructor(engine: StoreClient) {
    this.engine = engine
  }

  /** Number of keys that have a queue. */
  get size(): number {
    return this.queues.size
  }

  /** Makes transactions queue for `key` from now on. */
  startQueue(key: Key): void {
    const queue = this.queues.get(key)
    if (queue !== undefined) {
      queue.idleReleases = 0
      return
    }
    if (this.queues.size >= this.maxQueues) this.removeIdleQueues()
    this.queues.set(key, {
      key,
      holder: undefined,
      wasChecked: false,
      hadReader: false,
      waiters: [],
      idleReleases: 0
    })
  }

  /**
   * Removes the queues in which no transaction waits. Most keys have one conflict and are never used again, such as
   * those of items that were taken from a queue. Their queues would otherwise stay for ever.
   */
  private removeIdleQueues(): void {
    for (const { key, waiters } of this.queues.values()) if (waiters.length === 0) this.queues.delete(key)
    this.maxQueues = Math.max(minQueuesToClean, 2 * this.queues.size)
  }

  has(key: Key): boolean {
    return this.queues.has(key)
  }

  /** Takes a key if it has a queue. Returns what to wait for if others hold the key or wait for it. */
  take(key: Key, transaction: QueuedTransaction): Effect.Effect<void> | undefined {
    const queue = this.queues.get(key)
    if (queue === undefined || queue.holder === transaction) return undefined
    if (queue.holder !== undefined || queue.waiters.length > 0) return this.wait(key, transaction)
    queue.holder = transaction
    queue.wasChecked = false
    transaction.heldKeys.push(key)
    return undefined
  }

  private wait(key: Key, transaction: QueuedTransaction): Effect.Effect<void> {
    return Effect.callback<void>((resume) => {
      const queue = this.queues.get(key)
      if (queue === undefined || this.engine.isClosed) return resume(Effect.void)
      const waiter: Waiter = {
        transaction,
        readerChecks: 0,
        granted: () => {
          transaction.heldKeys.push(key)
          resume(Effect.void)
        }
      }
      let at = queue.waiters.length
      while (at > 0 && queue.waiters[at - 1]!.transaction.startNumber > transaction.startNumber) at--
      queue.waiters.splice(at, 0, waiter)
      this.waiting++
      if (queue.holder === undefined) {
        this.grantNext(queue)
        this.resumeGranted()
      } else if (!this.isCheckingHolders) {
        this.isCheckingHolders = true
        this.engine.repeat(this.engine.options.keyHoldMillis, () => this.expireHolders())
      }
      return Effect.sync(() => {
        const index = queue.waiters.indexOf(waiter)
        if (index < 0) return
        queue.waiters.splice(index, 1)
        this.waiting--
      })
    })
  }

  /** Releases all keys of a transaction. */
  release(transaction: QueuedTransaction): void {
    for (const key of transaction.heldKeys) {
      const queue = this.queues.get(key)
      if (queue === undefined || queue.holder !== transaction) continue
      queue.holder = undefined
      if (queue.waiters.length > 0) {
        queue.idleReleases = 0
        if (!transaction.isWriter) queue.hadReader = true
        this.grantNext(queue)
      } else if (++queue.idleReleases > maxIdleReleases) this.queues.delete(key)
    }
    transaction.heldKeys.length = 0
    this.resumeGranted()
  }

  /** Called when the store was closed. Resumes all waiting transactions, whose next operation then fails. */
  close(): void {
    for (const queue of this.queues.values()) while (queue.waiters.length > 0) this.grantNext(queue)
    for (const resume of this.ready.splice(0)) resume()
  }

  /**
   * Takes the key from each holder that the previous call has already seen. Returns whether transactions still wait.
   */
  private expireHolders(): boolean {
    for (const queue of this.queues.values()) {
      if (queue.hadReader || (queue.wasChecked && queue.holder?.isWriter === false)) this.releaseReaders(queue)
      if (queue.waiters.length === 0) continue
      if (queue.holder === undefined || queue.wasChecked) this.grantNext(queue)
      else queue.wasChecked = true
    }
    this.resumeGranted()
    this.isCheckingHolders = this.waiting > 0
    return this.isCheckingHolders
  }

  /** Resumes, without the key, the waiters that have not written and have waited behind readers for too long. */
  private releaseReaders(queue: KeyQueue): void {
    queue.hadReader = false
    queue.waiters = queue.waiters.filter((waiter) => {
      if (waiter.transaction.isWriter || ++waiter.readerChecks < maxReaderChecks) return true
      this.waiting--
      this.ready.push(waiter.granted)
      return false
    })
  }

  private grantNext(queue: KeyQueue): void {
    const next = queue.waiters.shift()
    if (next === undefined) return
    this.waiting--
    queue.holder = next.transaction
    queue.wasChecked = false
    this.ready.push(next.granted)
  }

  /** Resumes the transactions that were granted a key, in a loop instead of recursively. */
  private resumeGranted(): void {
    if (this.isResuming) return
    this.isResuming = true
    let resumed = 0
    try {
      for (let next = this.ready.shift(); next !== undefined; next = this.ready.shift()) {
        next()
        if (++resumed === maxResumed && this.ready.length > 0) {
          this.engine.fork(
            Effect.andThen(
              Effect.yieldNow,
              Effect.sync(() => this.resumeGranted())
            )
          )
          return
        }
      }
    } finally {
      this.isResuming = false
    }
  }
}
