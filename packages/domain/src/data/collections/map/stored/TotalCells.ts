/**
 * The cells of one generation of a total, which is a maintained aggregate: a count and a sum for each key. A total is
 * an index whose cells are added up. So it is built, caught up, verified and dropped by the same code: `TotalCells`
 * overrides only how `IndexCells` stores an entry. An entry's *suffix* is its key without the prefix of the map.
 *
 * Writers add to the counters without reading them, so they don't conflict. But a reader can't compare a counter with
 * its entries, as it can an index cell. So each entry has a *share*, a cell that says what the entry has added.
 *
 * Counters that reach 0 must be deleted, because their keys may be personal data. But a writer does not read the count.
 * So a writer that lowers a count leaves a note with that key and a time, and sets a reminder. After that time, any
 * process removes the note, and the counters if they are empty (`sweep.ts`). By then, writers use notes with later
 * times, so they don't conflict with that removal.
 *
 * The invariants: the counters are always the sum of all shares, each entry has its right share or is pending, no share
 * outlives its entry, and each count of 0 has a note. Replacing a share is idempotent, so a build can run concurrently
 * with writers.
 */
import * as Result from "effect/Result"
import { invalidInput } from "../../../../backend/errors.ts"
import type { StoreError } from "../../../../backend/StoreError.ts"
import { cellPrefix, type Generation } from "../../../../core/commits/Generations.ts"
import { type Key, prefixEnd, successor } from "../../../../core/keys/Key.ts"
import { encodePart } from "../../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../../core/keys/KeyDecode.ts"
import { timeFor } from "../../../../core/ReminderCells.ts"
import { toCounter, Value } from "../../../../core/values/Value.ts"
import { decodeString, encodeString } from "../../../../core/values/ValueCodec.ts"
import { expiryOf } from "../../../../core/values/ValueMetadata.ts"
import type { KeyOf } from "../../../schema/keys/Key.ts"
import type { Item, TxView } from "../../../../stm/kernel/TxView.ts"
import { type Collection, presenceMarker } from "../../base/Collection.ts"
import { IndexCells } from "./IndexCells.ts"
import type { EntryCells, IndexedEntry } from "./IndexedEntry.ts"
import { cannotIndex } from "./keyErrors.ts"
import type { Keyed, Total } from "../MapTypes.ts"

/** The value of a share cell: the entry's encoded total keys in sorted order, each followed by its encoded amount. */
type Share = string

/** The length of an encoded amount or time. All encoded numbers have the same length. */
const numberLength = encodePart(0).length

/**
 * The counters and shares of a total. They need no `of`, so a process without the total can remove an entry from it.
 */
export class TotalCounters {
  /** Prefix of the counts. The key of the total follows it. */
  readonly counts: Key
  /** Prefix of the sums. The key of the total follows it. */
  readonly sums: Key
  /** Prefix of the shares. The suffix of an entry follows it. */
  readonly shares: Key
  /** Prefix of the notes. A time and the key of the total follow it. */
  private readonly notes: Key
  private readonly base: Collection<any>

  constructor(base: Collection<any>, generation: Pick<Generation, "id" | "name">) {
    const { meta } = base
    this.base = base
    this.notes = cellPrefix(meta, "totalCheck", generation)
    this.counts = cellPrefix(meta, "totalCount", generation)
    this.sums = cellPrefix(meta, "totalSum", generation)
    this.shares = cellPrefix(meta, "totalShare", generation)
  }

  /** Returns the key of the sum that belongs to a count. */
  sumKeyOf(countKey: Key): Key {
    return this.sums + countKey.slice(this.counts.length)
  }

  read(tx: TxView, countKey: Key): Total {
    return { count: tx.counter(countKey), sum: tx.counter(this.sumKeyOf(countKey)) }
  }

  /**
   * Leaves out the counts of 0, and schedules their removal. The process that has emptied them may have ended, and they
   * would then stay and slow down each read.
   */
  withoutEmpty(tx: TxView, counts: ReadonlyArray<Item>): ReadonlyArray<Item> {
    const found = counts.filter(({ value }) => toCounter(value) !== 0)
    if (found.length < counts.length) this.base.expiring?.sweepSoon?.(tx)
    return found
  }

  /** Notes that the count of an encoded key may have reached 0. Reads nothing. */
  private noteLowered(tx: TxView, key: Key): void {
    const now = tx.nowMillis()
    tx.set(this.notes + encodePart(timeFor(now, now)) + key, presenceMarker)
    this.base.expiring?.remind?.(tx, now)
  }

  /**
   * Removes up to `limit` notes that are due, and those of their counters that are empty. Returns the time at which the
   * next note is due, or `Infinity`.
   */
  removeEmpty(tx: TxView, limit: number): number {
    const { notes } = this
    const now = tx.nowMillis()
    const due = { start: notes, end: prefixEnd(notes + encodePart(now)), limit }
    const later = { start: due.end, end: prefixEnd(notes), limit: 1 }
    tx.prefetch([], [due, later])
    const found = tx.range(due)
    const countKeys = new Set(found.map(({ key }) => this.counts + key.slice(notes.length + numberLength)))
    // If a count that is in use were in the read set, this transaction would conflict with its writers until it got
    // priority and blocked them. So it only peeks at such a count. A writer that empties it meanwhile leaves another
    // note.
    const counts = Array.from(countKeys, (start) => ({ start, end: successor(start) }))
    tx.prefetch([], counts)
    const empty = counts.flatMap((range) => tx.peek(range)).filter(({ value }) => toCounter(value) === 0)
    tx.prefetch(
      empty.map(({ key }) => key),
      []
    )
    for (const { key } of empty) {
      if (tx.counter(key) !== 0) continue
      tx.delete(key)
      tx.delete(this.sumKeyOf(key))
    }
    for (const { key } of found) tx.delete(key)
    if (found.length === limit) return now
    const [next] = tx.peek(later)
    return next === undefined ? Infinity : Number(decodePart(next.key, notes.length).part)
  }

  /** Replaces the share of an entry, and adds the difference to the counters. The empty share has no cell. */
  setShare(tx: TxView, entrySuffix: Key, share: Share): void {
    const shareKey = this.shares + entrySuffix
    const old = shareAt(tx, shareKey)
    if (old === share) return
    const [before, after] = [amountsOf(old), amountsOf(share)]
    for (const key of new Set([...before.keys(), ...after.keys()])) {
      const count = Number(after.has(key)) - Number(before.has(key))
      const sum = (after.get(key) ?? 0) - (before.get(key) ?? 0)
      if (count !== 0) tx.add(this.counts + key, count)
      if (sum !== 0) tx.add(this.sums + key, sum)
      if (count < 0) this.noteLowered(tx, key)
    }
    if (share === "") tx.delete(shareKey)
    else tx.set(shareKey, new Value(encodeString(share, 0)))
  }
}

/**
 * Schedules a sweep of a map that is being opened, if one of its totals has a note. The writer may have ended, and many
 * processes never check the reminders. Also fetches `keys`, in the same round trip.
 */
export const sweepIfNoted = (tx: TxView, base: Collection<any>, keys: ReadonlyArray<Key>): void => {
  const start = base.meta + encodePart("totalCheck")
  const first = { start, end: prefixEnd(start), limit: 1 }
  tx.prefetch(keys, [first])
  if (tx.peek(first).length > 0) base.expiring?.sweepSoon?.(tx)
}

const shareAt = (tx: TxView, shareKey: Key): Share => {
  const stored = tx.get(shareKey)
  return stored === undefined ? "" : decodeString(stored.bytes)
}

const amountsOf = (share: Share): ReadonlyMap<Key, number> => {
  const amounts = new Map<Key, number>()
  for (let start = 0; start < share.length;) {
    const { next } = decodePart(share, start)
    amounts.set(share.slice(start, next), decodePart(share, next).part as number)
    start = next + numberLength
  }
  return amounts
}

/**
 * One generation of a total. Each of the `EntryCells` is the key of a count, followed by the entry's encoded amount.
 */
class TotalCells<K, V> extends IndexCells<K, V> {
  private readonly counters: TotalCounters
  private readonly sum: Keyed<K, V>["sum"]

  constructor(base: Collection<V>, entryKey: KeyOf<K>, generation: Generation, options: Keyed<K, V>) {
    super(base, entryKey, generation, options)
    this.counters = new TotalCounters(base, generation)
    this.sum = options.sum
  }

  override cellsOf(
    tx: TxView,
    cellKey: Key,
    value: Value | undefined,
    isNew = false
  ): Result.Result<EntryCells, StoreError> {
    // An entry expires without a commit, so the counters would be wrong from then on. A process without the total may
    // have written it.
    if (value === undefined || expiryOf(value) === undefined) return super.cellsOf(tx, cellKey, value, isNew)
    return Result.fail(cannotIndex(cellKey, "it has a time to live, and a total can't count such an entry"))
  }

  protected override encode(tx: TxView, value: V, key: K): ReadonlyArray<Key> {
    const countKeys = super.encode(tx, value, key)
    const amount = this.sum === undefined || countKeys.length === 0 ? 0 : this.sum(value, key)
    if (!Number.isSafeInteger(amount)) {
      throw invalidInput(
        `\`sum\` of the ${this.label} returns ${String(amount)}, which is not a safe integer. Nothing was written. Use a whole unit, such as cents`
      )
    }
    // Adding 0 turns -0 into 0.
    return countKeys.map((countKey) => countKey + encodePart(amount + 0))
  }

  protected override get needsEntryKey(): boolean {
    return super.needsEntryKey || (this.sum !== undefined && this.sum.length !== 1)
  }

  /** The longest key is that of a note. It has a time where `cell` has the amount, and a prefix of the same length. */
  protected override keyLengthOf(cell: Key): number {
    return cell.length
  }

  private shareOf(cells: EntryCells): Share {
    return Array.from(cells, (cell) => cell.slice(this.cells.length))
      .sort()
      .join("")
  }

  override update(
    tx: TxView,
    cellKey: Key,
    _old: Value | undefined,
    _next: Value | undefined,
    cells: EntryCells
  ): void {
    this.counters.setShare(tx, this.suffixOf(cellKey), this.shareOf(cells))
  }

  override store(tx: TxView, entries: ReadonlyArray<IndexedEntry>): void {
    tx.prefetch(
      entries.map(({ entrySuffix }) => this.counters.shares + entrySuffix),
      []
    )
    // An entry that can't be counted gets the empty share. Such an entry makes reads fail, but only until it has
    // expired. If its old share stayed, the reads would then return wrong numbers.
    for (const { entrySuffix, found } of entries) {
      this.counters.setShare(tx, entrySuffix, Result.isSuccess(found) ? this.shareOf(found.success) : "")
    }
  }

  /**
   * A posting is what a build computes and writes for an entry (`indexPass.ts`). In a total, an entry has one: its
   * suffix, and then its share.
   */
  override postingsOf(entrySuffix: Key, cells: EntryCells): ReadonlyArray<Key> {
    return [[entrySuffix, this.shareOf(cells)].join("")]
  }

  /**
   * Sets the shares that a build has computed. An entry may have been removed since, and no share may outlive its
   * entry. So this checks that each entry still exists. An entry that has merely changed is pending, and is corrected
   * later.
   */
  override addPostings(tx: TxView, postings: ReadonlyArray<Key>): void {
    const { items } = this.base
    const pairs = postings.map(splitTotalPosting).filter(([, share]) => share !== "")
    tx.prefetch(
      pairs.flatMap(([entrySuffix]) => [items + entrySuffix, this.counters.shares + entrySuffix]),
      []
    )
    for (const [entrySuffix, share] of pairs)
      if (tx.get(items + entrySuffix) !== undefined) this.counters.setShare(tx, entrySuffix, share)
  }

  override lacking(tx: TxView, postings: ReadonlyArray<Key>): ReadonlyArray<Key> {
    const { shares } = this.counters
    const pairs = postings.map(splitTotalPosting)
    tx.prefetch(
      pairs.map(([entrySuffix]) => shares + entrySuffix),
      []
    )
    return pairs.filter(([entrySuffix, share]) => shareAt(tx, shares + entrySuffix) !== share).map(([each]) => each)
  }
}

const splitTotalPosting = (posting: Key): readonly [entrySuffix: Key, share: Share] => {
  const { next } = decodePart(posting, 0)
  return [posting.slice(0, next), posting.slice(next)]
}

/** Returns the amount of a total's posting for each of its encoded keys. */
export const amountsInPosting = (posting: Key): ReadonlyMap<Key, number> => amountsOf(splitTotalPosting(posting)[1])

/** Makes the cells of a generation of an index or a total. */
export const openCells = <K, V>(
  base: Collection<V>,
  entryKey: KeyOf<K>,
  generation: Generation,
  options: Keyed<K, V>
): IndexCells<K, V> => new (generation.isTotal === true ? TotalCells : IndexCells)(base, entryKey, generation, options)
