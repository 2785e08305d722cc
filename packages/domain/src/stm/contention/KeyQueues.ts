/**
 * Makes transactions of one process queue for keys that have had conflicts. Transactions that need such a key run one
 * at a time, oldest first. This affects speed and fairness, never correctness.
 *
 * Measured in simulated time, with a store that is 1 ms away: 64 fibers that change one key need 332 ms with these
 * queues, and 1,700 ms without.
 *
 * A slow transaction must not block the others, so it loses its key to the next transaction after `keyHoldTime`.
 * Reading the clock for each key would be too slow. Instead a check runs every `keyHoldTime` while transactions wait,
 * and takes the key from each holder that the previous check has already seen.
 *
 * A reader can't be told from a writer before its first write, so readers queue too. Many slow readers could then keep
 * a writer waiting without end. So a waiter that has not written continues without the key, once it has waited behind
 * readers for a few checks.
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

class KeyQueue {
  holder: QueuedTransaction | undefined = undefined
  /** Whether `expireHolders` has seen this holder. If so, its next run takes the key away. */
  wasChecked = false
  /** Whether a transaction that had not written has released the key to a waiter since the last check. */
  hadReader = false
  waiters: Array<Waiter> = []
  /** How many times in a row the key was released while nobody waited. */
  idleReleases = 0
}

/** A queue is removed when its key was released more than this many times in a row while no transaction waited. */
const maxIdleReleases = 64
/**
 * Most keys have one conflict and are never used again. So all queues without waiters are removed when there are this
 * many of them.
 */
const maxIdleQueues = 1024
/**
 * After this many checks behind readers, a waiter that has not written continues without the key. One check would be
 * too few, because a writer that has to fetch its key looks like a slow reader at first.
 */
const maxReaderChecks = 3
/** How many waiting transactions are resumed in one task, so that other work can run. */
const maxResumed = 32

/** The queues of one engine. */
export class KeyQueues {
  /** Queues of the keys with recent conflicts. */
  private readonly queues = new Map<Key, KeyQueue>()
  /** The queues that have had waiters since the last check. The checks run while there are any. */
  private readonly awaited = new Set<KeyQueue>()
  /** Resumes the transactions that were granted their key, or may continue without it. `resumeGranted` calls these. */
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
    const { awaited, queues } = this
    if (queues.size - awaited.size >= maxIdleQueues)
      for (const [idle, queue] of queues) if (!awaited.has(queue)) queues.delete(idle)
    const queue = queues.get(key) ?? new KeyQueue()
    queue.idleReleases = 0
    queues.set(key, queue)
  }

  has(key: Key): boolean {
    return this.queues.has(key)
  }

  /** Takes a key if it has a queue. Returns what to wait for if another transaction holds the key. */
  take(key: Key, transaction: QueuedTransaction): Effect.Effect<void> | undefined {
    const queue = this.queues.get(key)
    if (queue === undefined || queue.holder === transaction || this.engine.isClosed) return undefined
    if (queue.holder !== undefined) return this.wait(key, transaction)
    queue.holder = transaction
    queue.wasChecked = false
    transaction.heldKeys.push(key)
    return undefined
  }

  private wait(key: Key, transaction: QueuedTransaction): Effect.Effect<void> {
    return Effect.callback<void>((resume) => {
      // The holder may have released the key since `take`.
      if (this.take(key, transaction) === undefined) return resume(Effect.void)
      const queue = this.queues.get(key)!
      const granted = () => {
        transaction.heldKeys.push(key)
        resume(Effect.void)
      }
      const waiter: Waiter = { transaction, granted, readerChecks: 0 }
      const older = queue.waiters.findLastIndex((other) => other.transaction.startNumber <= transaction.startNumber)
      queue.waiters.splice(older + 1, 0, waiter)
      if (this.awaited.size === 0) this.engine.repeat(this.engine.options.keyHoldMillis, () => this.expireHolders())
      this.awaited.add(queue)
      return Effect.sync(() => {
        const index = queue.waiters.indexOf(waiter)
        if (index >= 0) queue.waiters.splice(index, 1)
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
    for (const queue of this.awaited) while (queue.waiters.length > 0) this.grantNext(queue)
    for (const resume of this.ready.splice(0)) resume()
  }

  /**
   * Takes the key from each holder that the previous call has already seen. Returns whether the checks must continue.
   */
  private expireHolders(): boolean {
    for (const queue of this.awaited) {
      if (queue.hadReader || (queue.wasChecked && queue.holder?.isWriter === false)) this.releaseReaders(queue)
      if (queue.waiters.length === 0) this.awaited.delete(queue)
      else if (queue.wasChecked) this.grantNext(queue)
      else queue.wasChecked = true
    }
    // A resumed transaction may wait again. If no queue is left now, that wait starts checks of its own.
    const continues = this.awaited.size > 0
    this.resumeGranted()
    return continues
  }

  /** Resumes, without the key, the waiters that have not written and have waited behind readers for too long. */
  private releaseReaders(queue: KeyQueue): void {
    queue.hadReader = false
    queue.waiters = queue.waiters.filter((waiter) => {
      if (waiter.transaction.isWriter || ++waiter.readerChecks < maxReaderChecks) return true
      this.ready.push(waiter.granted)
      return false
    })
  }

  private grantNext(queue: KeyQueue): void {
    const next = queue.waiters.shift()!
    queue.holder = next.transaction
    queue.wasChecked = false
    this.ready.push(next.granted)
  }

  /**
   * Resumes the transactions in `ready`. A resumed transaction mostly releases its key before it returns, which grants
   * the next one. So this is a loop instead of a recursion, which keeps the stack flat.
   */
  private resumeGranted(): void {
    if (this.isResuming) return
    this.isResuming = true
    try {
      for (let resumed = 0; resumed < maxResumed && this.ready.length > 0; resumed++) this.ready.shift()!()
    } finally {
      this.isResuming = false
    }
    if (this.ready.length > 0) this.engine.fork(Effect.map(Effect.yieldNow, () => this.resumeGranted()))
  }
}
