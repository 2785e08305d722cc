/**
 * The keys under which a tuple space stores its data. docs/internals/TUPLES.md explains how the data is used.
 *
 * | data | key, under the space's name | value |
 * |---|---|---|
 * | tuple | `(true, stamp)` | the tuple, its expiry time, its deliveries and its last error |
 * | index entry | `(false, arity, mask, literals, stamp)` | empty |
 * | index | `(null, "mask", arity, mask)` | whether it is still being built or ready |
 * | ticket | `(null, "wait", arity, mask, literals, stamp)` | session, nonce and template of a waiting take |
 * | in flight | `(null, "flight", stamp)` | a tuple that is leased |
 * | in backoff | `(null, "delayed", dueMillis, stamp)` | a tuple that waits for its next delivery |
 * | dead letter | `(null, "dead", stamp)` | a tuple whose last delivery has failed |
 * | their entries | `(null, "entries", "delayed", dueMillis, stamp)`, `(null, "entries", "dead", stamp)` | the keys of the index entries with which such a tuple returns |
 * | capacity | `(null, "capacity", shard)` | the counters of `ShardedCapacity`, from which the number of tuples follows |
 *
 * The arity is the number of fields of a tuple. A mask says in which fields an index or template has plain values, the
 * literals. Arity, mask and literals together are a *class*: the common prefix of the index entries, or of the tickets,
 * that have them.
 */
import type { Collection } from "@weft/domain/unstable"
import { asidePrefixes, entriesKey, masksPrefix } from "@weft/domain/internal"
import type { Range } from "@weft/domain/core/commits/Commit"
import { type Key, type Part, prefixEnd, type Stamp } from "@weft/domain/core/keys/Key"
import { decodePart } from "@weft/domain/core/keys/KeyDecode"
import { encodePart, stampLength } from "@weft/domain/core/keys/KeyCodec"
import * as SessionCells from "@weft/domain/core/sessions/SessionCells"
import type { Compiled } from "../core/Template.ts"

/** Longer literals are represented by their length and a hash. The tuple itself is compared afterwards. */
const maxLiteralLength = 64

export class SpaceKeys {
  readonly meta: Key
  readonly tuples: Key
  readonly entries: Key
  readonly masks: Key
  readonly tickets: Key
  readonly inFlight: Key
  readonly delayed: Key
  /** The range that each search reads to learn when the next backoff ends. */
  readonly firstDelayed: Range
  readonly dead: Key
  readonly capacity: Key

  constructor(base: Pick<Collection<any>, "index" | "items" | "meta">) {
    const { dead, delayed } = asidePrefixes(base.meta)
    this.meta = base.meta
    this.tuples = base.items
    this.entries = base.index
    this.masks = masksPrefix(base.meta)
    this.tickets = base.meta + encodePart("wait")
    this.inFlight = base.meta + encodePart("flight")
    this.delayed = delayed
    this.firstDelayed = rangeOf(this.entriesOf(delayed), 1)
    this.dead = dead
    this.capacity = base.meta + encodePart("capacity")
  }

  /** `key` is a tuple in backoff or a dead letter. Returns the key of the cell that lists its index entries. */
  entriesOf(key: Key): Key {
    return entriesKey(this.meta, key)
  }

  /** Whether `key` is that of a tuple in backoff or of a dead letter. */
  isAside(key: Key): boolean {
    return key.startsWith(this.delayed) || key.startsWith(this.dead)
  }
}

/** Size limit of the cache of encoded prefixes. */
const maxMaskPrefixes = 1024
const maskPrefixes = new Map<number, Key>()

/** Returns the common prefix of a mask's classes. */
export const maskPrefix = (arity: number, mask: number): Key => {
  const name = arity * 2 ** 31 + mask
  let prefix = maskPrefixes.get(name)
  if (prefix === undefined) {
    prefix = encodePart(arity) + encodePart(mask)
    if (maskPrefixes.size >= maxMaskPrefixes) maskPrefixes.clear()
    maskPrefixes.set(name, prefix)
  }
  return prefix
}

/**
 * Returns the class of tuples with these literals in the fields of the mask. Keys of index entries and tickets contain
 * it.
 */
export const classOf = (tuple: ReadonlyArray<unknown>, mask: number): Key => {
  let key = maskPrefix(tuple.length, mask)
  for (let rest = mask; rest !== 0; rest &= rest - 1)
    key += encodePart(literalPart(tuple[31 - Math.clz32(rest & -rest)]))
  return key
}

/** Returns the class for each mask. */
export const classesOf = (tuple: ReadonlyArray<unknown>, masks: ReadonlyArray<number>): ReadonlyArray<Key> =>
  masks.map((mask) => classOf(tuple, mask))

/** Class of a template's matches and ticket: by its literals if their mask has an index, else by arity. */
export const templateClass = ({ mask, fields }: Compiled, isIndexed: boolean): Key =>
  classOf(fields, isIndexed ? mask : 0)

/** Returns the range of all keys with a prefix. */
export const rangeOf = (start: Key, limit?: number): Range => ({ start, end: prefixEnd(start), limit })

/** Returns the stamp at the end of a key. */
export const stampOf = (key: Key): Key => key.slice(-stampLength)

/** The prefix of a session's cleanup actions for its tickets and its leased tuples. */
export const takesPrefix = (sid: string): Key => SessionCells.cleanupPrefix(sid) + encodePart("take")

/**
 * Encodes a literal as a key part. Equal literals have equal parts. Unequal ones may share a part. That does no harm,
 * because each tuple that an index finds is also compared with the template.
 */
const literalPart = (value: unknown): Part => {
  switch (typeof value) {
    case "string":
      return value.length <= maxLiteralLength && value.isWellFormed() ? value : ["string", value.length, hash(value)]
    case "number":
      return Number.isNaN(value) ? ["NaN"] : value
    case "bigint":
      return value > -(2n ** 64n) && value < 2n ** 64n ? value : ["bigint", hash(String(value))]
    case "boolean":
      return value
    default:
      return value === null ? null : ["undefined"]
  }
}

/** FNV-1a, twice with different starts. 64 bits are enough for a filter. */
const hash = (text: string): string => {
  let a = 0x811c9dc5
  let b = 0x01234567
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i)
    a = Math.imul(a ^ unit, 0x01000193)
    b = Math.imul(b ^ (unit + i), 0x01000193)
  }
  return (a >>> 0).toString(16) + (b >>> 0).toString(16)
}

/** Returns the name of a tuple in messages, from its key in any section. */
export const labelOf = (key: Key): string => {
  const { index, version } = decodePart(stampOf(key), 0).part as Stamp
  return `tuple ${version}.${index}`
}
