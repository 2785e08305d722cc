/**
 * A range as a transaction saw it at one moment, which later operations read page by page.
 *
 * If each page showed the writes made before it, the result would depend on the size of the pages. A loop that adds keys
 * ahead of its position would never end. So the pages show the transaction's earlier writes only, as a SQL cursor does.
 */
import type { Range } from "../../core/commits/Commit.ts"
import { Journal } from "../../core/commits/Journal.ts"
import { WriteKind } from "../../core/commits/JournalEntry.ts"
import type { Key } from "../../core/keys/Key.ts"
import { asAttempt, type Attempt } from "./Attempt.ts"
import { TransactionEnded } from "./defects.ts"
import { noItems, readMerged } from "./readMerged.ts"
import type { Item, TxView } from "./TxView.ts"

/** Only for ranges without counters and appended items. */
export class FrozenRange {
  readonly start: Key
  readonly #end: Key
  readonly #root: Attempt
  /** A copy of what the transaction had written in the range. */
  readonly #writes = new Journal()

  constructor(tx: TxView, { end, start }: Range) {
    const attempt = asAttempt(tx)
    attempt.check()
    this.start = start
    this.#end = end
    this.#root = attempt.root
    if (start < end) this.#copyWrites(attempt, { start, end })
  }

  #copyWrites({ journal, parent }: Attempt, range: Range): void {
    if (parent !== undefined) {
      this.#copyWrites(parent, range)
      // The pages will miss what a concurrent branch merges meanwhile. Any such write must make this branch run again.
      journal.addRange({ ...range, entries: [] })
    }
    for (const { end, start } of journal.deletedRanges ?? []) this.#writes.deleteRange(start, end)
    for (const { key, kind, value } of journal.writesWithin(range)) {
      if (kind === WriteKind.delete) this.#writes.delete(key)
      else this.#writes.set(key, value!)
    }
  }

  /** Returns up to `limit` items from `start` on, and adds that part of the range to the read set. */
  page(tx: TxView, start: Key, limit: number): ReadonlyArray<Item> {
    const root = this.#root
    if (tx.root !== root) throw new TransactionEnded(root.label)
    asAttempt(tx).check()
    if (start >= this.#end) return noItems
    const read = (chunk: Range) => root.storedRange(chunk)
    const { items } = readMerged(this.#writes, { start, end: this.#end }, limit, read, ({ value }) => value!)
    root.engine.workBudget.spend(items.length)
    return items
  }
}
