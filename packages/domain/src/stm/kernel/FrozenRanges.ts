/**
 * Ranges as a transaction saw them at one moment, which later operations read page by page.
 *
 * If each page showed the writes made before it, the result would depend on the size of the pages. A loop that adds keys
 * ahead of its position would never end. So the pages show the transaction's earlier writes only, as a SQL cursor does.
 */
import * as Exit from "effect/Exit"
import type * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import type { Range } from "../../core/commits/Commit.ts"
import { Journal } from "../../core/commits/Journal.ts"
import { WriteKind } from "../../core/commits/JournalEntry.ts"
import type { Key } from "../../core/keys/Key.ts"
import { fromCounter, type Value } from "../../core/values/Value.ts"
import { asAttempt, type Attempt, type BranchBase } from "./Attempt.ts"
import { branch } from "./branch.ts"
import { TransactionEnded } from "./defects.ts"
import { readMerged } from "./readMerged.ts"
import type { Item, TxView } from "./TxView.ts"

/** Only for ranges without appended items. For a counter, the pages show only whether it exists, not its true value. */
export class FrozenRanges {
  private readonly ranges: ReadonlyArray<Range>
  private readonly root: Attempt
  /** A copy of what the transaction had written in the ranges. */
  private readonly writes = new Journal()

  constructor(tx: TxView, ranges: ReadonlyArray<Range>) {
    const attempt = asAttempt(tx)
    attempt.check()
    this.ranges = ranges.map(({ end, start }) => ({ start, end }))
    this.root = attempt.root
    this.copyWrites(attempt)
  }

  private copyWrites({ journal, parent }: Attempt): void {
    if (parent !== undefined) {
      this.copyWrites(parent)
      // The pages will miss what a concurrent branch merges meanwhile. Any such write must make this branch run again.
      for (const range of this.ranges) journal.addRange({ ...range, entries: [] })
    }
    for (const { end, start } of journal.deletedRanges ?? []) this.writes.deleteRange(start, end)
    for (const { delta, key, kind, value } of this.ranges.flatMap((range) => journal.writesWithin(range))) {
      if (kind === WriteKind.delete) this.writes.delete(key)
      else this.writes.set(key, kind === WriteKind.add ? fromCounter(delta) : value!)
    }
  }

  /**
   * Runs an effect that only reads, as a branch of the fiber's attempt. It sees the ranges as they were, and all other keys as
   * they are. What it reads joins the read set.
   */
  read<A, E, R>(
    self: Effect.Effect<A, E, R>,
    attempt: Attempt | undefined,
    fiber: Fiber.Fiber<unknown, unknown>
  ): Effect.Effect<A, E, R> {
    const root = this.root
    if (attempt?.root !== root) return Exit.die(new TransactionEnded(root.label))
    const base: BranchBase = {
      getUnchecked: (key) => (this.has(key) ? this.get(key) : attempt.getUnchecked(key)),
      rangeUnchecked: (range) => (this.has(range.start) ? this.range(range) : attempt.rangeUnchecked(range)),
      prefetchUnchecked: (keys, ranges) => root.prefetchStored(keys, ranges)
    }
    return branch(self, attempt, fiber, undefined, base)
  }

  private has(key: Key): boolean {
    return this.ranges.some(({ end, start }) => start <= key && key < end)
  }

  private get(key: Key): Value | undefined {
    const own = this.writes.find(key)
    if (own?.kind === WriteKind.set) return own.value
    return own?.kind === WriteKind.delete || this.writes.isInDeletedRange(key) ? undefined : this.root.storedValue(key)
  }

  private range(range: Range): ReadonlyArray<Item> {
    const read = (chunk: Range) => this.root.storedRange(chunk)
    return readMerged(this.writes, range, range.limit ?? Infinity, read, ({ value }) => value!).items
  }
}
