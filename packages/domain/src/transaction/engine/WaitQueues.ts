/**
 * Wait queues of transactions that wait for the same, of which each takes a part. For example, each waits for one item
 * of a queue. Only the first of a wait queue waits for a change of the store. When it has found something, the next one
 * looks. So a change wakes as many as it has something for, however many wait.
 */
import * as Effect from "effect/Effect"
import { WaitList } from "../../core/WaitList.ts"

/** A transaction that can join a wait queue. */
export interface QueuedTransaction {
  /** Identifies what it waits for. */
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

  /**
   * Joins the wait queue of a transaction. Returns `undefined` if it is the first, and waits for a change itself. Otherwise
   * returns what to wait for. After that it is the first, and must look again.
   */
  join(transaction: QueuedTransaction): Effect.Effect<void> | undefined {
    const name = transaction.waitsFor
    if (name === undefined || this.isFirst(name, transaction)) return undefined
    return Effect.callback((resume) => {
      // The first one may have left since the check above.
      if (this.isFirst(name, transaction)) return resume(Effect.void)
      const { others } = this.queues.get(name)!
      const position = others.push({ transaction, resume: () => resume(Effect.void) })
      return Effect.sync(() => others.remove(position))
    })
  }

  /** Whether a transaction is the first of a wait queue. It is from now on if there was none. */
  private isFirst(name: object, transaction: QueuedTransaction): boolean {
    const queue = this.queues.get(name)
    if (queue === undefined) this.queues.set(name, { first: transaction, others: new WaitList() })
    return queue === undefined || queue.first === transaction
  }

  /** Called when a transaction has found what it waited for, or gives up. The next one looks. */
  leave(transaction: QueuedTransaction): void {
    const name = transaction.waitsFor
    const queue = name === undefined ? undefined : this.queues.get(name)
    if (queue?.first !== transaction) return
    const next = queue.others.shift()
    if (next === undefined) {
      this.queues.delete(name!)
      return
    }
    // It is the first at once. If it is interrupted before it can look, it leaves, too.
    queue.first = next.transaction
    queueMicrotask(next.resume)
  }
}
