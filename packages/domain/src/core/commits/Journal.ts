/**
 * Records what a transaction has read and will write. Reads see the transaction's own writes. A nested transaction has
 * its own journal, which is merged when it ends. The journal does no I/O: the caller gets the cells from the store.
 *
 * Laws:
 * - A key that was read returns the same value until the transaction writes it.
 * - `writes` returns the deleted ranges, then the final write of each key, then the takes.
 * - `rollback` undoes the writes of one operation. If the operation will run again, `rollback` also undoes its reads.
 *   Otherwise the reads stay in the read set, because the body may act on the operation's error.
 * - `merge` has the same effect as making all writes of the nested journal in this journal, at the time of the merge.
 */
import type { Cell, Entry, Range, RangeCheck, ReadCheck, Take, Write } from "./Commit.ts"
import { type Channel, channelOf, channelsOfReads, prefixOf } from "../keys/Channels.ts"
import type { Key } from "../keys/Key.ts"
import type { AppendedKey, FailedAddition } from "./JournalEntry.ts"
import { isUncounted, JournalEntry, placeholderOf, WriteKind, writeOf } from "./JournalEntry.ts"
import { JournalOrder } from "./JournalOrder.ts"
import { KeyRanges } from "../keys/KeyRanges.ts"
import { pushed } from "../pushed.ts"
import { itemsIn, type TakenItem, type TakenList } from "./TakenItems.ts"
import { fromCounter, toCounter, type Value } from "../values/Value.ts"
import type { Version } from "./Version.ts"
import { combineTakes, keyAndVersion } from "./Writes.ts"

export { type JournalEntry } from "./JournalEntry.ts"

/** A range that was read, and the entries it had. */
export interface RangeRead {
  readonly start: Key
  readonly end: Key
  readonly entries: ReadonlyArray<Entry>
  /** Set if the range was not read at all, so that no version is known at which it had these entries. */
  readonly isAssumed?: true
  /**
   * Set if the range was skipped (`KnownRange.ts`), so that `entries` is empty. Returns whether the entries of a later
   * version still agree with what the transaction knows.
   */
  readonly isUnchanged?: (now: ReadonlyArray<Entry>) => boolean
}

/** A range that this transaction deletes, and the value of `Journal.changeCount` when it did. */
interface DeletedRange {
  readonly start: Key
  readonly end: Key
  readonly changed: number
}

/** A `TakenItem` that `asTake` is still collecting. */
interface OpenTake {
  cells: Array<TakenItem["cells"][number]>
  counts: Array<TakenItem["counts"][number]>
}

/**
 * An element of the undo log. The log is one flat array, so a step allocates no object. Each step has `undoWidth`
 * elements: its kind (`undoWrite` and the following), its entry, and the entry's previous `kind`, `value` and `delta`.
 */
type UndoElement = number | JournalEntry | Key | Value | undefined
const undoWidth = 5
const undoWrite = 0
const undoRead = 1
const undoRange = 2
const undoDeletedRange = 3
const undoEmptyRange = 4
const undoTake = 5

/**
 * Up to this many entries or deleted ranges, a search looks at each of them. With more, the journal builds an index.
 */
const maxScannedEntries = 8

const noEntries: Array<JournalEntry> = []

/** Greater than any append index. */
const noAppendIndex = 2 ** 30 - 1

/**
 * Removes a key from the read set, because its operation will run again. The snapshot may advance before that, and
 * advancing validates only the read set. The cell that was read (`entry.base`) could then be outdated without anyone
 * noticing, so it is forgotten, too.
 */
const forgetRead = (entry: JournalEntry): void => {
  entry.read = false
  entry.known = false
}

/** Reads and writes of one attempt of a transaction or nested transaction. */
export class Journal {
  /** Only `addEntry` changes this list. */
  entries = noEntries
  private byKey: Map<Key, JournalEntry> | undefined = undefined
  ranges: Array<RangeRead> | undefined = undefined
  deletedRanges: Array<DeletedRange> | undefined = undefined
  /**
   * The takes that the commit will make. The store decides which cells they move, so the transaction's own reads don't
   * see their effect.
   */
  private takes: Array<Take> | undefined = undefined
  /**
   * The items to requeue if the caller is interrupted (`TakenItems.ts`). Each write makes this `undefined`. Only `asTake`
   * and `asMaintenance` restore the list after their writes.
   */
  taken: TakenList | undefined = "empty"
  /** The value of `taken` before the current operation. */
  private takenBeforeOperation: TakenList | undefined = "empty"
  /** Collects the writes while `asTake` runs. */
  private openTake: OpenTake | undefined = undefined
  /** Number of entries to be written. */
  writeCount = 0
  /** The bytes of their keys and values. */
  writeBytes = 0
  /**
   * Rises with each write. A branch remembers this number, so that `hasChanged` can tell later writes from
   * earlier writes.
   */
  changeCount = 0
  /** The written entries in key order. Only a large journal has this index, from its first read of a range on. */
  private order: JournalOrder | undefined = undefined
  /** The deleted ranges in order, if there are many. */
  private sortedDeletedRanges: KeyRanges | undefined = undefined
  /** The result of `readChannels`, from its first call on. */
  private channels: Set<Channel> | undefined = undefined
  /**
   * The undo log of the current operation. `undefined` if the journal was empty before the operation, because a
   * rollback then simply clears everything.
   */
  private undo: Array<UndoElement> | undefined = undefined
  /** Lowest and highest index of the appends. */
  firstAppendIndex = noAppendIndex
  lastAppendIndex = -1

  /** Returns the entry of a key, if the transaction has used the key. */
  find(key: Key): JournalEntry | undefined {
    if (this.byKey !== undefined) return this.byKey.get(key)
    const entries = this.entries
    for (let i = entries.length - 1; i >= 0; i--) if (entries[i]!.key === key) return entries[i]
    return undefined
  }

  /** Adds the entry of a key that has none. */
  addEntry(entry: JournalEntry): JournalEntry {
    this.entries = pushed(this.entries, entry)
    if (this.byKey !== undefined) this.byKey.set(entry.key, entry)
    else if (this.entries.length > maxScannedEntries) this.byKey = new Map(this.entries.map((each) => [each.key, each]))
    return entry
  }

  get hasWrites(): boolean {
    return this.writeCount > 0 || this.deletedRanges !== undefined || this.takes !== undefined
  }

  // Reads ------------------------------------------------------------------------------------------------------------

  /** Records that the transaction has read a key. `base` is the cell that it has found there. */
  addRead(key: Key, base: Cell | undefined): void {
    const entry = this.find(key) ?? this.addEntry(new JournalEntry(key))
    entry.base = base
    entry.known = true
    this.markRead(entry)
  }

  markRead(entry: JournalEntry): void {
    if (entry.read) return
    entry.read = true
    this.channels?.add(prefixOf(entry.key))
    this.undo?.push(undoRead, entry, 0, undefined, 0)
  }

  addRange(range: RangeRead): void {
    this.ranges = pushed(this.ranges, range)
    this.channels?.add(channelOf(range))
    this.undo?.push(undoRange, undefined, 0, undefined, 0)
  }

  /**
   * Keeps only the first `entries` keys and the first `ranges` ranges in the read set. Call it only at the start of an
   * operation.
   */
  forgetReadsAfter(entries: number, ranges: number): void {
    for (const entry of this.entries.slice(entries)) forgetRead(entry)
    this.ranges = ranges === 0 ? undefined : this.ranges?.slice(0, ranges)
  }

  /** Whether this transaction has deleted a range that contains the key, so that its stored cell is hidden. */
  isInDeletedRange(key: Key): boolean {
    const { deletedRanges } = this
    if (deletedRanges === undefined) return false
    if (deletedRanges.length > maxScannedEntries)
      return (this.sortedDeletedRanges ??= new KeyRanges(deletedRanges)).find(key) !== undefined
    for (const range of deletedRanges) if (key >= range.start && key < range.end) return true
    return false
  }

  /**
   * Whether this journal has written something in the read set of `branch`, after its `changeCount` was `since`. If so,
   * a concurrent branch has overwritten that read, and `branch` must run again.
   */
  hasChanged(branch: Journal, since: number): boolean {
    const deletedRanges = this.deletedRanges?.filter((range) => range.changed > since) ?? none
    for (const { key, read } of branch.entries) {
      if (!read) continue
      if ((this.find(key)?.changed ?? 0) > since) return true
      if (deletedRanges.some(({ end, start }) => key >= start && key < end)) return true
    }
    for (const range of branch.ranges ?? none) {
      if (deletedRanges.some(({ end, start }) => start < range.end && range.start < end)) return true
      let isChanged = false
      this.forEachWritten(range, (entry) => !(isChanged = entry.changed > since))
      if (isChanged) return true
    }
    return false
  }

  // Writes -----------------------------------------------------------------------------------------------------------

  // For a `set` or a `delete`, `delta` is not an amount but a flag: 1 if the key is *uncounted*, which means that the
  // store must still count it (see `setCounted`).
  private write(entry: JournalEntry, kind: WriteKind, value: Value | undefined, delta: number): void {
    this.undo?.push(undoWrite, entry, entry.kind, entry.value, entry.delta)
    if (entry.kind !== WriteKind.none) {
      this.writeCount--
      this.writeBytes -= entry.key.length + (entry.value?.size ?? 0)
    }
    if (kind !== WriteKind.none) {
      this.writeCount++
      this.writeBytes += entry.key.length + (value?.size ?? 0)
    }
    if (this.order !== undefined) {
      if (entry.changed === 0) this.order.written.insert(entry.key, entry)
      if (kind !== WriteKind.none && kind !== WriteKind.delete) this.order.emptyRanges.cut(entry.key)
    }
    this.taken = undefined
    entry.changed = ++this.changeCount
    entry.kind = kind
    entry.value = value
    entry.delta = delta
  }

  set(key: Key, value: Value): void {
    const entry = this.find(key) ?? this.addEntry(new JournalEntry(key))
    // If this transaction has appended the item, the key is only a placeholder. So the write stays an append, and only
    // its value changes.
    this.write(entry, entry.appendedKey === undefined ? WriteKind.set : WriteKind.append, value, +isUncounted(entry))
  }

  /**
   * Sets a key, and adds 1 to the counter at `counterKey` if the key was absent. So a map keeps its size.
   *
   * If the transaction has neither read nor written the key, it doesn't know whether the key is absent. Reading the key
   * would cost a round trip and cause conflicts. So the commit gets a `Count`, and the store decides. Returns
   * `undefined`, or why the addition failed.
   */
  setCounted(key: Key, value: Value, counterKey: Key): FailedAddition | undefined {
    const entry = this.find(key) ?? this.addEntry(new JournalEntry(key))
    const isUnknown = entry.kind === WriteKind.none && !entry.read && !this.isInDeletedRange(key)
    const isAbsent = !isUnknown && this.isAbsent(entry)
    const delta = isAbsent ? 1 : 0
    const reason = isUnknown || isAbsent ? this.add(counterKey, delta) : undefined
    if (reason !== undefined) return { key: counterKey, delta, reason }
    this.write(entry, WriteKind.set, value, +(isUnknown || isUncounted(entry)))
    if (isUnknown && entry.counter === undefined) {
      const counter = (entry.counter = this.find(counterKey)!)
      if (counter.counted === undefined) counter.counted = [entry]
      else counter.counted.push(entry)
    }
    return undefined
  }

  /** Whether a key is absent as this transaction sees it. The transaction must have read or written the key. */
  private isAbsent({ base, key, kind }: JournalEntry): boolean {
    return kind === WriteKind.none ? base === undefined || this.isInDeletedRange(key) : kind === WriteKind.delete
  }

  /** Deletes a key. Within `asTake`, `requeueValue` is the value that the key gets if the item is requeued. */
  delete(key: Key, requeueValue?: Value): void {
    const entry = this.find(key) ?? this.addEntry(new JournalEntry(key))
    const { openTake } = this
    if (openTake !== undefined && requeueValue !== undefined)
      openTake.cells = pushed(openTake.cells, { key, value: requeueValue })
    const kind = entry.appendedKey === undefined ? WriteKind.delete : WriteKind.none
    this.write(entry, kind, undefined, +isUncounted(entry))
  }

  deleteRange(start: Key, end: Key): void {
    for (const entry of this.writesWithin({ start, end })) this.write(entry, WriteKind.none, undefined, 0)
    if (this.deletedRanges === undefined) this.deletedRanges = []
    this.deletedRanges.push({ start, end, changed: ++this.changeCount })
    this.taken = undefined
    this.sortedDeletedRanges?.add(start, end)
    this.undo?.push(undoDeletedRange, undefined, 0, undefined, 0)
  }

  /** Adds to a counter (see `TxView.add`). Returns `undefined`, or the reason why the addition is impossible. */
  add(key: Key, delta: number, opposite?: Key): FailedAddition["reason"] | undefined {
    if (!Number.isSafeInteger(delta)) return "overflow"
    const { openTake } = this
    if (openTake !== undefined)
      openTake.counts = pushed(
        openTake.counts,
        opposite === undefined ? { key, delta } : { key: opposite, delta: -delta }
      )
    const entry = this.find(key) ?? this.addEntry(new JournalEntry(key))
    if (entry.kind === WriteKind.set || entry.kind === WriteKind.append) {
      const before = entry.value === undefined ? undefined : toCounter(entry.value)
      if (before === undefined) return "not a counter"
      if (!Number.isSafeInteger(before + delta)) return "overflow"
      this.write(entry, entry.kind, fromCounter(before + delta), 0)
      return undefined
    }
    if (entry.kind === WriteKind.delete) {
      this.write(entry, WriteKind.set, fromCounter(delta), 0)
      return undefined
    }
    if (!Number.isSafeInteger(entry.delta + delta)) return "overflow"
    this.write(entry, WriteKind.add, undefined, entry.delta + delta)
    return undefined
  }

  /**
   * Appends an item. Its real key contains the version of the commit, which is not known yet. Until then the
   * transaction sees the item under the key `placeholder`.
   */
  append(placeholder: Key, appendedKey: AppendedKey, value: Value): void {
    const entry = this.find(placeholder) ?? this.addEntry(new JournalEntry(placeholder))
    entry.appendedKey = appendedKey
    if (appendedKey.index < this.firstAppendIndex) this.firstAppendIndex = appendedKey.index
    if (appendedKey.index > this.lastAppendIndex) this.lastAppendIndex = appendedKey.index
    this.write(entry, WriteKind.append, value, 0)
  }

  take(take: Take): void {
    ;(this.takes ??= []).push(take)
    this.changeCount++
    this.taken = undefined
    this.undo?.push(undoTake, undefined, 0, undefined, 0)
  }

  /** See `TxView.asTake`. */
  asTake<A>(remove: () => A): A {
    const item: OpenTake = { cells: [], counts: [] }
    const result = this.preservingTakenList(remove, item)
    this.addTaken(item)
    return result
  }

  /** See `TxView.asMaintenance`. */
  asMaintenance(write: () => void): void {
    this.preservingTakenList(write, undefined)
  }

  private preservingTakenList<A>(write: () => A, item: OpenTake | undefined): A {
    const { taken, openTake } = this
    this.openTake = item
    try {
      const result = write()
      this.taken = taken
      return result
    } finally {
      this.openTake = openTake
    }
  }

  private addTaken(item: TakenItem): void {
    if (this.taken !== undefined) this.taken = { item, earlier: this.taken }
  }

  // Undoing ----------------------------------------------------------------------------------------------------------

  /** Starts an operation. `rollback` undoes everything from here on. */
  beginOperation(): void {
    this.takenBeforeOperation = this.taken
    if (this.undo !== undefined) this.undo.length = 0
    else if (this.entries.length > 0 || this.ranges !== undefined || this.hasWrites) this.undo = []
  }

  /** Undoes the writes of the current operation. With `reads`, also its reads. */
  rollback(reads: boolean): void {
    const { undo } = this
    if (undo === undefined) return this.rollbackAll(reads)
    // `write` would add the steps of the rollback to the log that is being undone. So the log is detached meanwhile.
    this.undo = undefined
    for (let at = undo.length - undoWidth; at >= 0; at -= undoWidth) {
      const entry = undo[at + 1] as JournalEntry
      switch (undo[at]) {
        case undoWrite:
          this.write(entry, undo[at + 2] as WriteKind, undo[at + 3] as Value | undefined, undo[at + 4] as number)
          break
        case undoDeletedRange:
          this.deletedRanges!.pop()
          if (this.deletedRanges!.length === 0) this.deletedRanges = undefined
          this.sortedDeletedRanges = undefined
          break
        case undoTake:
          this.takes!.pop()
          if (this.takes!.length === 0) this.takes = undefined
          break
        case undoEmptyRange:
          this.order?.emptyRanges.cut(undo[at + 1] as Key)
          break
        case undoRange:
          if (!reads) break
          this.ranges!.pop()
          if (this.ranges!.length === 0) this.ranges = undefined
          break
        default:
          if (reads) forgetRead(entry)
      }
    }
    undo.length = 0
    this.undo = undo
    this.taken = this.takenBeforeOperation
  }

  /** `rollback` for a journal that was empty before the operation, and so has no undo log. */
  private rollbackAll(reads: boolean): void {
    this.deletedRanges = undefined
    this.sortedDeletedRanges = undefined
    this.takes = undefined
    this.order = undefined
    for (const entry of this.entries) {
      if (entry.kind !== WriteKind.none) this.write(entry, WriteKind.none, undefined, 0)
      if (reads && entry.read) forgetRead(entry)
    }
    if (reads) this.ranges = undefined
    this.taken = this.takenBeforeOperation
  }

  /**
   * After a `rollback`, frees the append indexes above `last`, so that the operation gets the same keys when it runs
   * again. It may have fetched a range that begins at such a key, and would otherwise fetch another in each run.
   */
  freeIndexesAbove(last: number): void {
    if (this.lastAppendIndex <= last) return
    for (const entry of this.entries) if ((entry.appendedKey?.index ?? -1) > last) entry.appendedKey = undefined
    this.lastAppendIndex = last
    if (this.firstAppendIndex > last) this.firstAppendIndex = noAppendIndex
  }

  // Merging and output -----------------------------------------------------------------------------------------------

  /**
   * Gives the appends new indexes from `from` on, in the same order. A branch needs this before its merge if a
   * concurrent branch has appended in the meantime. This can't be rolled back.
   */
  renumber(from: number): void {
    const { undo } = this
    this.undo = undefined
    const appended = this.entries.filter(({ kind }) => kind === WriteKind.append)
    const appends = appended.map(({ appendedKey, value }) => ({ appendedKey: appendedKey!, value: value! }))
    const indices = [...new Set(appends.map(({ appendedKey }) => appendedKey.index))].sort((a, b) => a - b)
    const newIndexes = new Map(indices.map((index, i) => [index, from + i]))
    // Frees the old placeholders, also those of items that were deleted again. Appends of other branches may have the
    // same placeholders.
    for (const entry of this.entries) {
      if (entry.appendedKey === undefined) continue
      entry.appendedKey = undefined
      if (entry.kind !== WriteKind.none) this.write(entry, WriteKind.none, undefined, 0)
    }
    this.firstAppendIndex = noAppendIndex
    this.lastAppendIndex = -1
    for (const { appendedKey, value } of appends) {
      const index = newIndexes.get(appendedKey.index)!
      this.append(placeholderOf(appendedKey, index), { ...appendedKey, index }, value)
    }
    this.undo = undo
  }

  /**
   * Applies the writes of a nested transaction to this journal. If an addition fails, returns the failure, and the
   * caller must `rollback` the partial merge.
   */
  merge(branch: Journal): FailedAddition | undefined {
    const { taken } = this
    for (const { end, start } of branch.deletedRanges ?? none) this.deleteRange(start, end)
    for (const entry of branch.entries) {
      const { appendedKey, counter, delta, key, kind, value } = entry
      // The branch has left it to the store to count this key, so this journal must count it, too. A deleted key has no
      // value. Any value will do for it, because the deletion follows below.
      const failed = isUncounted(entry) ? this.setCounted(key, value ?? fromCounter(0), counter!.key) : undefined
      if (failed !== undefined) return failed
      if (kind === WriteKind.set) this.set(key, value!)
      else if (kind === WriteKind.delete) this.delete(key)
      else if (kind === WriteKind.add) {
        const reason = this.add(key, delta)
        if (reason !== undefined) return { key, delta, reason }
      } else if (kind === WriteKind.append) this.append(key, appendedKey!, value!)
    }
    for (const take of branch.takes ?? none) this.take(take)
    if (branch.taken === undefined) return undefined
    this.taken = taken
    for (const item of itemsIn(branch.taken)) this.addTaken(item)
    return undefined
  }

  /**
   * Returns the transaction's own writes in a range, in the direction of the range. A large journal stops after `max`
   * writes, and a small journal returns all.
   */
  writesWithin(range: Range, max: number = Number.POSITIVE_INFINITY): ReadonlyArray<JournalEntry> {
    return this.writeCount === 0 ? none : this.collectWrites(range, max)
  }

  private collectWrites(range: Range, max: number): ReadonlyArray<JournalEntry> {
    const own: Array<JournalEntry> = []
    if (this.entries.length > maxScannedEntries) {
      this.forEachWritten(range, (entry) => {
        if (entry.kind !== WriteKind.none) own.push(entry)
        return own.length < max
      })
      return own
    }
    for (const entry of this.entries) {
      if (entry.kind !== WriteKind.none && entry.key >= range.start && entry.key < range.end) own.push(entry)
    }
    const sign = range.reverse === true ? -1 : 1
    if (own.length > 1) own.sort((a, b) => (a.key < b.key ? -sign : sign))
    return own
  }

  /**
   * Calls `visit` for each entry of a range that was ever written, even if that write was undone. Goes in the direction
   * of the range, until `visit` returns `false`.
   */
  private forEachWritten({ end, reverse, start }: Range, visit: (entry: JournalEntry) => boolean): void {
    const { written } = (this.order ??= new JournalOrder(this.entries))
    if (reverse === true) written.forEachReverse(start, end, visit)
    else written.forEach(start, end, visit)
  }

  /**
   * Records that the transaction sees no entry in a range before the key `first`, or none at all if `first` is
   * `undefined`. `skipEmptyRange` uses this. Small journals record nothing.
   */
  addEmptyRange(range: Range, first: Key | undefined): void {
    if (this.order === undefined) return
    const at = this.order.addEmptyRange(range, first)
    this.undo?.push(undoEmptyRange, at, 0, undefined, 0)
  }

  /**
   * Returns a range without its first part, if that part is known to be empty. Otherwise, a transaction that takes many
   * items from a queue would have to skip all the items that it has already deleted, again for each take.
   */
  skipEmptyRange(range: Range): Range {
    return this.order === undefined ? range : this.order.skipEmptyRange(range)
  }

  /** Returns the writes of the commit request. Each `Count` is followed by the writes whose keys it counts. */
  writes(): Array<Write> {
    const { deletedRanges, entries, takes } = this
    if (deletedRanges === undefined && takes === undefined && this.writeCount === 1) {
      for (let i = 0; i < entries.length; i++) if (entries[i]!.kind !== WriteKind.none) return [writeOf(entries[i]!)]
    }
    // Allocated at its final length. An array that grows by itself would allocate room for 17.
    const writes: Array<Write> = new Array((deletedRanges?.length ?? 0) + this.writeCount)
    let count = 0
    if (deletedRanges !== undefined)
      for (const { start, end } of deletedRanges) writes[count++] = { _tag: "DeleteRange", start, end }
    for (let i = 0; i < entries.length; i++) {
      const entry = entries[i]!
      if (entry.kind === WriteKind.none || isUncounted(entry)) continue
      const uncounted = entry.counted?.filter(isUncounted) ?? none
      if (uncounted.length === 0) writes[count++] = writeOf(entry)
      else {
        writes[count++] = { _tag: "Count", key: entry.key, delta: entry.delta, length: uncounted.length }
        for (const each of uncounted) writes[count++] = writeOf(each)
      }
    }
    return takes === undefined ? writes : [...writes, ...combineTakes(takes)]
  }

  /** Returns the entries that were read. */
  reads(): ReadonlyArray<JournalEntry> {
    const { entries } = this
    const reads: Array<JournalEntry> = []
    for (let i = 0; i < entries.length; i++) if (entries[i]!.read) reads.push(entries[i]!)
    return reads
  }

  /**
   * Called when the snapshot advances. Advancing validates only the read set, so any other cell that the journal knows
   * may be outdated afterwards, and is forgotten.
   */
  forgetUnread(): void {
    for (const entry of this.entries) if (!entry.read) entry.known = false
  }

  /**
   * Returns channels that together cover the read set, and perhaps reads that were undone. In a busy store, an attempt
   * calls this after each of its round trips. So only the first call goes through all reads. From then on, each new
   * read adds its channel.
   */
  readChannels(): ReadonlySet<Channel> {
    return (this.channels ??= channelsOfReads({
      keys: this.reads().map(({ key }) => key),
      ranges: this.ranges ?? none
    }))
  }

  /**
   * Returns the conditions that the store checks for the keys that were read. Only for an attempt without speculative
   * reads.
   */
  readChecks(): ReadonlyArray<ReadCheck> {
    return this.reads().map(({ base, key }) => ({ key, version: base === undefined ? 0 : base.version }))
  }

  /**
   * Returns the conditions that the store checks for the ranges that were read at `version`. Only for an attempt
   * without speculative reads.
   */
  rangeChecks(version: Version): Array<RangeCheck> {
    if (this.ranges === undefined) return []
    return this.ranges.map(({ start, end, entries, isUnchanged }) => ({
      start,
      end,
      version,
      entries: isUnchanged === undefined ? entries.map(keyAndVersion) : undefined
    }))
  }
}

const none: ReadonlyArray<never> = []
