/**
 * A set of keys, kept as disjoint ranges. Adjacent ranges are merged. Each call costs O(log n). Journals and caches use
 * it to remember which parts of the key space they have deleted or read.
 */
import { type Key, type KeySpan, prefixEnd } from "./Key.ts"
import { OrderedKeys } from "./OrderedKeys.ts"

export class KeyRanges {
  private readonly byStart = new OrderedKeys<KeySpan>()

  constructor(ranges: ReadonlyArray<KeySpan> = []) {
    for (const { end, start } of ranges) this.add(start, end)
  }

  get size(): number {
    return this.byStart.size
  }

  /** The last range that begins before `key`. */
  before(key: Key): KeySpan | undefined {
    let found: KeySpan | undefined
    this.byStart.forEachReverse("", key, (range) => {
      found = range
      return false
    })
    return found
  }

  /** The first range that begins in [start, end). */
  first(start: Key, end: Key): KeySpan | undefined {
    return this.byStart.first(start, end)
  }

  /** The range that contains `key`. */
  find(key: Key): KeySpan | undefined {
    const found = this.before(`${key}\0`)
    return found !== undefined && key < found.end ? found : undefined
  }

  /** The first range that has `key` or a later key. */
  from(key: Key): KeySpan | undefined {
    return this.find(key) ?? this.byStart.first(key, prefixEnd(""))
  }

  /** The range that contains the keys just before `end`. */
  findBefore(end: Key): KeySpan | undefined {
    const found = this.before(end)
    return found !== undefined && end <= found.end ? found : undefined
  }

  /** Adds the keys of [start, end). */
  add(start: Key, end: Key): void {
    if (!(start < end)) return
    const before = this.before(start)
    const first = before !== undefined && before.end >= start ? before.start : start
    let last = end
    for (;;) {
      const next = this.byStart.first(first, `${last}\0`)
      if (next === undefined) break
      this.byStart.remove(next.start)
      if (next.end > last) last = next.end
    }
    this.byStart.insert(first, { start: first, end: last })
  }

  /** Removes `key` and everything after it in its range. */
  cut(key: Key): void {
    const found = this.find(key)
    if (found === undefined) return
    this.byStart.remove(found.start)
    if (found.start < key) this.byStart.insert(found.start, { start: found.start, end: key })
  }
}
