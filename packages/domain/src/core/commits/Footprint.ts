/**
 * The keys and ranges that a transaction reads or writes, and tests whether writes overlap them.
 *
 * A transaction that has lost many conflicts stores its read set. Other processes then delay writes that overlap it,
 * so that the transaction gets through.
 */
import type { Write } from "./Commit.ts"
import { prefixEnd, type Key } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import { Value } from "../values/Value.ts"
import { codecBytes, decodeString, encodeString } from "../values/ValueCodec.ts"
import * as SystemKeys from "../SystemKeys.ts"
import { rangesOfTake } from "./Writes.ts"

/** Most keys and ranges that are listed. A larger read set covers all keys. */
export const maxFootprintKeys = 4_096

/** Most keys that a stored read set lists. A larger one covers all keys. */
const maxStoredKeys = 512

/**
 * Prefix of the cells in which the processes of one user store their read sets. Processes of other users neither read
 * nor obey these cells. So a user can't learn another user's keys from them, nor delay another user's commits.
 */
export const priorityPrefixOf = (user: string | undefined): Key => SystemKeys.shared.priority + encodePart(user ?? null)

/** The prefix of the read sets of administrators, and of processes that use the store without a server. */
export const priorityPrefix: Key = priorityPrefixOf(undefined)

/** A set of keys and ranges. */
export class Footprint {
  readonly keys: Set<Key> = new Set()
  private ranges: Array<{ readonly start: Key; readonly end: Key }> = []
  /** Covers all keys. */
  coversAll = false

  addKey(key: Key): void {
    if (this.coversAll) return
    this.keys.add(key)
    if (this.keys.size > maxFootprintKeys) this.coverAll()
  }

  addRange(start: Key, end: Key): void {
    if (this.coversAll || this.ranges.some((range) => range.start <= start && range.end >= end)) return
    this.ranges.push({ start, end })
    if (this.ranges.length > maxFootprintKeys) this.coverAll()
  }

  coverAll(): void {
    this.coversAll = true
    this.keys.clear()
    this.ranges = []
  }

  /** Whether any of the writes overlaps the read set. */
  overlapsWrites(writes: ReadonlyArray<Write>): boolean {
    if (this.coversAll) return writes.length > 0
    return writes.some((write) => {
      if (write._tag === "DeleteRange") return this.overlaps(write.start, write.end)
      if (write._tag === "Take") return rangesOfTake(write).some(({ end, start }) => this.overlaps(start, end))
      if (write._tag === "Append") return this.overlaps(write.prefix, prefixEnd(write.prefix))
      return this.keys.has(write.key) || this.ranges.some(({ end, start }) => write.key >= start && write.key < end)
    })
  }

  private overlaps(start: Key, end: Key): boolean {
    if (this.ranges.some((range) => range.start < end && start < range.end)) return true
    for (const key of this.keys) if (key >= start && key < end) return true
    return false
  }

  /** Whether two read sets overlap. */
  overlapsFootprint(other: Footprint): boolean {
    if (this.coversAll || other.coversAll) return true
    for (const key of this.keys) if (other.keys.has(key)) return true
    return (
      this.ranges.some(({ end, start }) => other.overlaps(start, end)) ||
      other.ranges.some(({ end, start }) => this.overlaps(start, end))
    )
  }

  /** Encodes the read set and its client for a cell. */
  toValue(client: string): Value {
    const isAll = this.coversAll || this.keys.size + this.ranges.length > maxStoredKeys
    const stored = isAll
      ? { client }
      : { client, keys: [...this.keys], ranges: this.ranges.map(({ end, start }) => [start, end]) }
    return new Value(encodeString(JSON.stringify(stored), 0, codecBytes.json))
  }
}

/**
 * Decodes a stored read set. Returns `undefined` for an unreadable cell, which then delays no commit. That is safe,
 * because read sets only affect fairness.
 */
export const fromValue = (value: Value): { readonly client: string; readonly footprint: Footprint } | undefined => {
  try {
    const stored: unknown = JSON.parse(decodeString(value.bytes, codecBytes.json))
    if (!isStored(stored)) return undefined
    const footprint = new Footprint()
    if (stored.keys === undefined) footprint.coverAll()
    for (const key of stored.keys ?? []) footprint.addKey(key)
    for (const [start, end] of stored.ranges ?? []) footprint.addRange(start, end)
    return { client: stored.client, footprint }
  } catch {
    return undefined
  }
}

interface Stored {
  readonly client: string
  readonly keys?: ReadonlyArray<Key>
  readonly ranges?: ReadonlyArray<readonly [Key, Key]>
}

const isStored = (u: unknown): u is Stored =>
  typeof u === "object" && u !== null && "client" in u && typeof u.client === "string"
