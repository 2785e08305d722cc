/**
 * Analyzes the writes of a commit request without looking at the store: which keys they leave present,
 * how large they are, whether they may write in a range.
 */
import type { CommitRequest, Count, Entry, KeyChange, RangeCheck, Refused, Take, Taken, Write } from "./Commit.ts"
import { type Key, type KeySpan, prefixEnd } from "../keys/Key.ts"
import { stampBytes } from "../keys/KeyCodec.ts"
import { toCounter, type Value } from "../values/Value.ts"
import type { Version } from "./Version.ts"

/**
 * Whether `key` is present after a request that took effect at `version`. The request's last write to the key decides.
 * Takes don't count, because a transaction can't read what they will move.
 */
export const leavesPresent = (request: CommitRequest, version: Version, key: Key): boolean => {
  const writes =
    request.writes.length > maxScannedWrites ? relevantWrites(request.writes, version, key) : request.writes
  for (let i = writes.length - 1; i >= 0; i--) {
    const write = writes[i]!
    switch (write._tag) {
      case "Set":
      case "Add":
      case "Count":
        if (write.key === key) return true
        break
      case "Delete":
        if (write.key === key) return false
        break
      case "DeleteRange":
        if (write.start <= key && key < write.end) return false
        break
      case "Append":
        if (appendKey(write, version) === key) return true
        break
      case "Take":
    }
  }
  return false
}

/**
 * `leavesPresent` searches up to this many writes one by one. A longer list gets an index, because a later request of
 * the batch may ask about each of its keys, which would take quadratic time.
 */
const maxScannedWrites = 32

interface WriteIndex {
  readonly version: Version
  /** The position of the last write of each key. */
  readonly last: ReadonlyMap<Key, number>
  /** The positions of the deletions of ranges. */
  readonly ranges: ReadonlyArray<number>
}

const indexCache = new WeakMap<ReadonlyArray<Write>, WriteIndex>()

const buildWriteIndex = (writes: ReadonlyArray<Write>, version: Version): WriteIndex => {
  const [last, ranges] = [new Map<Key, number>(), [] as Array<number>]
  for (const [i, write] of writes.entries()) {
    if (write._tag === "DeleteRange") ranges.push(i)
    else if (write._tag !== "Take") last.set(write._tag === "Append" ? appendKey(write, version) : write.key, i)
  }
  return { version, last, ranges }
}

/** Returns the last write of a key, and then the later deletions of ranges. */
const relevantWrites = (writes: ReadonlyArray<Write>, version: Version, key: Key): ReadonlyArray<Write> => {
  let index = indexCache.get(writes)
  if (index?.version !== version) indexCache.set(writes, (index = buildWriteIndex(writes, version)))
  const last = index.last.get(key)
  return last === undefined ? [] : [last, ...index.ranges.filter((i) => i > last)].map((i) => writes[i]!)
}

/** Bytes of the keys and the value of a write. */
export const sizeOf = (write: Write): number => {
  switch (write._tag) {
    case "Set":
      return write.key.length + write.value.size
    case "Append":
      return write.prefix.length + write.suffix.length + write.value.size
    case "DeleteRange":
      return write.start.length + write.end.length
    case "Take":
      return write.from.length + (write.to?.length ?? 0) + write.suffix.length
    default:
      return write.key.length
  }
}

/** The key of an append in a commit at `version`. */
export const appendKey = (write: Extract<Write, { readonly _tag: "Append" }>, version: Version): Key =>
  write.prefix + stampBytes(version, write.index) + write.suffix

/** The key to which a take moves the cell of `key`. `key` itself if it only deletes. */
export const targetOf = ({ from, suffix, to }: Take, key: Key): Key =>
  to === undefined ? key : to + key.slice(from.length) + suffix

/** The key from which a take has moved a cell to `key`. */
export const sourceOf = ({ from, suffix, to }: Omit<Take, "_tag" | "limit">, key: Key): Key =>
  to === undefined ? key : from + key.slice(to.length, key.length - suffix.length)

/** The ranges in which a take may write. */
export const rangesOfTake = ({ from, to }: Take): ReadonlyArray<KeySpan> =>
  (to === undefined ? [from] : [from, to]).map((start) => ({ start, end: prefixEnd(start) }))

/** The ranges in which a write may change any key. */
export const rangesOf = (write: Extract<Write, { _tag: "Take" | "DeleteRange" }>): ReturnType<typeof rangesOfTake> =>
  write._tag === "Take" ? rangesOfTake(write) : [{ start: write.start, end: write.end }]

/** Whether a write that names no key may change this one. A take moves cells only to keys that end with its suffix. */
export const mayReach = (write: Write, key: Key): boolean => {
  if (write._tag === "DeleteRange") return write.start <= key && key < write.end
  if (write._tag !== "Take") return false
  return (
    key.startsWith(write.from) || (write.to !== undefined && key.startsWith(write.to) && key.endsWith(write.suffix))
  )
}

/** Combines the takes that differ only in their limit into one take, with the sum of the limits. */
export const combineTakes = (takes: ReadonlyArray<Take>): Iterable<Take> => {
  if (takes.length === 1) return takes
  const combined = new Map<string, Take>()
  for (const take of takes) {
    const { from, suffix, to } = take
    const name = `${from.length} ${to?.length} ${from}${to}${suffix}`
    const limit = Math.min((combined.get(name)?.limit ?? 0) + take.limit, Number.MAX_SAFE_INTEGER)
    combined.set(name, { ...take, limit })
  }
  return combined.values()
}

/**
 * Replaces each take of a committed request by the deletions and sets that the take has made. If the reply lacks
 * `taken`, returns the writes unchanged.
 */
export const resolveTakes = (writes: ReadonlyArray<Write>, taken: Taken | undefined): ReadonlyArray<Write> => {
  if (taken === undefined) return writes
  let count = 0
  const resolved: Array<Write> = []
  for (const write of writes) {
    if (write._tag !== "Take") resolved.push(write)
    else {
      for (const { cell, key } of taken[count++]!) {
        resolved.push({ _tag: "Delete", key: sourceOf(write, key) })
        if (write.to !== undefined) resolved.push({ _tag: "Set", key, value: cell.value })
      }
    }
  }
  return resolved
}

/** Whether a commit changed a key of [start, end). */
export const changesKeyIn = (changes: ReadonlyArray<KeyChange>, start: Key, end: Key): boolean =>
  changes.some(({ key }) => start <= key && key < end)

/**
 * Whether a request may write in [start, end). Looks only at the request, not at the store, so appends, takes and
 * deleted ranges count with all keys that they could touch.
 */
export const mayWriteIn = (request: CommitRequest, start: Key, end: Key): boolean =>
  request.writes.some((write) => {
    if (write._tag === "DeleteRange") return write.start < end && start < write.end && write.start < write.end
    if (write._tag === "Take") return rangesOfTake(write).some((range) => range.start < end && start < range.end)
    if (write._tag !== "Append") return start <= write.key && write.key < end
    return write.prefix < end && start < prefixEnd(write.prefix)
  })

/** An entry in the form that range checks use. */
export const keyAndVersion = (entry: Entry): { readonly key: Key; readonly version: Version } => ({
  key: entry.key,
  version: entry.cell.version
})

/** Whether a range has exactly the entries that were read. */
export const hasSameEntries = (actual: ReadonlyArray<Entry>, expected: RangeCheck["entries"]): boolean =>
  expected !== undefined &&
  actual.length === expected.length &&
  actual.every((entry, i) => entry.key === expected[i]!.key && entry.cell.version === expected[i]!.version)

/** Returns what the `Count` at `writes[index]` adds to its counter. */
export const totalOf = (writes: ReadonlyArray<Write>, index: number, isAbsent: (key: Key) => boolean): number => {
  const { delta, length } = writes[index] as Count
  let absent = 0
  for (let i = index + 1; i <= index + length; i++) {
    const write = writes[i]
    if (write?._tag !== "Set" && write?._tag !== "Delete") break
    if (isAbsent(write.key)) absent++
  }
  return delta + absent
}

/** Returns the sum, or why `delta` can't be added. */
export const add = (value: Value | undefined, delta: number, key: Key): number | Refused => {
  const number = value === undefined ? 0 : toCounter(value)
  if (number === undefined) {
    return {
      _tag: "Refused",
      reason: "InvalidInput",
      key,
      message: "The value is not a counter, so nothing can be added to it. Nothing was written. Use `set` instead"
    }
  }
  const sum = number + delta
  if (Number.isSafeInteger(sum)) return sum
  return {
    _tag: "Refused",
    reason: "InvalidInput",
    key,
    message: `${number} + ${delta} is not a safe integer. Nothing was written`
  }
}
