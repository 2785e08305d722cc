/**
 * Decides which invalidations a `ReadCache` subscribes to. The cache *hears* a channel while it is subscribed: each
 * response then brings the keys that other processes have changed in it. This class also tracks since which version the
 * cache has missed no change of each channel. Pure.
 *
 * Hearing a channel keeps its cached cells usable while other processes commit, but the store must send all their
 * changed keys. That does not always pay. Workers that share a queue would each get the keys of all others, and hardly
 * read one of them: with 16 workers, a job would cost 13 times the bytes.
 *
 * So each channel has a *credit*, which is counted in keys. Each key that the store sends costs 1. Each lookup that
 * needs these keys earns about what a miss would have cost. A channel without credit is not heard. The store also has
 * to search its log when nothing has changed, and the heard channels share that cost.
 *
 * A response can also bring the new values of the changed keys. For that, a channel has a second credit. A commit earns
 * some if it has read a cell that another process had changed, because that value has saved, or would have saved, a
 * round trip. A transaction that only reads earns none: it has to ask the store anyway.
 *
 * A process that takes turns needs no credit for values. If a transaction in the turn must fetch a value, all other
 * processes wait for that round trip, which costs about as much as a thousand values.
 */
import type { CommitKeys, Entry } from "../core/commits/Commit.ts"
import type { Version } from "../core/commits/Version.ts"
import { type Channel, everything, prefixesOf, prefixOf } from "../core/keys/Channels.ts"

/** The initial and the maximum credit of a channel, in keys. */
const initialCredit = 128
const maxCredit = 4096

/**
 * What a lookup earns, in keys. The first lookup after a call saves a round trip. Each further lookup saves only the
 * read of a cell.
 */
const roundTripCredit = 32
const cellCredit = 4

/** The cost, in keys, of the store's search through foreign commits for one call. */
const searchCost = 2

/**
 * What a commit earns for a value that the store has not sent. It is only enough to ask for a few values, which must
 * then earn further credit by being used.
 */
const trialCredit = 8

/** A value costs 1, like a key, and 1 more per this many bytes. */
const bytesPerKey = 128

/**
 * The maximum number of tracked channels, and the maximum length of a name. A channel beyond these limits counts as the
 * channel `everything`.
 */
const maxChannels = 128
const maxChannelBytes = 256

/**
 * An unused channel is evicted after this many calls. Calls also stop listing channels if the list has not paid off for
 * this many calls (`lastFilteredCall`).
 */
const maxIdleCalls = 1024

/** After a process has asked for a turn, this many calls ask for the values of all heard channels. */
const freeValueCalls = 32

/** About what a commit adds to a response besides its keys, in bytes. */
const commitBytes = 16

const allKeys: ReadonlyArray<Channel> = [everything]

interface TrackedChannel {
  readonly channel: Channel
  /** This channel, and all wider ones that contain its keys. */
  readonly within: ReadonlyArray<Channel>
  /** The cache has heard of each change after this version. */
  since: Version
  credit: number
  valueCredit: number
  /** The numbers of the calls after which it was last used, and has last earned credit. */
  usedAt: number
  earnedAt: number
}

/** Which channels the calls ask for. It follows from the credits, and is cached, because most calls don't change it. */
interface Selection {
  /** The channels that have credit. */
  readonly heard: ReadonlyArray<TrackedChannel>
  /**
   * The channels that a call lists: the heard channels, except those within a wider heard channel. `unheard` are the
   * channels that no listed channel contains.
   */
  readonly named: ReadonlyArray<Channel>
  readonly unheard: ReadonlyArray<TrackedChannel>
  /** The heard channels that have credit for values, if there are any. */
  readonly withValues: ReadonlyArray<Channel> | undefined
}

export class CacheInterest {
  private readonly tracked = new Map<Channel, TrackedChannel>()
  /**
   * `missedVersion` is the latest version that the cache has learned of as a commit of others. `filteredVersion` is the
   * latest such version for which it has received only the keys of some channels.
   */
  private missedVersion: Version = -1
  private filteredVersion: Version = -1
  private calls = 0
  private selection: Selection | undefined = undefined
  /**
   * The number of the last call that lists channels. Later calls ask for all keys. The list makes each call longer, and
   * gains nothing if this process is the only writer. So this number moves on only while the list saves more bytes in
   * the responses than it costs, or while some channel is not heard.
   */
  private lastFilteredCall = maxIdleCalls
  /** The calls before this number ask for values without credit. */
  private freeValuesUntilCall = 0

  /** Returns the channels for the next call. */
  ask(): ReadonlyArray<Channel> {
    if (++this.calls % maxIdleCalls === 0) this.evictUnused()
    return this.calls > this.lastFilteredCall ? allKeys : (this.selection ??= this.select()).named
  }

  /** Returns the channels whose values the next call asks for. */
  askValues(): ReadonlyArray<Channel> | undefined {
    const { named, withValues } = (this.selection ??= this.select())
    return this.calls < this.freeValuesUntilCall ? named : withValues
  }

  /** Notes that a turn will read from these channels. They earn credit, so that their cells outlive foreign commits. */
  expectTurn(channels: ReadonlyArray<Channel>): void {
    this.freeValuesUntilCall = this.calls + freeValueCalls
    for (const channel of channels) this.addCredit(this.use(channel), roundTripCredit)
  }

  private evictUnused(): void {
    for (const [channel, { usedAt }] of this.tracked)
      if (usedAt < this.calls - maxIdleCalls) this.tracked.delete(channel)
    this.selection = undefined
  }

  private select(): Selection {
    const heard = [...this.tracked.values()].filter(({ credit }) => credit > 0)
    const named = heard.filter((tracked) => !this.isCoveredByWiderChannel(tracked)).map(({ channel }) => channel)
    const valueChannels = heard.filter(({ valueCredit }) => valueCredit > 0).map(({ channel }) => channel)
    return {
      heard,
      named,
      unheard: this.channelsNotCoveredBy(named),
      withValues: valueChannels.length > 0 ? valueChannels : undefined
    }
  }

  /** A call need not name a part of a collection that it names as a whole. */
  private isCoveredByWiderChannel({ channel, within }: TrackedChannel): boolean {
    return within.some((wider) => wider !== channel && (this.tracked.get(wider)?.credit ?? 0) > 0)
  }

  private channelsNotCoveredBy(channels: ReadonlyArray<Channel>): ReadonlyArray<TrackedChannel> {
    const named = new Set(channels)
    return [...this.tracked.values()].filter(({ within }) => !within.some((each) => named.has(each)))
  }

  /** Notes that the cache holds or looks up data of a channel, and starts tracking the channel if it is new. */
  use(channel: Channel): TrackedChannel {
    let tracked = this.tracked.get(channel)
    if (tracked === undefined) {
      const fits = this.tracked.size < maxChannels && channel.length <= maxChannelBytes
      if (!fits && channel !== everything) return this.use(everything)
      const within = prefixesOf(channel)
      tracked = {
        channel,
        within,
        since: this.filteredVersion,
        credit: initialCredit,
        valueCredit: 0,
        usedAt: 0,
        earnedAt: -1
      }
      this.tracked.set(channel, tracked)
      this.selection = undefined
    }
    tracked.usedAt = this.calls
    return tracked
  }

  /**
   * Whether the cache has heard of each change on a channel after a version. Asking this is a lookup that needs the
   * channel's keys, so the channel earns credit.
   *
   * `cells` is the number of cells that the caller must read again if this returns false. A long transaction would do
   * that after each fetch, so each of these cells earns 1. Measured for 1,200 reads concurrent with a busy writer of
   * the same map: the store returns 2,100 cells with this rule, and 724,000 without it.
   */
  hasSince(channel: Channel, version: Version, cells = 0): boolean {
    const tracked = this.use(channel)
    if (version < this.missedVersion) this.earn(tracked, cells)
    return version >= tracked.since
  }

  /** Whether the next call will ask for a channel. If not, the channel earns credit, because a caller wants it. */
  willHear(channel: Channel): boolean {
    const tracked = this.use(channel)
    if (this.calls >= this.lastFilteredCall || tracked.credit > 0) return true
    this.earn(tracked)
    return false
  }

  private earn(tracked: TrackedChannel, cells = 0): void {
    const standardCredit = tracked.earnedAt === this.calls ? cellCredit : roundTripCredit
    this.addCredit(tracked, cells > roundTripCredit ? cells : standardCredit)
    tracked.earnedAt = this.calls
  }

  private addCredit(tracked: TrackedChannel, amount: number): void {
    const wasHeard = tracked.credit > 0
    tracked.credit = Math.min(tracked.credit + amount, maxCredit)
    if (tracked.credit > 0 !== wasHeard) this.selection = undefined
  }

  /**
   * Notes that a commit has read a cell that another process had changed. Both credits of the channel rise, because the
   * store sends a value only together with its key. `wasSent` says whether the store had sent that value.
   */
  earnForValue(channel: Channel, wasSent: boolean): void {
    const tracked = this.use(channel)
    const amount = wasSent ? roundTripCredit : trialCredit
    this.addCredit(tracked, amount)
    this.addValueCredit(tracked, amount)
  }

  /**
   * Notes that a commit has had a conflict on a value that the store had sent, and that was outdated again by then.
   * Without that value, the transaction would have read the cell, which costs less than a failed commit.
   */
  chargeOutdatedValue(channel: Channel): void {
    const tracked = this.use(channel)
    if (tracked.valueCredit > 0) this.addValueCredit(tracked, -roundTripCredit)
  }

  chargeValues(values: ReadonlyArray<Entry>): void {
    if (this.calls < this.freeValuesUntilCall) return
    for (const { cell, key } of values) this.addValueCredit(this.use(prefixOf(key)), -1 - cell.value.size / bytesPerKey)
  }

  private addValueCredit(tracked: TrackedChannel, amount: number): void {
    const wasAsked = tracked.valueCredit > 0
    tracked.valueCredit = Math.min(tracked.valueCredit + amount, maxCredit)
    if (tracked.valueCredit > 0 !== wasAsked) this.selection = undefined
  }

  /** Whether the cache has heard of each change of any key after a version. */
  hasAllSince(version: Version): boolean {
    return version >= this.filteredVersion
  }

  /**
   * Notes the response to a call that has asked for the channels `asked`. The response covers the versions after
   * `from`, up to `to`, and `commits` has their keys on these channels.
   */
  recordResponse(asked: ReadonlyArray<Channel>, from: Version, to: Version, commits: ReadonlyArray<CommitKeys>): void {
    const { heard, named, unheard } = (this.selection ??= this.select())
    this.missedVersion = to
    if (!asked.includes(everything)) {
      this.filteredVersion = to
      const missed = asked === named ? unheard : this.channelsNotCoveredBy(asked)
      for (let i = 0; i < missed.length; i++) missed[i]!.since = to
    }
    // Estimates how many bytes the list of channels saves in a response, less its own length in the call.
    let savedBytes = (to - from) * commitBytes
    if (commits.length > 0) savedBytes += this.chargeKeys(heard, commits)
    for (let i = 0; i < heard.length; i++) {
      const tracked = heard[i]!
      savedBytes -= tracked.channel.length
      this.addCredit(tracked, -searchCost / heard.length)
    }
    if (savedBytes > 0 || heard.length < this.tracked.size) this.lastFilteredCall = this.calls + maxIdleCalls
  }

  /**
   * Charges each key to the heard channels that have it. Returns the bytes of the keys that are in no heard channel.
   */
  private chargeKeys(heard: ReadonlyArray<TrackedChannel>, commits: ReadonlyArray<CommitKeys>): number {
    const channels = new Set(heard.map(({ channel }) => channel))
    let unwantedBytes = 0
    for (const { keys } of commits) {
      for (const key of keys) {
        const chargedChannels = prefixesOf(key).filter((channel) => channels.has(channel))
        if (chargedChannels.length === 0) unwantedBytes += key.length
        for (const channel of chargedChannels) this.addCredit(this.tracked.get(channel)!, -1)
      }
    }
    return unwantedBytes
  }

  /** Called when the cache drops everything. Its next version may be a lower one. */
  restart(): void {
    this.missedVersion = this.filteredVersion = -1
    for (const tracked of this.tracked.values()) tracked.since = -1
  }
}
