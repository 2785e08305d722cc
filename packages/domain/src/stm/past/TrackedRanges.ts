/**
 * Records for which keys of a snapshot the undo log is complete, and up to which version. Each `HeldVersion` has one
 * `TrackedRanges`.
 *
 * A scan tracks each of its ranges. A transaction begins to track the range of a collection when it first reads there.
 * Its body may read any other collection later, so it also has a *reserve*: the range of all keys. A new range begins
 * at the version that the reserve has reached.
 *
 * A range is *lost* if the log will never get a commit that the range needs. Ranges are lost one by one, so a gap in
 * one collection ends only the reads of that collection.
 */
import type { Range } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { channelOf, collectionOf } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import { allKeys, keysOfCollection } from "../../core/machine/UndoLog.ts"
import type { SnapshotLoss } from "./snapshotErrors.ts"

export interface TrackedRange extends Range {
  /** The undo log has the old cells of this range from all commits up to this version. */
  knownUpTo: Version
  /** Whether the running stream of changes serves this range. */
  isFollowed: boolean
  loss: SnapshotLoss | undefined
}

export const contains = (outer: Range, inner: Range): boolean => outer.start <= inner.start && inner.end <= outer.end

const overlaps = (a: Range, b: Range): boolean => a.start < b.end && b.start < a.end

const has = (trackedRanges: ReadonlyArray<TrackedRange>, key: Key): boolean =>
  trackedRanges.some(({ end, start }) => start <= key && key < end)

const trackedRangeOf = ({ end, start }: Range, knownUpTo: Version, loss?: SnapshotLoss): TrackedRange => ({
  start,
  end,
  knownUpTo,
  isFollowed: false,
  loss
})

export class TrackedRanges {
  /** The ranges that are being read, and are not lost. */
  read: ReadonlyArray<TrackedRange>
  /** Only a transaction has a reserve. A scan names all its ranges in advance. */
  readonly reserve: TrackedRange | undefined
  /** The ranges that are lost. A read that overlaps one of them fails, even if a larger range contains the read. */
  private readonly lostRanges: Array<TrackedRange> = []

  constructor(version: Version, ranges: ReadonlyArray<Range> | undefined) {
    this.read = ranges?.map((range) => trackedRangeOf(range, version)) ?? []
    this.reserve = ranges === undefined ? trackedRangeOf(allKeys, version) : undefined
  }

  /** The ranges that are not lost, with the reserve. */
  get live(): ReadonlyArray<TrackedRange> {
    const { read, reserve } = this
    return reserve === undefined || reserve.loss !== undefined ? read : [...read, reserve]
  }

  /** Returns the tracked range that serves `range`. It may be lost. If it is new, calls `onNew` with it first. */
  of(range: Range, onNew: (tracked: TrackedRange) => void): TrackedRange {
    const known =
      this.lostRanges.find((hole) => overlaps(hole, range)) ?? this.read.find((tracked) => contains(tracked, range))
    if (known !== undefined) return known
    const { reserve } = this
    if (reserve === undefined) throw new RangeError("A scan read outside its ranges")
    if (reserve.loss !== undefined) return reserve
    const tracked = { ...reserve, ...keysOfCollection(collectionOf(channelOf(range))) }
    this.read = [...this.read, tracked]
    onNew(tracked)
    return tracked
  }

  serves(key: Key): boolean {
    const { lostRanges, read, reserve } = this
    return ((reserve !== undefined && reserve.loss === undefined) || has(read, key)) && !has(lostRanges, key)
  }

  /**
   * Called when the log will never get the commit that follows `version`. Loses each range that still needs that
   * commit.
   */
  loseAfter(version: Version, loss: SnapshotLoss): void {
    for (const tracked of this.live) if (tracked.knownUpTo <= version) tracked.loss = loss
    this.lostRanges.push(...this.read.filter((tracked) => tracked.loss !== undefined))
    this.read = this.read.filter((tracked) => tracked.loss === undefined)
  }

  /**
   * Called when the log lacks cells of a range. Marks that range as lost. If `after` is given, only the cells of the
   * commit that follows this version are missing, so ranges that have come further already are not affected.
   */
  loseRange(range: Range, loss: SnapshotLoss, after: Version = Infinity): void {
    const isHit = this.live.some((tracked) => overlaps(tracked, range) && tracked.knownUpTo <= after)
    if (!isHit || this.lostRanges.some((hole) => contains(hole, range))) return
    this.lostRanges.push(trackedRangeOf(range, -1, loss))
    for (const tracked of this.live) if (contains(range, tracked)) tracked.loss = loss
    this.read = this.read.filter((tracked) => tracked.loss === undefined)
  }
}
