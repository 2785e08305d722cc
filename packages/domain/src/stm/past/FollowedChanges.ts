/**
 * The state of the stream of changes that fills the undo log (`Past.ts`): which ranges it covers, how far it has come,
 * and its latest commits.
 *
 * A new snapshot gets its version from a read, and the stream has often passed that version by then. With the latest
 * commits at hand, the snapshot can catch up and join this stream, instead of starting another.
 */
import type { Change, CommitRecord, Range } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import { allKeys } from "../../core/machine/UndoLog.ts"
import { contains, type TrackedRange } from "./TrackedRanges.ts"

/** Beyond this many bytes of recent commits, the older half is evicted. */
const maxRecentBytes = 4 * 1024 * 1024

/** Estimated memory of a change besides its key and value, in bytes. */
const changeBytes = 700

/** With more ranges than this, the stream follows all keys instead. */
const maxRanges = 64

const bytesOf = ({ changes }: CommitRecord): number =>
  changes.reduce((sum, { before, key }) => sum + changeBytes + key.length + (before?.value.size ?? 0), 0)

/** Returns few ranges that contain the given ones, or `undefined` for all keys. */
const rangesFor = (trackedRanges: ReadonlyArray<Range>): ReadonlyArray<Range> | undefined => {
  const ranges: Array<Range> = []
  for (const tracked of trackedRanges) {
    if (!ranges.some((range) => contains(range, tracked))) ranges.push({ start: tracked.start, end: tracked.end })
    if (ranges.length > maxRanges || contains(tracked, allKeys)) return undefined
  }
  return ranges
}

export class FollowedChanges {
  /** `undefined`: all keys. */
  readonly ranges: ReadonlyArray<Range> | undefined
  /** The stream has brought all commits up to this version. */
  version: Version
  /** All commits after `recentFrom`, up to `version`. */
  private recent: Array<CommitRecord> = []
  private recentFrom: Version
  private recentBytes = 0

  /** For a stream that covers all `trackedRanges`, and starts at the lowest `knownUpTo` among them. */
  constructor(trackedRanges: ReadonlyArray<TrackedRange>) {
    this.version = this.recentFrom = trackedRanges.reduce((least, each) => Math.min(least, each.knownUpTo), Infinity)
    this.ranges = rangesFor(trackedRanges)
  }

  /** Records a change of the stream. A gap clears the recent commits, so a range that needs them can no longer join. */
  add(change: Change): void {
    this.version = Math.max(this.version, change._tag === "Gap" ? change.to : change.version)
    if (change._tag === "Gap") [this.recent, this.recentFrom, this.recentBytes] = [[], change.to, 0]
    if (change._tag !== "Commit") return
    this.recent.push(change)
    this.recentBytes += bytesOf(change)
    if (this.recentBytes <= maxRecentBytes) return
    for (const dropped of this.recent.splice(0, Math.ceil(this.recent.length / 2))) {
      this.recentBytes -= bytesOf(dropped)
      this.recentFrom = dropped.version
    }
  }

  /** Returns the commits that a new range has missed, or `undefined` if this stream can't serve it. */
  missedBy(tracked: TrackedRange): ReadonlyArray<CommitRecord> | undefined {
    const { ranges, recent } = this
    const isCovered = ranges === undefined || ranges.some((own) => contains(own, tracked))
    if (!isCovered || tracked.knownUpTo < this.recentFrom) return undefined
    return recent.slice(recent.findLastIndex((record) => record.version <= tracked.knownUpTo) + 1)
  }

  /** Whether this stream covers keys that a new stream for `trackedRanges` would leave out. */
  isWiderThan(trackedRanges: ReadonlyArray<TrackedRange>): boolean {
    const needed = rangesFor(trackedRanges)
    return needed !== undefined && this.ranges?.every((own) => needed.some((range) => contains(range, own))) !== true
  }
}
