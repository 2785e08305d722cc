/**
 * Decides of which channels a `ReadCache` hears the changed keys, and knows since when it has heard all of each. Pure.
 *
 * Hearing a channel keeps its cached cells usable beside the commits of others, and costs their keys. Workers that share a
 * queue would each get all keys of all others, and hardly read one of them: with 16 workers, a job cost 13 times the bytes.
 * So a channel has a credit. Each key costs 1, and a lookup that needs the keys earns about what a miss would cost. A channel
 * without credit is not heard.
 */
import type { CommitKeys } from "../core/commits/Commit.ts"
import type { Version } from "../core/commits/Version.ts"
import { type Channel, everything, prefixesOf } from "../core/keys/Channels.ts"

/** What a channel begins with, and the most that it saves up, in keys. */
const firstCredit = 128
const maxCredit = 4096

/** The first lookup after a call saves a round trip. Each further one saves only the reading of a cell. In keys. */
const roundTripCredit = 32
const cellCredit = 4

/** Further channels, and longer ones, count as `everything`. */
const maxChannels = 128
const maxChannelBytes = 256

/** So many calls go by until an unused channel is forgotten, and until a reason to name channels has lapsed. */
const patienceCalls = 1024

/** About what a commit adds to a response besides its keys, in bytes. */
const commitBytes = 16

const allKeys: ReadonlyArray<Channel> = [everything]

interface Used {
  /** The channels that have its keys, too, and itself. */
  readonly within: ReadonlyArray<Channel>
  /** The cache has heard of each change after this version. */
  since: Version
  credit: number
  /** The numbers of the calls after which it was last used, and has last earned credit. */
  usedAt: number
  earnedAt: number
}

export class CacheInterest {
  private readonly used = new Map<Channel, Used>()
  /** The last commit that this process has not made in the call that reported it, and the last one that was filtered. */
  private missedVersion: Version = -1
  private filteredVersion: Version = -1
  private calls = 0
  /**
   * The list of channels makes each call longer, for nothing if the process has the store to itself. So calls have the list
   * only while it keeps more out of their responses.
   */
  private filtersUntil = patienceCalls

  /** Returns the channels for the next call. */
  ask(): ReadonlyArray<Channel> {
    if (++this.calls % patienceCalls === 0)
      for (const [channel, { usedAt }] of this.used) if (usedAt < this.calls - patienceCalls) this.used.delete(channel)
    const heard = this.calls > this.filtersUntil ? allKeys : this.heard()
    return heard.includes(everything) ? allKeys : heard.filter((channel) => !this.isPartOfHeard(channel))
  }

  /** A call need not name a part of a collection that it names as a whole. */
  private isPartOfHeard(channel: Channel): boolean {
    return this.used.get(channel)!.within.some((wider) => wider !== channel && (this.used.get(wider)?.credit ?? 0) > 0)
  }

  private heard(): ReadonlyArray<Channel> {
    const channels: Array<Channel> = []
    for (const [channel, { credit }] of this.used) if (credit > 0) channels.push(channel)
    return channels
  }

  /** Notes that the cache has something of a channel. */
  use(channel: Channel): Used {
    let used = this.used.get(channel)
    if (used === undefined) {
      const fits = this.used.size < maxChannels && channel.length <= maxChannelBytes
      if (!fits && channel !== everything) return this.use(everything)
      used = { within: prefixesOf(channel), since: this.filteredVersion, credit: firstCredit, usedAt: 0, earnedAt: -1 }
      this.used.set(channel, used)
    }
    used.usedAt = this.calls
    return used
  }

  /** Whether the cache has heard of each change on a channel after a version. The question earns the channel credit. */
  hasSince(channel: Channel, version: Version): boolean {
    const used = this.use(channel)
    if (version < this.missedVersion) this.earn(used)
    return version >= used.since
  }

  /** Whether the next call will ask for a channel. If not, the question earns the channel credit. */
  willHear(channel: Channel): boolean {
    const used = this.use(channel)
    if (this.calls >= this.filtersUntil || used.credit > 0) return true
    this.earn(used)
    return false
  }

  private earn(used: Used): void {
    used.credit = Math.min(used.credit + (used.earnedAt === this.calls ? cellCredit : roundTripCredit), maxCredit)
    used.earnedAt = this.calls
  }

  /** Whether the cache has heard of each change of any key after a version. */
  hasAllSince(version: Version): boolean {
    return version >= this.filteredVersion
  }

  /** Notes the response to a call that has named `asked`. It has `commits` of all those after `from`, up to `to`. */
  answered(asked: ReadonlyArray<Channel>, from: Version, to: Version, commits: ReadonlyArray<CommitKeys>): void {
    this.missedVersion = to
    if (!asked.includes(everything)) {
      this.filteredVersion = to
      const channels = new Set(asked)
      for (const used of this.used.values()) if (!used.within.some((each) => channels.has(each))) used.since = to
    }
    const heard = new Set(this.heard())
    let spared = (to - from) * commitBytes
    for (const { keys } of commits) {
      for (const key of keys) {
        const payers = prefixesOf(key).filter((channel) => heard.has(channel))
        if (payers.length === 0) spared += key.length
        for (const channel of payers) this.used.get(channel)!.credit--
      }
    }
    for (const channel of heard) spared -= channel.length
    if (spared > 0 || heard.size < this.used.size) this.filtersUntil = this.calls + patienceCalls
  }

  /** Called when the cache drops everything. Its next version may be a lower one. */
  restart(): void {
    this.missedVersion = this.filteredVersion = -1
    for (const used of this.used.values()) used.since = -1
  }
}
