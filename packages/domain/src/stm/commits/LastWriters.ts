/**
 * An index from each key and range to the commits of this process that write it. An attempt may be thousands of local
 * commits behind. Comparing each of these commits with the read set would be slow, so `SpeculativeReads` looks up the
 * attempt's reads here.
 *
 * The index must cover every kind of write, and cope with failed commits. Both are common: adding a job includes a
 * take, for example, and many commits fail under contention. If such cases fell back on comparing each commit, n
 * concurrent transactions would cost n² steps.
 */
import type { Key } from "../../core/keys/Key.ts"
import { OrderedKeys } from "../../core/keys/OrderedKeys.ts"
import { RangeMap } from "../../core/keys/RangeMap.ts"
import type { Version } from "../../core/commits/Version.ts"
import { appendKey, rangesOf } from "../../core/commits/Writes.ts"
import { movesOf, type PendingCommit } from "./PendingCommit.ts"

/** The commits that write a key or a range, in order. */
type Writers = Array<PendingCommit>

const hasFailed = (pending: PendingCommit): boolean => pending.status === "failed"

/**
 * Whether the ranges of a commit's takes no longer count as written. That is so if the commit has failed, or if its
 * reply has named the cells that were moved. Those cells count instead.
 */
const areTakeRangesVoid = (pending: PendingCommit): boolean => hasFailed(pending) || pending.effects !== pending.writes

/**
 * Whether the last writer comes after `position`, and is not yet part of the store at `version`. Writers for which
 * `isVoid` holds don't count, and are dropped from the end of the list.
 */
const hasLaterWriter = (writers: Writers, isVoid: typeof hasFailed, version: Version, position: number): boolean => {
  while (writers.length > 0 && isVoid(writers.at(-1)!)) writers.pop()
  const last = writers.at(-1)
  return last !== undefined && last.position > position && last.settledAt > version
}

class RangeWriters {
  private readonly byName = new Map<string, Writers>()
  readonly byRange = new RangeMap<Writers>()

  add(start: Key, end: Key, pending: PendingCommit): void {
    // A key has only characters up to \xff, so the separator can't be a part of either key.
    const name = `${start}\u0100${end}`
    const writers = this.byName.get(name) ?? []
    writers.push(pending)
    this.byName.set(name, writers)
    this.byRange.add(start, end, writers)
  }
}

export class LastWriters {
  private readonly byKey = new OrderedKeys<{ readonly key: Key; readonly writers: Writers }>()
  private readonly ranges = { DeleteRange: new RangeWriters(), Take: new RangeWriters() }
  /** The index has all commits up to this position. */
  private position = -1

  /** Indexes those of the `recent` commits that are not indexed yet. */
  addNew(recent: ReadonlyArray<PendingCommit>): void {
    let first = recent.length
    while (first > 0 && recent[first - 1]!.position > this.position) first--
    for (let i = first; i < recent.length; i++) {
      const pending = recent[i]!
      this.position = pending.position
      for (const write of pending.writes) {
        if ("key" in write) this.add(write.key, pending)
        else if (write._tag !== "Append")
          for (const { end, start } of rangesOf(write)) this.ranges[write._tag].add(start, end, pending)
      }
      this.committed(pending)
    }
  }

  /** Indexes the keys that a commit has appended or moved. These are known only once the commit has taken effect. */
  committed(pending: PendingCommit): void {
    if (pending.status !== "committed" || pending.position > this.position) return
    for (const write of pending.writes)
      if (write._tag === "Append") this.add(appendKey(write, pending.version), pending)
    for (const write of movesOf(pending)) if ("key" in write) this.add(write.key, pending)
  }

  private add(key: Key, pending: PendingCommit): void {
    const writers = this.byKey.get(key)?.writers
    if (writers === undefined) this.byKey.insert(key, { key, writers: [pending] })
    else writers.splice(writers.findLastIndex(({ position }) => position <= pending.position) + 1, 0, pending)
  }

  /**
   * Whether a commit after `position` writes a key of [start, end), and is not yet part of the store at `version`.
   * Appends of pending commits don't count. Returns `undefined` if it would have to look at more than `max` keys.
   */
  hasWritten(start: Key, end: Key, version: Version, position: number, max: number): boolean | undefined {
    for (const [writers] of this.ranges.DeleteRange.byRange.overlapping(start, end))
      if (hasLaterWriter(writers!, hasFailed, version, position)) return true
    for (const [writers] of this.ranges.Take.byRange.overlapping(start, end))
      if (hasLaterWriter(writers!, areTakeRangesVoid, version, position)) return true
    let found: boolean | undefined = false
    let left = max
    this.byKey.forEach(start, end, ({ writers }) => {
      if (hasLaterWriter(writers, hasFailed, version, position)) found = true
      else if (--left < 0) found = undefined
      return found === false
    })
    return found
  }

  /**
   * Returns the keys of [start, end) that were written by acknowledged commits which the store at `version` does not
   * include yet.
   */
  storedSince(start: Key, end: Key, version: Version): ReadonlyArray<Key> {
    const keys: Array<Key> = []
    this.byKey.forEach(start, end, ({ key, writers }) => {
      const last = writers.findLast(({ status }) => status === "committed")
      if (last !== undefined && last.settledAt > version) keys.push(key)
      return true
    })
    return keys
  }
}
