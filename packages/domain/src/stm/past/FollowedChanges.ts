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
import { contains, type Part } from "./Parts.ts"

/** Beyond so many bytes of recent commits, the older half is forgotten. */
const maxRecentBytes = 4 * 1024 * 1024

/** Estimated memory of a change besides its key and value, in bytes. */
const changeBytes = 700

/** A stream of more ranges follows all keys. */
const maxRanges = 64

const bytesOf = ({ changes }: CommitRecord): number =>
  changes.reduce((sum, { before, key }) => sum + changeBytes + key.length + (before?.value.size ?? 0), 0)

/** Returns few ranges that contain some parts, or `undefined` for all keys. */
const rangesFor = (parts: ReadonlyArray<Range>): ReadonlyArray<Range> | undefined => {
  const ranges: Array<Range> = []
  for (const part of parts) {
    if (!ranges.some((range) => contains(range, part))) ranges.push({ start: part.start, end: part.end })
    if (ranges.length > maxRanges || contains(part, allKeys)) return undefined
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

  /** Serves all these parts. */
  constructor(parts: ReadonlyArray<Part>) {
    this.version = this.recentFrom = parts.reduce((least, each) => Math.min(least, each.knownUpTo), Infinity)
    this.ranges = rangesFor(parts)
  }

  /** After a gap, a new part can join only if it needs none of the commits before. */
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

  /** Returns the commits that a new part has missed, or `undefined` if this stream can't serve it. */
  missedBy(part: Part): ReadonlyArray<CommitRecord> | undefined {
    const { ranges, recent } = this
    const isCovered = ranges === undefined || ranges.some((own) => contains(own, part))
    if (!isCovered || part.knownUpTo < this.recentFrom) return undefined
    return recent.slice(recent.findLastIndex((record) => record.version <= part.knownUpTo) + 1)
  }

  /** Whether a stream for these parts would lack one of this stream's ranges. */
  isWiderThan(parts: ReadonlyArray<Part>): boolean {
    const needed = rangesFor(parts)
    return needed !== undefined && this.ranges?.every((own) => needed.some((range) => contains(range, own))) !== true
  }
}
