/**
 * Keeps a change from waking all transactions that wait for the same thing, such as an item of a queue. All would run,
 * one would get the item, and the others would wait again. So they form a wait queue, and only its first transaction
 * waits for a change of the store. When that transaction has found something, the next transaction tries.
 *
 * Measured on a store in memory: 200 idle takers make 602 attempts with wait queues, and 20,201 without.
 */
import * as Effect from "effect/Effect"
import { typeId } from "../../core/typeId.ts"
import { WaitList } from "../../core/WaitList.ts"
import type { AbortReason } from "../kernel/AbortReason.ts"
import type { Participant } from "../kernel/Participant.ts"

/** A transaction that can join a wait queue. */
export interface QueuedTransaction {
  /** Identifies what the transaction waits for. Transactions with the same object share a wait queue. */
  readonly waitsFor: object | undefined
}

interface Next {
  readonly transaction: QueuedTransaction
  readonly resume: () => void
}

interface WaitQueue {
  first: QueuedTransaction
  readonly others: WaitList<Next>
}

/** The wait queues of one engine. */
export class WaitQueues {
  private readonly queues = new Map<object, WaitQueue>()

  get size(): number {
    return this.queues.size
  }

  /** Returns how many transactions wait behind the first one. */
  countBehind(waitsFor: object): number {
    return this.queues.get(waitsFor)?.others.length ?? 0
  }

  /**
   * Adds a transaction to its wait queue. Returns `undefined` if the transaction is the first, or has no wait queue. It
   * must then wait for a change of the store. Otherwise returns an effect that ends when the transaction has become the
   * first, and must run again.
   */
  join(transaction: QueuedTransaction): Effect.Effect<void> | undefined {
    const name = transaction.waitsFor
    if (name === undefined || this.isFirst(name, transaction)) return undefined
    return Effect.callback((resume) => {
      // The first transaction may have left since the check above.
      if (this.isFirst(name, transaction)) return resume(Effect.void)
      const { others } = this.queues.get(name)!
      const position = others.push({ transaction, resume: () => resume(Effect.void) })
      return Effect.sync(() => others.remove(position))
    })
  }

  /**
   * Whether a transaction is the first of a wait queue. If there is no such queue, creates it with this transaction as
   * its first.
   */
  private isFirst(name: object, transaction: QueuedTransaction): boolean {
    const queue = this.queues.get(name)
    if (queue === undefined) this.queues.set(name, { first: transaction, others: new WaitList() })
    return queue === undefined || queue.first === transaction
  }

  /**
   * Called when a transaction has found what it waited for, or gives up. If it was the first of its wait queue, resumes
   * the next transaction.
   */
  leave(transaction: QueuedTransaction): void {
    const name = transaction.waitsFor
    const queue = name === undefined ? undefined : this.queues.get(name)
    if (queue?.first !== transaction) return
    const next = queue.others.shift()
    if (next === undefined) {
      this.queues.delete(name!)
      return
    }
    // The next transaction becomes the first now, before it resumes. If it is interrupted in between, its own `leave`
    // then wakes the next one, and the queue does not get stuck.
    queue.first = next.transaction
    queueMicrotask(next.resume)
  }
}

/** Makes a transaction wait in a wait queue instead of waiting for a change itself (`operations/waits.ts`). */
export class QueuedWait implements QueuedTransaction, Participant {
  static readonly is = typeId(this, "QueuedWait")
  private readonly queues: WaitQueues
  readonly waitsFor: object

  constructor(queues: WaitQueues, waitsFor: object) {
    this.queues = queues
    this.waitsFor = waitsFor
  }

  aroundWait(wait: Effect.Effect<void, unknown>, { _tag }: AbortReason): Effect.Effect<void, unknown> {
    return _tag === "Wait" ? (this.queues.join(this) ?? wait) : wait
  }

  leave(): void {
    this.queues.leave(this)
  }

  afterEnd(): void {
    this.leave()
  }
}
