/**
 * The log of one Raft node in memory: all entries that no snapshot has replaced. Entries are immutable, because
 * messages and the storage's queue share them. The log itself is mutable.
 *
 * Invariants: indexes are contiguous from `compactedTo + 1` to `lastIndex`. Terms never decrease along the log (paper,
 * 5.3), except for entries of kind "corrupted", whose term is unknown (-1).
 */
import { invariant } from "../invariant.ts"
import type { Entry, EntryKind, Index, Term } from "../Types.ts"

/** Bytes that an entry costs in addition to its data. Every limit in bytes includes them. */
export const ENTRY_OVERHEAD_BYTES = 48

/** Term of an entry that is compacted, corrupted or missing. */
export const TERM_UNKNOWN: Term = -1

export const entryBytes = (entry: Entry): number => entry.data.length + ENTRY_OVERHEAD_BYTES

export const noData = new Uint8Array(0)

export const makeEntry = (index: Index, term: Term, kind: EntryKind, data: Uint8Array = noData): Entry => ({
  index,
  term,
  kind,
  session: 0,
  sequence: 0,
  resolved: 0,
  data
})

/** Placeholder in memory for an entry that the disk has lost. */
export const corruptedEntry = (index: Index): Entry => makeEntry(index, TERM_UNKNOWN, "corrupted")

/** Usually one entry is asked for. An array literal is then faster than `slice`. */
const sliceOf = (list: ReadonlyArray<Entry>, start: number, end: number): ReadonlyArray<Entry> =>
  end === start + 1 ? [list[start] as Entry] : list.slice(start, end)

export class Log {
  /** Index of the last entry that was dropped because a snapshot covers it; 0: none. */
  compactedTo: Index
  /** Term of that entry; `TERM_UNKNOWN` if it is not known after a restart. */
  compactedTerm: Term
  lastIndex: Index
  /**
   * Term of the last entry. Stored separately, because it may be known although the entry is corrupted
   * (`Restored.tail`).
   */
  lastTerm: Term
  /** Bytes of all entries in memory, `ENTRY_OVERHEAD_BYTES` included. */
  bytes = 0
  private list: Array<Entry> = []
  /** The last slice made. The disk and the followers usually ask for the same one in a cycle. */
  private cachedFrom: Index = 0
  private cached: ReadonlyArray<Entry> | undefined = undefined
  private cachedMaxEntries = 0
  private cachedMaxBytes = 0

  constructor(compactedTo: Index, compactedTerm: Term) {
    this.compactedTo = compactedTo
    this.compactedTerm = compactedTerm
    this.lastIndex = compactedTo
    this.lastTerm = compactedTerm
  }

  get(index: Index): Entry | undefined {
    return index > this.compactedTo ? this.list[index - this.compactedTo - 1] : undefined
  }

  /** Returns an entry that must be in memory. */
  at(index: Index): Entry {
    const entry = this.get(index)
    invariant(
      entry !== undefined,
      "an entry in range is in memory",
      () => `${index} of ${this.compactedTo + 1}..${this.lastIndex}`
    )
    return entry
  }

  termAt(index: Index): Term {
    if (index === this.lastIndex) return this.lastTerm
    if (index === this.compactedTo) return this.compactedTerm
    const entry = this.get(index)
    return entry === undefined ? TERM_UNKNOWN : entry.term
  }

  append(entry: Entry): void {
    invariant(
      entry.index === this.lastIndex + 1,
      "the log has no holes",
      () => `${entry.index} after ${this.lastIndex}`
    )
    invariant(
      entry.kind === "corrupted" || entry.term >= this.lastTerm,
      "terms never fall along the log (5.3)",
      () => `${entry.index}: term ${entry.term} after ${this.lastTerm}`
    )
    this.list.push(entry)
    this.lastIndex = entry.index
    this.lastTerm = entry.term
    this.bytes += entry.data.length + ENTRY_OVERHEAD_BYTES
    this.cached = undefined
  }

  /** Replaces a corrupted entry with the repaired one. */
  replaceCorrupted(entry: Entry): void {
    const old = this.at(entry.index)
    invariant(
      old.kind === "corrupted",
      "only a corrupted entry is replaced in place",
      () => `${entry.index} (${old.kind})`
    )
    this.list[entry.index - this.compactedTo - 1] = entry
    this.bytes += entryBytes(entry) - entryBytes(old)
    if (entry.index === this.lastIndex) this.lastTerm = entry.term
    this.cached = undefined
  }

  /** Deletes all entries from `from` on. */
  truncateFrom(from: Index): void {
    invariant(from > this.compactedTo, "a compacted entry is never truncated", () => `${from} <= ${this.compactedTo}`)
    for (let index = from; index <= this.lastIndex; index++) this.bytes -= entryBytes(this.at(index))
    this.list.length = from - this.compactedTo - 1
    this.lastIndex = from - 1
    const last = this.list[this.list.length - 1]
    this.lastTerm = last === undefined ? this.compactedTerm : last.term
    this.cached = undefined
  }

  /** Drops the entries up to `index` from memory. Cost O(entries that remain). */
  compactTo(index: Index): void {
    if (index <= this.compactedTo) return
    const term = this.termAt(index)
    const dropped = index - this.compactedTo
    const remaining = this.list.slice(dropped)
    if (remaining.length < dropped) {
      this.bytes = 0
      for (const entry of remaining) this.bytes += entryBytes(entry)
    } else for (let at = this.compactedTo + 1; at <= index; at++) this.bytes -= entryBytes(this.at(at))
    this.list = remaining
    this.compactedTo = index
    this.compactedTerm = term
    this.cached = undefined
  }

  /** Restarts the log after a snapshot that it does not contain. */
  reset(compactedTo: Index, compactedTerm: Term): void {
    this.compactedTo = compactedTo
    this.compactedTerm = compactedTerm
    this.lastIndex = compactedTo
    this.lastTerm = compactedTerm
    this.list = []
    this.bytes = 0
    this.cached = undefined
  }

  /**
   * Returns the entries from `from` on, within both limits, but at least one if there is one. Callers share the array,
   * so it never changes. Cost O(entries returned), paid once for callers that ask for the same slice.
   */
  slice(from: Index, maxEntries: number, maxBytes: number): ReadonlyArray<Entry> {
    if (
      this.cached !== undefined &&
      this.cachedFrom === from &&
      this.cachedMaxEntries === maxEntries &&
      this.cachedMaxBytes === maxBytes
    ) {
      return this.cached
    }
    const start = from - this.compactedTo - 1
    const list = this.list
    const end = Math.min(list.length, start + maxEntries)
    let bytes = 0
    let stop = start
    while (stop < end) {
      bytes += (list[stop] as Entry).data.length + ENTRY_OVERHEAD_BYTES
      if (bytes > maxBytes && stop > start) break
      stop++
    }
    const entries = sliceOf(list, start, stop)
    this.cached = entries
    this.cachedFrom = from
    this.cachedMaxEntries = maxEntries
    this.cachedMaxBytes = maxBytes
    return entries
  }

  /** Returns the entries from `from` to `to`, both included. */
  range(from: Index, to: Index): ReadonlyArray<Entry> {
    invariant(
      from > this.compactedTo && to <= this.lastIndex,
      "a range is in memory",
      () => `${from}..${to} of ${this.compactedTo + 1}..${this.lastIndex}`
    )
    return sliceOf(this.list, from - this.compactedTo - 1, to - this.compactedTo)
  }
}
