/**
 * Prevents starvation within one process. A transaction that has lost several times gets priority: commits that would
 * invalidate its reads wait until it ends. This affects fairness, never correctness.
 *
 * One transaction of the engine has local priority at a time, the oldest first. Its priority protects what it has read
 * in failed attempts, and all that it reads now.
 *
 * A holder that hangs must not block the others. So while they wait, a holder that reads nothing new for
 * `priorityHoldMillis` loses its priority. After `maxRenewals` times as long, every holder loses it.
 *
 * Measured in simulated time, with a store that is 1 ms away: a long transaction beside a busy writer commits after 96
 * ms. Without local priority, it does not commit within 3 s.
 */
import * as Effect from "effect/Effect"
import type { Write } from "../../core/commits/Commit.ts"
import type { Footprint } from "../../core/commits/Footprint.ts"
import type { Key } from "../../core/keys/Key.ts"
import { isHeartbeat } from "../../core/sessions/upkeep.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { QueuedTransaction } from "./KeyQueues.ts"

/** A transaction that can have priority. */
export interface PrioritizedTransaction extends QueuedTransaction {
  /** The keys and ranges that the transaction reads, or has read in earlier attempts. */
  readonly footprint: Footprint | undefined
  /** Number of reads in the running attempt. While it grows, the transaction makes progress. */
  readonly reads: number
  /** Key of the transaction's cell in `SharedPriority`, if it also has priority over other processes. */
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
  /** Whether `expireHolder` has seen this holder. `checkedReads` is the holder's number of reads at that time. */
  private wasChecked = false
  private checkedReads = 0
  private renewals = 0
  private readonly queue: Array<Queued> = []
  /** Wakes the transactions whose commits wait for a change of priorities. */
  private readonly blocked: Set<() => void> = new Set()
  /** The read sets of the transactions in other processes that have priority. */
  private foreignFootprints: ReadonlyArray<Footprint> = []
  private isCheckingHolder = false
  private readonly engine: StoreClient

  constructor(engine: StoreClient) {
    this.engine = engine
  }

  /** Whether any transaction has priority. Always `false` once the store is closed, so that no commit waits. */
  get isInUse(): boolean {
    return (this.holder !== undefined || this.foreignFootprints.length > 0) && !this.engine.isClosed
  }

  /** Whether a transaction of another process has priority. */
  get isInUseElsewhere(): boolean {
    return this.foreignFootprints.length > 0
  }

  /**
   * Whether the commit of `by` must wait, because a transaction with priority has read what `by` writes.
   *
   * If `by` has a priority cell itself, the read sets of other processes don't count. `by` has already waited for the
   * cells before its own, and the later cells wait for `by`.
   *
   * A priority may cover all keys, and on a slow store it may last longer than a lease. So a heartbeat never waits.
   */
  blocks(by: PrioritizedTransaction, writes: ReadonlyArray<Write>): boolean {
    if (isHeartbeat(writes)) return false
    if (this.holder !== undefined && this.holder !== by && this.holder.footprint?.overlapsWrites(writes) === true)
      return true
    return by.sharedKey === undefined && this.foreignFootprints.some((footprint) => footprint.overlapsWrites(writes))
  }

  /** Waits until a transaction loses or changes its priority. Ends at once if none has priority any more. */
  readonly changed: Effect.Effect<void> = Effect.callback<void>((resume) => {
    // The holder may have ended between the caller's check of `blocks` and this wait. Nothing would wake the caller
    // then.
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

  /** Called when the store was closed. Resumes all waiting transactions, whose next operation then fails. */
  close(): void {
    for (const { granted } of this.queue.splice(0)) granted()
    this.wakeBlocked()
  }

  /**
   * Takes priority from a holder that has read nothing new since the previous call. Returns whether transactions still
   * wait.
   */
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
