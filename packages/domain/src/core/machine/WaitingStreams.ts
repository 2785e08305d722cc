/**
 * Holds the change streams that have caught up with their store, and wait for the next commit. A commit wakes only the
 * streams that want one of its keys, so it costs nothing for the other streams.
 */
import type { ChangesRequest, FollowedRange } from "../commits/Commit.ts"
import type { Version } from "../commits/Version.ts"
import { isFollowed } from "../keys/Channels.ts"
import { RangeMap } from "../keys/RangeMap.ts"
import type { RecentCommits } from "./RecentCommits.ts"

/**
 * After this many commits, a waiting stream wakes even if it wants none of them, and reports the version that it has
 * reached. Otherwise the stream of a seldom written key would fall behind the commits that the store remembers, and a
 * client that lost its connection could not resume it. If the store keeps few commits, a stream wakes sooner: after a
 * quarter of the number that it keeps however old they are.
 */
export const maxSkippedCommits = 1024

/** Which commits wake a stream. If a stream doesn't say, every commit wakes it. */
export type Wanted = Pick<ChangesRequest, "progress" | "ranges">

/** What a store remembers of its last commits. */
type Recent = Pick<RecentCommits, "keysOf" | "remembers" | "version"> & { readonly certainCommits?: number }

interface WaitingStream {
  readonly from: Version
  /** The keys that the stream wants. An empty array means all keys. */
  readonly ranges: ReadonlyArray<FollowedRange>
  readonly wake: (from: Version) => void
}

export class WaitingStreams {
  private readonly all = new Set<WaitingStream>()
  private readonly byRange = new RangeMap<WaitingStream>()
  private readonly unfiltered = new Set<WaitingStream>()
  private readonly needingProgress = new Set<WaitingStream>()
  /** All commits up to this version were compared with the streams. */
  private version: Version = -1
  private skippedCommits = 0

  get size(): number {
    return this.all.size
  }

  /**
   * Adds a stream that has reported everything up to `from`, the store's version. `wake` is called once, with the
   * version from which to continue: no commit up to that version concerns the stream. Returns a function that removes
   * the stream.
   */
  add(from: Version, request: Wanted | undefined, wake: (from: Version) => void): () => void {
    const ranges = (request?.progress === true ? undefined : request?.ranges) ?? []
    const stream: WaitingStream = { from, ranges, wake }
    if (this.all.size === 0) this.version = from
    this.all.add(stream)
    if (ranges.length === 0) this.unfiltered.add(stream)
    if (request?.progress !== false) this.needingProgress.add(stream)
    for (const { end, start } of ranges) this.byRange.add(start, end, stream)
    return () => void this.remove(stream)
  }

  private remove(stream: WaitingStream): boolean {
    for (const { end, start } of stream.ranges) this.byRange.remove(start, end, stream)
    this.unfiltered.delete(stream)
    this.needingProgress.delete(stream)
    return this.all.delete(stream)
  }

  /**
   * Wakes the streams that want the new commits. `recent` has these commits. If the caller knows that the commits up to
   * `emptyTo` have no keys, these are skipped.
   */
  notify(recent: Recent, emptyTo: Version = -1): void {
    if (this.all.size === 0) return
    const { version } = recent
    const since = this.version
    this.version = version
    // The store does not have all commits since the last call, for example because it has a new epoch. So all streams
    // wake, and each finds its gap by itself.
    if (!recent.remembers(since)) return this.wakeAll(since)
    this.skippedCommits += version - since
    const isProgressDue = this.skippedCommits >= Math.min(maxSkippedCommits, (recent.certainCommits ?? Infinity) / 4)
    const after = Math.max(since, emptyTo)
    if (!isProgressDue && this.unfiltered.size === 0 && !this.isAnyWanted(recent, after)) return
    // A stream that wakes may read the store immediately, which changes `recent`. So all streams that are due are
    // collected first, and woken afterwards.
    const due = new Map<WaitingStream, Version>()
    const wakeAt = (stream: WaitingStream, from: Version): void => {
      if (stream.from <= from && stream.from < version && !due.has(stream)) due.set(stream, from)
    }
    for (const stream of this.unfiltered) wakeAt(stream, stream.from)
    for (let at = after + 1; at <= version && due.size < this.all.size; at++) {
      for (const key of recent.keysOf(at)) {
        for (const stream of this.byRange.at(key))
          if (stream.ranges.some((range) => isFollowed(range, key))) wakeAt(stream, at - 1)
      }
    }
    if (isProgressDue) {
      this.skippedCommits = 0
      // These streams continue just before the last commit. When they have read it, they report its version.
      for (const stream of this.needingProgress) wakeAt(stream, version - 1)
    }
    for (const [stream, from] of due) this.wake(stream, from)
  }

  /** Whether a stream wants a key of a commit after `since`. Usually none does, so this check allocates nothing. */
  private isAnyWanted(recent: Recent, since: Version): boolean {
    for (let at = since + 1; at <= recent.version; at++) {
      for (const key of recent.keysOf(at)) if (this.byRange.hasAny(key)) return true
    }
    return false
  }

  /** Wakes all streams. No commit up to `since` concerns them, so they continue from there. */
  wakeAll(since: Version = this.version): void {
    for (const stream of Array.from(this.all)) this.wake(stream, Math.max(stream.from, since))
  }

  private wake(stream: WaitingStream, from: Version): void {
    if (this.remove(stream)) stream.wake(from)
  }
}
