/**
 * The change streams of a store that have reported everything, and wait for the next commit. A commit wakes those that
 * want one of its keys. The others need not look at it, however many they are.
 */
import type { ChangesRequest, Range } from "../commits/Commit.ts"
import type { Version } from "../commits/Version.ts"
import { RangeMap } from "../keys/RangeMap.ts"
import type { RecentCommits } from "./RecentCommits.ts"

/**
 * After so many commits, all streams that need it wake, and report how far they have come. Otherwise a client that has lost its
 * connection could not resume the stream of a key that is seldom written.
 */
export const maxSkippedCommits = 1024

/** Which commits wake a stream. Without it, all do. */
export type Wanted = Pick<ChangesRequest, "progress" | "ranges">

interface WaitingStream {
  readonly from: Version
  /** All keys if there are none. */
  readonly ranges: ReadonlyArray<Range>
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
   * version from which to continue: the stream wants nothing before it. Returns a function that removes the stream.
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

  /** Called after commits, with what the store remembers of them. */
  notify(recent: RecentCommits): void {
    if (this.all.size === 0) return
    const { version } = recent
    const since = this.version
    this.version = version
    // The streams find out why. Perhaps the store has a new epoch.
    if (!recent.remembers(since)) return this.wakeAll(since)
    this.skippedCommits += version - since
    const isProgressDue = this.skippedCommits >= maxSkippedCommits
    if (!isProgressDue && this.unfiltered.size === 0 && !this.isAnyWanted(recent, since)) return
    // Decides first, and wakes afterwards. A stream that wakes may read the store at once, which changes `recent`.
    const due = new Map<WaitingStream, Version>()
    const wakeAt = (stream: WaitingStream, from: Version): void => {
      if (stream.from <= from && stream.from < version && !due.has(stream)) due.set(stream, from)
    }
    for (const stream of this.unfiltered) wakeAt(stream, stream.from)
    for (let at = since + 1; at <= version && due.size < this.all.size; at++) {
      for (const key of recent.keysOf(at)) for (const stream of this.byRange.at(key)) wakeAt(stream, at - 1)
    }
    if (isProgressDue) {
      this.skippedCommits = 0
      // The last commit shows each of them how far it has come.
      for (const stream of this.needingProgress) wakeAt(stream, version - 1)
    }
    for (const [stream, from] of due) this.wake(stream, from)
  }

  /** Most commits concern no stream. This finds that out without making anything. */
  private isAnyWanted(recent: RecentCommits, since: Version): boolean {
    for (let at = since + 1; at <= recent.version; at++) {
      for (const key of recent.keysOf(at)) if (this.byRange.hasAny(key)) return true
    }
    return false
  }

  /** Wakes all streams where they are. They want nothing up to `since`. */
  wakeAll(since: Version = this.version): void {
    for (const stream of Array.from(this.all)) this.wake(stream, Math.max(stream.from, since))
  }

  private wake(stream: WaitingStream, from: Version): void {
    if (this.remove(stream)) stream.wake(from)
  }
}
