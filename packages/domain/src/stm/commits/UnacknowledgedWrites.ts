/**
 * The writes of this process that the store has not acknowledged yet, sorted by key. `SpeculativeReads.ts` keeps this
 * index to serve reads from pending commits. The newest write of a key wins. Appends, takes and deleted ranges are
 * kept as ranges, because their keys are not known yet. Each call costs O(log n), except `computeValue`.
 */
import * as Iterable from "effect/Iterable"
import * as Option from "effect/Option"
import type { Cell, Write } from "../../core/commits/Commit.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { stampBytes } from "../../core/keys/KeyCodec.ts"
import { OrderedKeys } from "../../core/keys/OrderedKeys.ts"
import { RangeMap } from "../../core/keys/RangeMap.ts"
import { fromCounter, toCounter } from "../../core/values/Value.ts"
import type { Version } from "../../core/commits/Version.ts"
import { mayReach, rangesOf } from "../../core/commits/Writes.ts"
import type { PendingCommit } from "./PendingCommit.ts"

/**
 * The newest pending write of a key. `shortLived.ts` explains why this and `WrittenKey` are classes and not plain
 * objects.
 */
export class UnacknowledgedWrite {
  readonly pending: PendingCommit
  /**
   * Whether `cell` is what the key will hold. `false` after an addition to a counter whose stored value no transaction
   * has read yet.
   */
  isKnown: boolean
  /** The key's new cell, or `undefined` for a deletion. The cell's version is 0 until the commit takes effect. */
  cell: Cell | undefined
  /**
   * The amount, if this write is an addition. The sum also depends on the `earlier` writes and on the stored cell. `NaN`
   * if only the store can tell the sum.
   */
  delta: number | undefined
  /** If the sum of this addition can't be computed, the pending commit whose outcome a reader must wait for. */
  obstacle: PendingCommit | undefined = undefined
  /** The previous pending write of the key. That write counts again if this commit is withdrawn or rejected. */
  earlier: UnacknowledgedWrite | undefined

  constructor(
    pending: PendingCommit,
    delta: number | undefined,
    cell: Cell | undefined,
    earlier: UnacknowledgedWrite | undefined
  ) {
    this.pending = pending
    this.isKnown = delta === undefined
    this.cell = cell
    this.delta = delta
    this.earlier = earlier
  }
}

/** A key with pending writes. */
class WrittenKey {
  readonly key: Key
  newest: UnacknowledgedWrite

  constructor(key: Key, newest: UnacknowledgedWrite) {
    this.key = key
    this.newest = newest
  }
}

/** The keys of the appends with one prefix, which are not known yet. */
interface UnknownKeys {
  readonly start: Key
  readonly end: Key
  /** The pending commits that write in this range, in order. */
  readonly open: Array<PendingCommit>
}

/**
 * A key that always has a pending write would keep its chain of `earlier` writes forever. So one commit in this many
 * unlinks the resolved writes from the chains of its keys.
 */
const commitsPerCleanup = 64

export class UnacknowledgedWrites {
  private readonly writtenKeys = new OrderedKeys<WrittenKey>()
  /** Appends by their prefix. */
  private readonly appends = new OrderedKeys<UnknownKeys>()
  private readonly appendsByRange = new RangeMap<UnknownKeys>()
  /** The ranges in which any key may change, for each pending `DeleteRange` and `Take`. */
  private readonly pendingRanges = new RangeMap<PendingCommit>()
  private readonly rangeWrites = new Set<Write>()

  get size(): number {
    return this.writtenKeys.size + this.appends.size + this.rangeWrites.size
  }

  get(key: Key): UnacknowledgedWrite | undefined {
    return this.writtenKeys.size === 0 ? undefined : this.writtenKeys.get(key)?.newest
  }

  add(pending: PendingCommit): void {
    for (const write of pending.writes) {
      switch (write._tag) {
        case "Set":
          this.addWrite(write.key, pending, undefined, pending.cellOf(write.value))
          break
        case "Delete":
          this.addWrite(write.key, pending, undefined, undefined)
          break
        case "Add":
          this.addWrite(write.key, pending, write.delta, undefined)
          break
        case "Count":
          // A `Count` adds the number of keys that are new, which only the store knows. `NaN` marks the amount as
          // unknown, so readers of the counter wait for the outcome.
          this.addWrite(write.key, pending, Number.NaN, undefined)
          break
        case "Append":
          this.addAppend(write.prefix, pending)
          break
        case "DeleteRange":
        case "Take":
          this.rangeWrites.add(write)
          for (const { end, start } of rangesOf(write)) this.pendingRanges.add(start, end, pending)
      }
    }
  }

  private addAppend(prefix: Key, pending: PendingCommit): void {
    const known = this.appends.get(prefix)
    if (known !== undefined) {
      known.open.push(pending)
      return
    }
    const appends = { start: prefix, end: prefixEnd(prefix), open: [pending] }
    this.appends.insert(prefix, appends)
    this.appendsByRange.add(prefix, appends.end, appends)
  }

  /** Removes the resolved appends of a prefix. */
  private removeAppends(prefix: Key): void {
    const known = this.appends.get(prefix)
    if (known === undefined) return
    const { end, open } = known
    while (open[0]?.isResolved === true) open.shift()
    if (open.length > 0) return
    this.appends.remove(prefix)
    this.appendsByRange.remove(prefix, end, known)
  }

  private addWrite(key: Key, pending: PendingCommit, delta: number | undefined, cell: Cell | undefined): void {
    const writtenKey = this.writtenKeys.get(key)
    const earlier = writtenKey?.newest
    const newest = new UnacknowledgedWrite(pending, delta, cell, earlier)
    if (writtenKey === undefined) this.writtenKeys.insert(key, new WrittenKey(key, newest))
    else writtenKey.newest = newest
    if (delta !== undefined) newest.obstacle = Number.isNaN(delta) ? pending : openObstacleOf(earlier)
    // An addition to a known value has a known sum.
    if (!newest.isKnown && earlier?.isKnown === true && earlier.pending.lineage === pending.lineage)
      addDelta(newest, earlier.cell)
    if (earlier === undefined || pending.position % commitsPerCleanup !== 0) return
    for (let at: UnacknowledgedWrite | undefined = earlier; at !== undefined; at = at.earlier) {
      at.earlier = firstUnresolved(at.earlier)
    }
  }

  /**
   * Makes the readers of a counter wait for its pending additions, after the store has changed it. The sums so far lack
   * that change. New sums could be wrong, too: the change may be one of these additions, which would then count twice.
   * That includes additions before a pending set or deletion, because they apply again if that one is withdrawn.
   */
  forgetSums(key: Key): void {
    for (let write = this.get(key); write !== undefined; write = firstUnresolved(write.earlier)) {
      if (write.delta === undefined) continue
      write.isKnown = false
      write.delta = Number.NaN
      // A reader then asks the store. If it speculated, it would wait for each later addition, too.
      write.obstacle = write.pending
    }
  }

  /** Removes the writes of a resolved commit. Earlier pending writes of the same keys apply again. */
  remove(pending: PendingCommit): void {
    for (const write of pending.writes) {
      if (write._tag === "Append") this.removeAppends(write.prefix)
      if ((write._tag === "DeleteRange" || write._tag === "Take") && this.rangeWrites.delete(write))
        for (const { end, start } of rangesOf(write)) this.pendingRanges.remove(start, end, pending)
      const writtenKey = "key" in write ? this.writtenKeys.get(write.key) : undefined
      if (writtenKey?.newest.pending !== pending) continue
      const next = firstUnresolved(writtenKey.newest)
      if (next === undefined) this.writtenKeys.remove(writtenKey.key)
      else writtenKey.newest = next
    }
  }

  /**
   * Returns a pending commit that will write keys of [start, end) which are not known yet. `version` is the newest
   * known version of the store. Pending appends get later stamps, so they don't affect a range that ends before these.
   */
  writesUnknownKeys(start: Key, end: Key, version: Version): PendingCommit | undefined {
    return this.changesAnyKeyOf(start, end) ?? this.appendsWithin(start, end, version)?.[0]
  }

  /** Returns the pending commits that will append keys of one prefix to [start, end), in order. */
  appendsWithin(start: Key, end: Key, version: Version): ReadonlyArray<PendingCommit> | undefined {
    if (this.appends.size === 0) return undefined
    const firstStamp = stampBytes(version + 1, 0)
    let found: ReadonlyArray<PendingCommit> | undefined
    const visit = (appends: UnknownKeys): boolean => {
      if (appends.start + firstStamp < end) found = appends.open
      return found === undefined
    }
    for (const appends of this.appendsByRange.at(start)) visit(appends)
    if (found === undefined) this.appends.forEach(start, end, visit)
    return found
  }

  /** Returns a pending commit that deletes a range with this key, or may take from it or move a cell to it. */
  deletesRangeWith(key: Key): PendingCommit | undefined {
    if (this.rangeWrites.size === 0) return undefined
    return this.changesAnyKeyOf(key, `${key}\0`, ({ writes }) => writes.some((write) => mayReach(write, key)))
  }

  private changesAnyKeyOf(start: Key, end: Key, counts = (_: PendingCommit) => true): PendingCommit | undefined {
    let earliest: PendingCommit | undefined
    for (const commits of this.pendingRanges.overlapping(start, end)) {
      const first = Option.getOrUndefined(Iterable.findFirst(commits, counts))
      if (first !== undefined && (earliest === undefined || first.position < earliest.position)) earliest = first
    }
    return earliest
  }

  /** Whether a pending commit writes a known key of [start, end). */
  writes(start: Key, end: Key): boolean {
    return this.writtenKeys.size > 0 && this.writtenKeys.first(start, end) !== undefined
  }

  /** Calls `visit` for each written key of [start, end), in order, until it returns false. */
  forEach(start: Key, end: Key, visit: (key: Key, newest: UnacknowledgedWrite) => boolean): void {
    this.writtenKeys.forEach(start, end, ({ key, newest }) => visit(key, newest))
  }
}

/**
 * Returns the newest unresolved write in a chain. Resolved writes don't count: a committed write is part of the stored
 * cell, and a failed write has changed nothing.
 */
const firstUnresolved = (from: UnacknowledgedWrite | undefined): UnacknowledgedWrite | undefined => {
  let at = from
  while (at?.pending.isResolved === true) at = at.earlier
  return at
}

/** The commit that a reader of this write must still wait for. */
export const openObstacleOf = (written: UnacknowledgedWrite | undefined): PendingCommit | undefined =>
  written?.obstacle?.isResolved === false ? written.obstacle : undefined

/**
 * Sets the cell of an addition to `base` plus its amount. Leaves the cell unknown if the store will refuse the
 * addition, because `base` is not a counter or the sum overflows.
 */
const addDelta = (written: UnacknowledgedWrite, base: Cell | undefined): void => {
  const sum = (base === undefined ? 0 : (toCounter(base.value) ?? Number.NaN)) + written.delta!
  if (!Number.isSafeInteger(sum)) return
  written.cell = written.pending.cellOf(fromCounter(sum))
  written.isKnown = true
}

/** Computes the value of a key from the store's cell `base` and all pending additions, or sets `obstacle`. */
export const computeValue = (newest: UnacknowledgedWrite, base: Cell | undefined): void => {
  const open: Array<UnacknowledgedWrite> = []
  let at: UnacknowledgedWrite | undefined = newest
  for (; at !== undefined && !at.isKnown; at = firstUnresolved(at.earlier)) open.push(at)
  let before = at === undefined ? base : at.cell
  const { lineage } = newest.pending
  newest.obstacle = [...open, ...(at === undefined ? [] : [at])].find(
    ({ pending }) => pending.lineage !== lineage
  )?.pending
  if (newest.obstacle !== undefined) return
  for (const addition of open.reverse()) {
    addDelta(addition, before)
    if (!addition.isKnown) {
      newest.obstacle = addition.pending
      return
    }
    before = addition.cell
  }
}
