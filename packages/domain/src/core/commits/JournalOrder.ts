/**
 * Keeps the writes of a large transaction in key order, so that reading a range doesn't scan all of them. A `Journal`
 * makes this index when it first needs it.
 */
import type { Range } from "./Commit.ts"
import type { JournalEntry } from "./JournalEntry.ts"
import type { Key } from "../keys/Key.ts"
import { KeyRanges } from "../keys/KeyRanges.ts"
import { OrderedKeys } from "../keys/OrderedKeys.ts"

export class JournalOrder {
  /** Entries that were ever written. */
  readonly written = new OrderedKeys<JournalEntry>()
  /**
   * Ranges in which the transaction sees no entry. If the store has cells there, the transaction has read and deleted
   * them.
   */
  readonly emptyRanges = new KeyRanges()

  constructor(entries: ReadonlyArray<JournalEntry>) {
    for (const entry of entries) if (entry.changed > 0) this.written.insert(entry.key, entry)
  }

  /**
   * Records that a range has no visible entry before `first`. Returns the key to pass to `emptyRanges.cut` to undo
   * this.
   */
  addEmptyRange({ end, reverse, start }: Range, first: Key | undefined): Key {
    const from = reverse === true && first !== undefined ? `${first}\0` : start
    this.emptyRanges.add(from, reverse === true ? end : (first ?? end))
    return from
  }

  /** Skips the first part of a range if it is known to have no visible entries. */
  skipEmptyRange(range: Range): Range {
    if (range.reverse === true) {
      const found = this.emptyRanges.findBefore(range.end)
      return found === undefined ? range : { ...range, end: found.start }
    }
    const found = this.emptyRanges.find(range.start)
    return found === undefined ? range : { ...range, start: found.end }
  }
}
