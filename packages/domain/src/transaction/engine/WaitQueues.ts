/**
 * Lines of transactions that wait for the same, of which each takes a part. For example, each waits for one item of a
 * queue. Only the first of a line waits for a change of the store. When it has found something, the next one looks. So a
 * change wakes as many as it has something for, however many wait.
 */
import * as Effect from "effect/Effect"

/** A transaction that can stand in a line. */
export interface TransactionInLine {
  /** Identifies what it waits for. */
  readonly line: object | undefined
}

interface Next {
  readonly transaction: TransactionInLine
  readonly resume: () => void
}

interface Line {
  first: TransactionInLine
  readonly others: Array<Next>
}

/** The lines of one engine. */
export class WaitQueues {
  private readonly lines = new Map<object, Line>()

  get size(): number {
    return this.lines.size
  }

  /**
   * Joins the line of a transaction. Returns `undefined` if it is the first, and waits for a change itself. Otherwise
   * returns what to wait for. After that it is the first, and must look again.
   */
  join(transaction: TransactionInLine): Effect.Effect<void> | undefined {
    const name = transaction.line
    if (name === undefined || this.isFirst(name, transaction)) return undefined
    return Effect.callback((resume) => {
      // The first one may have left since the check above.
      if (this.isFirst(name, transaction)) return resume(Effect.void)
      const { others } = this.lines.get(name)!
      const next: Next = { transaction, resume: () => resume(Effect.void) }
      others.push(next)
      return Effect.sync(() => {
        const index = others.indexOf(next)
        if (index >= 0) others.splice(index, 1)
      })
    })
  }

  /** Whether a transaction is the first of a line. It is from now on if there was none. */
  private isFirst(name: object, transaction: TransactionInLine): boolean {
    const line = this.lines.get(name)
    if (line === undefined) this.lines.set(name, { first: transaction, others: [] })
    return line === undefined || line.first === transaction
  }

  /** Called when a transaction has found what it waited for, or gives up. The next one looks. */
  leave(transaction: TransactionInLine): void {
    const name = transaction.line
    const line = name === undefined ? undefined : this.lines.get(name)
    if (line?.first !== transaction) return
    const next = line.others.shift()
    if (next === undefined) {
      this.lines.delete(name!)
      return
    }
    // It is the first at once. If it is interrupted before it can look, it leaves, too.
    line.first = next.transaction
    queueMicrotask(next.resume)
  }
}
