/**
 * Keeps the slots that one transaction has reserved for its eager starts (`EagerStarts.ts`). At the transaction's end, it
 * starts the jobs that were committed, even if the caller is interrupted by then, and frees the other slots.
 *
 * Only Weft's own transactions have this participant. In a user's, the checks of a lease would cause conflicts.
 */
import type * as Exit from "effect/Exit"
import type { Key } from "../../../core/keys/Key.ts"
import { typeId } from "../../../core/typeId.ts"
import type * as Sessions from "../../../data/sessions/Sessions.ts"
import { asAttempt } from "../../../stm/kernel/Attempt.ts"
import type { Participant } from "../../../stm/kernel/Participant.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { JobMetadata } from "../stored/JobValue.ts"

/** A slot that an idle worker keeps free for one transaction. Exactly one of its methods must be called. */
export interface ReservedSlot<Job> {
  readonly session: Sessions.Session
  /** The worker's cell among the idle workers. */
  readonly idleKey: Key
  /** Whether other slots are in use. */
  readonly isBusy: boolean
  /** Starts the handler. Calls `onEnd` when that has ended or lost its lease, or if the worker has given the job back. */
  readonly start: (job: Job, onEnd: () => void) => void
  /** Frees the slot. Requeues `job` if the transaction has leased it in spite of its `exit`. */
  readonly cancel: (exit: Exit.Exit<unknown, unknown>, job: Job | undefined) => void
}

interface Lease<Job> {
  readonly slot: ReservedSlot<Job>
  /** Set once an attempt has leased the job. */
  job?: Job
  /** Set once that attempt has committed. */
  onEnd?: () => void
}

export class Leases implements Participant {
  static readonly is = typeId(this, "Leases")
  private readonly byJob = new Map<Key, Lease<any>>()
  /**
   * Priorities by queue, of which the lowest is the most urgent. The first counts in all attempts, so that a restart
   * ends.
   */
  private readonly firstWaiting = new Map<string, number>()
  private readonly lastLeased = new Map<string, number>()

  static of(tx: TxView): Leases | undefined {
    return asAttempt(tx).transaction.find(Leases.is)
  }

  beforeBody(): undefined {
    this.lastLeased.clear()
  }

  /** Returns the slot of a job. All attempts share it. */
  reserve<Job>(job: Key, reserve: () => ReservedSlot<Job> | undefined): Lease<Job> | undefined {
    const slot = this.byJob.has(job) ? undefined : reserve()
    if (slot !== undefined) this.byJob.set(job, { slot })
    return this.byJob.get(job)
  }

  /** Whether a job is more urgent than all that this transaction has left waiting in its queue. */
  overtakesNone(queue: string, priority: number): boolean {
    return priority < (this.firstWaiting.get(queue) ?? Infinity)
  }

  /** Restarts the transaction if a new job must wait, and a less urgent one has got a slot. */
  static noteJob(tx: TxView, queue: string, { priority, state }: JobMetadata): void {
    const leases = Leases.of(tx)
    if (leases === undefined) return
    const lastLeased = leases.lastLeased.get(queue) ?? -Infinity
    if (state === "active") leases.lastLeased.set(queue, Math.max(lastLeased, priority))
    else if (leases.overtakesNone(queue, priority)) {
      leases.firstWaiting.set(queue, priority)
      if (priority < lastLeased) tx.restart("a less urgent job had taken the last slot")
    }
  }

  afterEnd(exit: Exit.Exit<unknown, unknown>): void {
    for (const { job, onEnd, slot } of this.byJob.values()) {
      if (onEnd === undefined) slot.cancel(exit, job)
      // The caller continues first, as it does after any other add.
      else queueMicrotask(() => slot.start(job!, onEnd))
    }
    this.byJob.clear()
  }
}
