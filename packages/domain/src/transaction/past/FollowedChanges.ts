/**
 * What one stream of changes covers, and its latest commits. The version of a new snapshot comes from a read, and the stream
 * is often ahead by then. With these commits, that snapshot needs no new stream.
 */
import type { CommitRecord, Progress, Range } from "../../core/commits/Commit.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { HeldVersion } from "./HeldVersion.ts"

/** Beyond so many bytes of recent commits, the older half is forgotten. */
const maxRecentBytes = 4 * 1024 * 1024

/** Estimated memory of a change besides its key and values, in bytes. */
const changeBytes = 700

/** A stream of more ranges follows all keys. */
const maxRanges = 64

const bytesOf = ({ changes }: CommitRecord): number =>
  changes.reduce(
    (sum, { after, before, key }) =>
      sum + changeBytes + key.length + (before?.value.size ?? 0) + (after?.value.size ?? 0),
    0
  )

const contains = (outer: Range, inner: Range): boolean => outer.start <= inner.start && inner.end <= outer.end

export class FollowedChanges {
  /** `undefined`: all keys. */
  readonly ranges: ReadonlyArray<Range> | undefined
  /** The stream has brought all commits up to this version. */
  version: Version
  /** All commits after `recentFrom`, up to `version`. */
  private readonly recent: Array<CommitRecord> = []
  private recentFrom: Version
  private recentBytes = 0

  constructor(snapshots: ReadonlyArray<HeldVersion>) {
    this.version = this.recentFrom = snapshots.reduce((least, each) => Math.min(least, each.knownUpTo), Infinity)
    const ranges = snapshots.flatMap((each) => each.ranges ?? [])
    const isAll = ranges.length > maxRanges || snapshots.some((each) => each.ranges === undefined)
    this.ranges = isAll ? undefined : ranges.map(({ end, start }) => ({ start, end }))
  }

  add(change: CommitRecord | Progress): void {
    this.version = Math.max(this.version, change.version)
    if (change._tag === "Progress") return
    this.recent.push(change)
    this.recentBytes += bytesOf(change)
    if (this.recentBytes <= maxRecentBytes) return
    for (const dropped of this.recent.splice(0, Math.ceil(this.recent.length / 2))) {
      this.recentBytes -= bytesOf(dropped)
      this.recentFrom = dropped.version
    }
  }

  /** Returns the commits that a new snapshot has missed, or `undefined` if this stream can't serve it. */
  missedBy({ ranges: needed, version }: HeldVersion): ReadonlyArray<CommitRecord> | undefined {
    const { ranges, recent } = this
    const isCovered = ranges === undefined || needed?.every((range) => ranges.some((own) => contains(own, range)))
    if (isCovered !== true || version < this.recentFrom) return undefined
    return recent.slice(recent.findLastIndex((record) => record.version <= version) + 1)
  }
}
