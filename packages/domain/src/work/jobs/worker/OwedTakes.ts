/** Lets a worker alternate between the two priorities of a pair (`fairPriority`). More urgent jobs still come first. */
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { JobCells } from "../stored/JobCells.ts"

export class OwedTakes {
  /** For each priority that has had its turn, the priority that it owes a take. */
  private readonly debts = new Map<number, number>()

  /** Returns the priority to which this take is owed, if such a job waits, and none more urgent than its pair. */
  next(tx: TxView, cells: JobCells): number | undefined {
    if (this.debts.size === 0) return undefined
    const all = Array.from(this.debts, ([debtor, owed]) => {
      const urgent = { start: cells.lists.waiting, end: cells.waitingRange(debtor).start, limit: 1 }
      return { owed, urgent, waiting: { ...cells.waitingRange(owed), limit: 1 } }
    })
    const ranges = all.flatMap(({ urgent, waiting }) => [urgent, waiting])
    tx.prefetch([], ranges)
    return all.find(({ urgent, waiting }) => tx.peek(waiting).length > 0 && tx.peek(urgent).length === 0)?.owed
  }

  /** Notes that a take has served the priorities up to `last`, which now owes a take to `owed`. */
  note(last: number, owed: number | undefined): void {
    for (const [debtor, each] of this.debts) if (each <= last) this.debts.delete(debtor)
    if (owed !== undefined) this.debts.set(last, owed)
  }
}
