/**
 * Prevents starvation within one process. A transaction that has lost several times gets priority: commits that would
 * invalidate its reads wait until it ends. This affects fairness, never correctness.
 *
 * One transaction of the engine has local priority at a time, the oldest first. It protects what the transaction read
 * in failed attempts and all that it reads now. While others wait, a holder that reads nothing new for
 * `priorityHoldMillis` loses its priority. After `maxRenewals` times as long, every holder does.
 */
import * as Effect from "effect/Effect"
import type { Write } from "../../core/commits/Commit.ts"
import type { Footprint } from "../../core/commits/Footprint.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { QueuedTransaction } from "./KeyQueues.ts"
import type { StoreClient } from "./StoreClient.ts"

/** A transaction that can have priority. */
export interface PrioritizedTransaction extends QueuedTransaction {
  /** The keys and ranges that it reads or has read. */
  readonly footprint: Footprint | undefined
  /** Number of reads in the running attempt. While it grows, the transaction makes progress. */
  readonly reads: number
  /** Key of its priority cell, if it also has priority over other processes. */
  readonly sharedKey: Key | undefined
}

/** How many times a holder that makes progress keeps its priority for another `priorityHoldMillis`. */
const maxRenewals = 30

interface Queued {
  readonly transaction: PrioritizedTransaction
  readonly granted: () => void
}

export class LocalPriority {
  private holder: PrioritizedTransaction | undefined = undefined
  /** Whether a check has seen this holder, and how much it had read then. */
  private wasChecked = false
  private checkedReads = 0
  private renewals = 0
  private readonly queue: Array<Queued> = []
  /** Wakes the transactions whose commits wait for a change of priorities. */
  private readonly blocked: Set<() => void> = new Set()
  /** What transactions of other processes protect by their priority. */
  private foreignFootprints: ReadonlyArray<Footprint> = []
  private isCheckingHolder = false
  private readonly engine: StoreClient

  constructor(engine: StoreClient) {
    this.engine = engine
  }

  /** Whether any transaction has priority. None has in a closed store. */
  get isInUse(): boolean {
    return (this.holder !== undefined || this.foreignFootprints.length > 0) && !this.engine.isClosed
  }

  /**
   * Whether a transaction with priority has read what `by` wants to write. If `by` has a priority cell, it has already
   * waited for the earlier ones.
   */
  blocks(by: PrioritizedTransaction, writes: ReadonlyArray<Write>): boolean {
    if (this.holder !== undefined && this.holder !== by && this.holder.footprint?.overlapsWrites(writes) === true)
      return true
    return by.sharedKey === undefined && this.foreignFootprints.some((footprint) => footprint.overlapsWrites(writes))
  }

  /** Waits until a transaction loses or changes its priority. Ends at once if none has priority any more. */
  readonly changed: Effect.Effect<void> = Effect.callback<void>((resume) => {
    // The scheduler may have paused the caller since it found that it is blocked.
    if (!this.isInUse) return resume(Effect.void)
    const wake = (): void => resume(Effect.void)
    this.blocked.add(wake)
    this.startCheckingHolder()
    return Effect.sync(() => {
      this.blocked.delete(wake)
    })
  })

  /** Waits for local priority and takes it. */
  acquire(transaction: PrioritizedTransaction): Effect.Effect<void> {
    return Effect.callback<void>((resume) => {
      if (this.holder === undefined || this.holder === transaction || this.engine.isClosed) {
        this.holder = transaction
        this.wasChecked = false
        this.renewals = 0
        resume(Effect.void)
        return undefined
      }
      const queued: Queued = { transaction, granted: () => resume(Effect.void) }
      let at = this.queue.length
      while (at > 0 && this.queue[at - 1]!.transaction.startNumber > transaction.startNumber) at--
      this.queue.splice(at, 0, queued)
      this.startCheckingHolder()
      return Effect.sync(() => {
        const index = this.queue.indexOf(queued)
        if (index >= 0) this.queue.splice(index, 1)
      })
    })
  }

  release(transaction: PrioritizedTransaction): void {
    if (this.holder === transaction) this.grantNext()
  }

  /** Sets the read sets that have priority in other processes. */
  setForeignFootprints(footprints: ReadonlyArray<Footprint>): void {
    if (this.foreignFootprints.length === 0 && footprints.length === 0) return
    this.foreignFootprints = footprints
    this.wakeBlocked()
  }

  /** Called when the store was closed. Nobody waits any more, and further operations fail. */
  close(): void {
    for (const { granted } of this.queue.splice(0)) granted()
    this.wakeBlocked()
  }

  /** Takes priority from a holder that has made no progress since the last check. Returns `false` when nobody waits. */
  private expireHolder(): boolean {
    const { holder } = this
    const hasProgressed = holder !== undefined && holder.reads !== this.checkedReads && this.renewals++ < maxRenewals
    if (holder !== undefined && this.wasChecked && !hasProgressed) this.grantNext()
    else {
      this.wasChecked = true
      this.checkedReads = holder?.reads ?? 0
    }
    this.isCheckingHolder = this.queue.length > 0 || (this.holder !== undefined && this.blocked.size > 0)
    return this.isCheckingHolder
  }

  private grantNext(): void {
    const next = this.queue.shift()
    this.holder = next?.transaction
    this.wasChecked = false
    this.renewals = 0
    next?.granted()
    this.wakeBlocked()
  }

  private wakeBlocked(): void {
    const blocked = [...this.blocked]
    this.blocked.clear()
    for (const wake of blocked) wake()
  }

  private startCheckingHolder(): void {
    if (this.isCheckingHolder || this.holder === undefined) return
    this.isCheckingHolder = true
    this.engine.repeat(this.engine.options.priorityHoldMillis, () => this.expireHolder())
  }
}
