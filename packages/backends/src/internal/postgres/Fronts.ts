/**
 * Remembers where the first keys of ranges are, so that the server need not walk over deleted ones. Pure.
 *
 * An index keeps deleted keys until a vacuum. So without this, each take from a queue would pass all items that were taken
 * in the last minute, or since the oldest open transaction began.
 *
 * The *front* of a range is a key before which the range was empty at some version. Each later change of a key moves the
 * front back to it. This class does that up to the version of the read cache, and `firstPossibleKey` for the rest.
 */
import type { ReadCache } from "@weft/domain/BackendKit"
import type { CommitRequest, Range, ReadReply, Reply } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import { sourceOf } from "@weft/domain/core/commits/Writes"
import { channelOf } from "@weft/domain/core/keys/Channels"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"

/** The server compares each front of a call with all keys that the process has missed. */
const maxFronts = 64

interface Front {
  key: Key
  version: Version
}

export class Fronts {
  private readonly cache: Pick<ReadCache, "recentKeys">
  /** By the start of the range. The last one is the newest. */
  private readonly fronts = new Map<Key, Front>()

  constructor(cache: Fronts["cache"]) {
    this.cache = cache
  }

  /** Returns a key such that the store has none from `start` up to it, at the version `cached`. That may be `start`. */
  at(start: Key, cached: Version): Key {
    const front = this.fronts.get(start)
    if (front === undefined) return start
    if (front.version === cached) return front.key
    const commits = this.cache.recentKeys(front.version, cached, [channelOf({ start, end: front.key })])
    if (commits.length === 0) return start
    for (const keys of commits) for (const key of keys) if (key < front.key && key >= start) front.key = key
    front.version = cached
    return front.key
  }

  addRead(ranges: ReadonlyArray<Range>, reply: ReadReply): void {
    ranges.forEach(({ end, limit, reverse, start }, i) => {
      if (reverse !== true && limit !== 0) this.add(start, reply.ranges[i]![0]?.key ?? end, reply.version)
    })
  }

  addCommits(requests: ReadonlyArray<CommitRequest>, replies: ReadonlyArray<Reply>): void {
    replies.forEach((reply, i) => {
      if (reply._tag !== "Committed" || reply.taken === undefined) return
      const takes = requests[i]!.writes.filter((write) => write._tag === "Take")
      reply.taken.forEach(([first], n) => {
        const take = takes[n]!
        // The request's own changes count as later ones, because it may have written in the range after the take.
        this.add(take.from, first === undefined ? prefixEnd(take.from) : sourceOf(take, first.key), reply.version - 1)
      })
    })
  }

  private add(start: Key, key: Key, version: Version): void {
    const { fronts } = this
    fronts.delete(start)
    if (key <= start) return
    if (fronts.size >= maxFronts) fronts.delete(fronts.keys().next().value!)
    fronts.set(start, { key, version })
  }
}
