/**
 * The keys and ranges that a transaction reads or writes, and tests whether writes overlap them.
 *
 * A transaction that has had many conflicts stores its read set. Other processes then delay writes that overlap it, so
 * that the transaction gets through (`stm/contention/SharedPriority.ts`). To keep that cell small, a long list
 * is *widened*: one range for a whole collection replaces the keys in it.
 */
import type { Write } from "./Commit.ts"
import { type Channel, channelOf, everything, prefixOf } from "../keys/Channels.ts"
import { type Key, type KeySpan, prefixEnd } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import { Value } from "../values/Value.ts"
import { codecBytes, decodeString, encodeString } from "../values/ValueCodec.ts"
import * as SystemKeys from "../SystemKeys.ts"
import { rangesOf } from "./Writes.ts"

/** The maximum number of keys and ranges that a footprint lists. Beyond that, the footprint is widened. */
export const maxFootprintKeys = 512

/**
 * Prefix of the cells in which the processes of one user store their read sets. Processes of other users neither read
 * nor obey these cells. So a user can't learn another user's keys from them, nor delay another user's commits.
 */
export const priorityPrefixOf = (user: string | undefined): Key => SystemKeys.shared.priority + encodePart(user ?? null)

/** The prefix of the read sets of administrators, and of processes that use the store without a server. */
export const priorityPrefix: Key = priorityPrefixOf(undefined)

/**
 * Weft's own cells, such as those of locks, are never widened. Neighbouring cells there belong to transactions that
 * have nothing to do with each other.
 */
const canWiden = (channel: Channel): boolean => channel !== everything && !SystemKeys.isSystemKey(channel)

/** A set of keys and ranges. It may cover more keys than were added, but only of the same collections. */
export class Footprint {
  private keys = new Set<Key>()
  private ranges: Array<KeySpan> = []
  /** Whether no collection is left to widen. Further keys and ranges are then left out. */
  private isFull = false
  /** Covers all keys. */
  coversAll = false
  /**
   * Whether the footprint lists the hot ranges of a turn instead of a read set. These are never widened, because the
   * start of a hot range identifies it.
   */
  isTurn = false

  static ofTurn(ranges: Iterable<KeySpan>): Footprint {
    return Object.assign(new Footprint(), { isTurn: true, ranges: [...ranges].slice(0, maxFootprintKeys) })
  }

  /** Returns the first range of this footprint that contains the key of a single-key write in `writes`. */
  rangeWith(writes: ReadonlyArray<Write>): KeySpan | undefined {
    return this.ranges.find(({ end, start }) =>
      writes.some((each) => "key" in each && start <= each.key && each.key < end)
    )
  }

  addKey(key: Key): void {
    if (this.isFull || this.has(key)) return
    this.keys.add(key)
    this.widenIfTooLong()
  }

  addRange(start: Key, end: Key): void {
    if (this.isFull || this.hasRange(start, end)) return
    this.ranges.push({ start, end })
    this.widenIfTooLong()
  }

  /** Leaves out appends, whose keys are not known yet. */
  addWrites(writes: ReadonlyArray<Write>): void {
    for (const write of writes) {
      if ("key" in write) this.addKey(write.key)
      else if (write._tag !== "Append") for (const { end, start } of rangesOf(write)) this.addRange(start, end)
    }
  }

  /** If the list is too long, widens the collection that has the most keys and ranges in it. */
  private widenIfTooLong(): void {
    if (this.keys.size + this.ranges.length <= maxFootprintKeys) return
    const counts = new Map<Channel, number>()
    for (const channel of [...[...this.keys].map(prefixOf), ...this.ranges.map(channelOf)].filter(canWiden))
      counts.set(channel, (counts.get(channel) ?? 0) + 1)
    const [largest] = [...counts].filter(([, count]) => count > 1).sort(([, a], [, b]) => b - a)
    if (largest === undefined) this.isFull = true
    else this.widen(largest[0])
  }

  /** Covers all keys of a channel: a collection, or a named part of one, such as the waiting jobs of a queue. */
  widen(channel: Channel): void {
    const [start, end] = [channel, prefixEnd(channel)]
    if (!canWiden(channel) || this.hasRange(start, end)) return
    for (const key of this.keys) if (key.startsWith(channel)) this.keys.delete(key)
    this.ranges = [{ start, end }, ...this.ranges.filter((range) => range.start < start || range.end > end)]
  }

  coverAll(): void {
    this.coversAll = true
    this.keys.clear()
    this.ranges = []
  }

  copy(): Footprint {
    return Object.assign(new Footprint(), this, { keys: new Set(this.keys), ranges: [...this.ranges] })
  }

  has(key: Key): boolean {
    return this.coversAll || this.keys.has(key) || this.ranges.some(({ end, start }) => start <= key && key < end)
  }

  /** Whether one range of the footprint has all keys of [start, end). */
  hasRange(start: Key, end: Key): boolean {
    return this.coversAll || this.ranges.some((range) => range.start <= start && range.end >= end)
  }

  /** Whether any of the writes overlaps the footprint. */
  overlapsWrites(writes: ReadonlyArray<Write>): boolean {
    if (this.coversAll) return writes.length > 0
    return writes.some((write) => {
      if ("key" in write) return this.has(write.key)
      // An append makes a new key. So it changes no single key that was read, such as the cleanup action of another
      // lock.
      if (write._tag === "Append") return this.overlapsRanges(write.prefix, prefixEnd(write.prefix))
      return rangesOf(write).some(({ end, start }) => this.overlaps(start, end))
    })
  }

  private overlapsRanges(start: Key, end: Key): boolean {
    return this.ranges.some((range) => range.start < end && start < range.end)
  }

  private overlaps(start: Key, end: Key): boolean {
    if (this.overlapsRanges(start, end)) return true
    for (const key of this.keys) if (key >= start && key < end) return true
    return false
  }

  /** Whether two footprints overlap. */
  overlapsFootprint(other: Footprint): boolean {
    if (this.coversAll || other.coversAll) return true
    for (const key of this.keys) if (other.has(key)) return true
    return this.ranges.some(({ end, start }) => other.overlaps(start, end))
  }

  /** Encodes the read set for a cell, with its client and the time that a commit of that client takes. */
  toValue(client: string, commitMillis = 0): Value {
    const stored = this.coversAll
      ? { client, commitMillis }
      : { client, commitMillis, keys: [...this.keys], ranges: this.ranges.map(({ end, start }) => [start, end]) }
    return new Value(
      encodeString(JSON.stringify(this.isTurn ? { ...stored, isTurn: true } : stored), 0, codecBytes.json)
    )
  }
}

/**
 * Decodes a stored read set. Returns `undefined` for an unreadable cell, which then delays no commit. That is safe,
 * because read sets only affect fairness.
 */
export const fromValue = (
  value: Value
): { readonly client: string; readonly commitMillis: number; readonly footprint: Footprint } | undefined => {
  try {
    const stored: unknown = JSON.parse(decodeString(value.bytes, codecBytes.json))
    if (!isStored(stored)) return undefined
    const spans = (stored.ranges ?? []).map(([start, end]) => ({ start, end }))
    const footprint = stored.isTurn === true ? Footprint.ofTurn(spans) : new Footprint()
    if (stored.keys === undefined) footprint.coverAll()
    for (const key of stored.keys ?? []) footprint.addKey(key)
    for (const { end, start } of spans) footprint.addRange(start, end)
    return { client: stored.client, commitMillis: Number(stored.commitMillis) || 0, footprint }
  } catch {
    return undefined
  }
}

interface Stored {
  readonly client: string
  readonly commitMillis?: unknown
  readonly isTurn?: unknown
  readonly keys?: ReadonlyArray<Key>
  readonly ranges?: ReadonlyArray<readonly [Key, Key]>
}

const isStored = (u: unknown): u is Stored =>
  typeof u === "object" && u !== null && "client" in u && typeof u.client === "string"
