/**
 * Prevents starvation within one process. A transaction that has had several conflicts gets priority: commits that
 * would invalidate its reads wait until it ends. This affects fairness, never correctness.
 *
 * Several transactions can have priority concurrently, so a slow one does not delay those that compete for other keys.
 * They have an order, and a transaction waits only for those before it. So they can't deadlock. First come the
 * transactions that also have priority over other processes, by a cell in the store (`SharedPriority.ts`). They are in
 * the order of these cells, which is the same in all processes. The others follow in the order in which they have
 * asked.
 *
 * Measured in simulated time, with a store that is 1 ms away: a long transaction that competes with a busy writer
 * commits after 96 ms. Without local priority, it does not commit within 3 s.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import type { Write } from "../../core/commits/Commit.ts"
import type { Footprint } from "../../core/commits/Footprint.ts"
import type { Key } from "../../core/keys/Key.ts"
import { isHeartbeat } from "../../core/sessions/keepAliveCalls.ts"
import type { StoreClient } from "../client/StoreClient.ts"

/** The priority of one transaction. */
export interface Priority {
  /** The keys and ranges that the transaction reads, or has read in earlier attempts. */
  readonly reads: Footprint
  /** Key of the transaction's cell in `SharedPriority`, if it also has priority over other processes. */
  readonly sharedKey: Key | undefined
}

interface Request {
  readonly priority: Priority
  /** What the transaction writes, or has conflicted on. */
  readonly contested: Footprint
  /** What its priority cell lists, if it has asked for one. That may be more than it reads. */
  readonly cell: Footprint | undefined
  /** Set while the transaction waits. */
  grant: (() => void) | undefined
}

const hasEarlierCell = ({ sharedKey }: Priority, other: Pick<Priority, "sharedKey"> | undefined): boolean =>
  sharedKey !== undefined && (other?.sharedKey === undefined || sharedKey < other.sharedKey)

export class LocalPriority {
  /** The transactions of this engine that have priority or wait for it, in the order in which they have asked. */
  private readonly requests: Array<Request> = []
  /** Wakes the transactions whose commits wait for a change of priorities. */
  private change: Deferred.Deferred<void> | undefined = undefined
  /** The priorities of other processes, as `SharedPriority` has last read them. */
  private foreign: ReadonlyArray<Priority> = []
  private readonly engine: StoreClient

  constructor(engine: StoreClient) {
    this.engine = engine
  }

  /** Whether any transaction has priority. Always `false` once the store is closed, so that no commit waits. */
  get isInUse(): boolean {
    return (this.requests.length > 0 || this.foreign.length > 0) && !this.engine.isClosed
  }

  /** Whether a transaction of another process has priority. */
  get isInUseElsewhere(): boolean {
    return this.foreign.length > 0
  }

  /**
   * Whether a commit must wait, because a transaction with priority has read what it writes. `own` is the priority or
   * the turn of the transaction that commits.
   *
   * A heartbeat never waits. The priority of `runLocked` covers all keys, and may last longer than a session's lease.
   */
  blocks(own: Pick<Priority, "sharedKey"> | undefined, writes: ReadonlyArray<Write>): boolean {
    if (isHeartbeat(writes)) return false
    let hasAskedEarlier = true
    for (const { grant, priority } of this.requests) {
      if (priority === own) hasAskedEarlier = false
      const isBefore = hasEarlierCell(priority, own) || (hasAskedEarlier && own?.sharedKey === undefined)
      if (isBefore && grant === undefined && priority.reads.overlapsWrites(writes)) return true
    }
    return this.foreign.some((priority) => hasEarlierCell(priority, own) && priority.reads.overlapsWrites(writes))
  }

  /**
   * Waits until a transaction loses or changes its priority, from now on. Get it in the same step as the result of
   * `blocks`, because the fiber may yield before it runs the wait.
   */
  get changed(): Effect.Effect<void> {
    return this.isInUse ? Deferred.await((this.change ??= Deferred.makeUnsafe())) : Effect.void
  }

  /**
   * Gives a transaction priority, unless it has that already. If an earlier transaction with priority has read one of
   * its `contested` keys, this waits until that one has ended, because the next attempt could not commit anyway. The
   * caller must call `release`, also after an interruption.
   */
  acquire(priority: Priority, contested: Footprint, cell?: Footprint): Effect.Effect<void> {
    return Effect.callback<void>((resume) => {
      if (this.engine.isClosed || this.requests.some((each) => each.priority === priority)) return resume(Effect.void)
      const request: Request = { priority, contested, cell, grant: () => resume(Effect.void) }
      this.requests.push(request)
      this.grantIfFree(request)
    })
  }

  release(priority: Priority): void {
    const index = this.requests.findIndex((each) => each.priority === priority)
    if (index < 0) return
    this.requests.splice(index, 1)
    for (const request of this.requests.slice(index)) this.grantIfFree(request)
    this.wakeBlocked()
  }

  /** Sets the priorities of other processes. */
  setForeign(priorities: ReadonlyArray<Priority>): void {
    if (this.foreign.length === 0 && priorities.length === 0) return
    this.foreign = priorities
    this.wakeBlocked()
  }

  /** Called when the store was closed. Resumes all waiting transactions, whose next operation then fails. */
  close(): void {
    for (const { grant } of this.requests.splice(0)) grant?.()
    this.wakeBlocked()
  }

  /** Grants a waiting request, unless an earlier one is granted and has read one of its `contested` keys. */
  private grantIfFree(request: Request): void {
    const { cell, contested, grant } = request
    if (grant === undefined) return
    for (const earlier of this.requests) {
      if (earlier === request) {
        request.grant = undefined
        return grant()
      }
      if (earlier.grant !== undefined) continue
      if (contested.overlapsFootprint(earlier.priority.reads)) return
      // Its cell would wait behind the earlier one. Waiting here blocks no writer, and needs no renewals.
      if (cell !== undefined && earlier.cell?.overlapsFootprint(contested) === true) return
    }
  }

  /** Wakes the blocked commits, so that they check the priorities again. */
  wakeBlocked(): void {
    const { change } = this
    this.change = undefined
    if (change !== undefined) Deferred.doneUnsafe(change, Effect.void)
  }
}
