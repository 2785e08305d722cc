/**
 * A cache of ranges of a store. A row is a key with its cell. The cache has every row in the ranges that it has read,
 * so it can serve reads within them.
 *
 * Invariant: a row is cached only if its key is in a known range.
 *
 * Cost of reading a range: O(log n) and the rows returned.
 */
import type { Entry, Range } from "../commits/Commit.ts"
import { readPartOf } from "../commits/Reads.ts"
import { type Channel, channelOf, everything } from "../keys/Channels.ts"
import { type Key, type KeySpan, prefixEnd } from "../keys/Key.ts"
import { KeyRanges } from "../keys/KeyRanges.ts"
import { OrderedKeys } from "../keys/OrderedKeys.ts"

/** Estimated memory of a row or range in bytes, without its key and value. */
const rowBytes = 200

export class KnownRows {
  private knownRanges = new KeyRanges()
  private rows = new OrderedKeys<Entry>()
  private bytes = 0
  /** `bytes` after the last read. */
  private bytesAtLastRead = 0
  private maxBytes: number
  private readonly initialMaxBytes: number
  /** How often the cache was cleared, because reads had filled it beyond its limit. */
  overflows = 0

  /** The cache is cleared when it exceeds `maxBytes`. */
  constructor(maxBytes: number) {
    this.maxBytes = maxBytes
    this.initialMaxBytes = maxBytes
  }

  /** Whether the cache knows a key, or knows that it is absent. */
  has(key: Key): boolean {
    return this.knownRanges.size > 0 && this.knownRanges.find(key) !== undefined
  }

  /** The row of a known key. */
  get(key: Key): Entry | undefined {
    return this.rows.first(key, `${key}\0`)
  }

  /** The rows of a range, or `undefined` if some of them are unknown. */
  range(range: Range): ReadonlyArray<Entry> | undefined {
    const { end, limit = Infinity, reverse = false, start } = range
    const found: Array<Entry> = []
    if (!(start < end) || limit <= 0) return found
    const knownRange = reverse ? this.knownRanges.findBefore(end) : this.knownRanges.find(start)
    if (knownRange === undefined) return undefined
    const visit = (row: Entry): boolean => found.push(row) < limit
    if (reverse) this.rows.forEachReverse(knownRange.start > start ? knownRange.start : start, end, visit)
    else this.rows.forEach(start, knownRange.end < end ? knownRange.end : end, visit)
    return found.length >= limit || (knownRange.start <= start && end <= knownRange.end) ? found : undefined
  }

  /** The first unknown part of a range, in its direction. */
  firstUnknownPart({ end, reverse, start }: Range): KeySpan {
    if (reverse === true) {
      const to = this.knownRanges.findBefore(end)?.start ?? end
      const from = this.knownRanges.before(to)?.end ?? start
      return { start: from > start ? from : start, end: to }
    }
    const from = this.knownRanges.find(start)?.end ?? start
    return { start: from, end: this.knownRanges.first(from, end)?.start ?? end }
  }

  /**
   * Adds the rows that the store returned for an unknown range. If the cache is full, it is cleared first.
   *
   * A reader may need more rows at a time than fit. The cache would then evict what that reader has just read, and it
   * would read again forever. So the reader passes as `overflowsAtStart` the value that `overflows` had when it began.
   * If the cache has overflowed since then, the next overflow doubles the limit.
   */
  addRead(range: Range, rows: ReadonlyArray<Entry>, overflowsAtStart: number): void {
    const hasOverflowedSince = overflowsAtStart < this.overflows
    if (this.bytes > (hasOverflowedSince ? this.maxBytes : this.initialMaxBytes)) {
      const maxBytes = hasOverflowedSince ? 2 * this.maxBytes : this.initialMaxBytes
      this.clear()
      this.maxBytes = maxBytes
      this.overflows++
    }
    const { end, start } = readPartOf(range, rows)
    if (start < end) this.knownRanges.add(start, end)
    this.bytes += rowBytes
    for (const row of rows) this.insert(row)
    this.bytesAtLastRead = this.bytes
  }

  private insert(row: Entry): void {
    this.rows.insert(row.key, row)
    this.bytes += rowBytes + row.cell.value.size
  }

  /** Updates a row after a write. */
  set(row: Entry): void {
    if (!this.has(row.key)) return
    this.delete(row.key)
    this.insert(row)
  }

  /** Removes a row after a delete. */
  delete(key: Key): void {
    if (this.rows.size === 0) return
    const row = this.get(key)
    if (row === undefined) return
    this.rows.remove(key)
    this.bytes -= rowBytes + row.cell.value.size
  }

  /** Marks a key as unknown. */
  forget(key: Key): void {
    if (this.knownRanges.size === 0) return
    const knownRange = this.knownRanges.find(key)
    if (knownRange === undefined) return
    this.delete(key)
    this.knownRanges.cut(key)
    this.knownRanges.add(`${key}\0`, knownRange.end)
  }

  /**
   * Marks a key as unknown, and the rest of its known range. Unlike `forget`, it never splits a range, so one read
   * restores what any number of calls have dropped. Returns whether the key was known.
   */
  forgetFrom(key: Key): boolean {
    const knownRange = this.knownRanges.find(key)
    if (knownRange === undefined) return false
    for (let row; (row = this.rows.first(key, knownRange.end)) !== undefined;) this.delete(row.key)
    this.knownRanges.cut(key)
    return true
  }

  /** Returns channels that cover all known ranges, or `undefined` if there would be more than `max`. Cost: O(max log n). */
  channels(max: number): ReadonlyArray<Channel> | undefined {
    const channels: Array<Channel> = []
    for (let range = this.knownRanges.from(""); range !== undefined;) {
      const channel = channelOf(range)
      if (channels.push(channel) > max) return undefined
      range = channel === everything ? undefined : this.knownRanges.from(prefixEnd(channel))
    }
    return channels
  }

  /** Call it after writes. Clears the cache if they have added too much since the last read. */
  trim(): void {
    if (this.bytes - this.bytesAtLastRead > this.initialMaxBytes) this.clear()
  }

  clear(): void {
    this.bytes = 0
    this.bytesAtLastRead = 0
    this.maxBytes = this.initialMaxBytes
    if (this.knownRanges.size === 0) return
    this.knownRanges = new KeyRanges()
    this.rows = new OrderedKeys()
  }
}
