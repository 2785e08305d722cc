/**
 * Caches what a process has read from or written to a remote store, all as of one version. Transactions can then read
 * without a round trip.
 *
 * Each call to the store names the version of the cache, and the channels that it subscribes to (hears, in
 * `CacheInterest.ts`). The response lists the keys of these channels that commits have changed since that version. So a
 * commit of another process removes or replaces only the cells that it has changed. Cached cells of unsubscribed
 * channels are unusable after any such commit. A subscription costs traffic, so `CacheInterest.ts` keeps a *credit* for
 * each channel, which reads earn. Responses may arrive in any order.
 *
 * The cache sends nothing by itself: it falls behind while the process is idle, and the engine validates what it reads here.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type {
  Cell,
  CommitKeys,
  CommitRequest,
  Entry,
  Range,
  ReadReply,
  ReadRequest,
  RecentKeys,
  Reply,
  Write
} from "../core/commits/Commit.ts"
import { rangeName } from "../core/commits/Reads.ts"
import type { Version } from "../core/commits/Version.ts"
import { appendKey, resolveTakes } from "../core/commits/Writes.ts"
import * as InboxCells from "../core/InboxCells.ts"
import { type Channel, channelOf, everything, prefixOf } from "../core/keys/Channels.ts"
import { type Key, successor } from "../core/keys/Key.ts"
import { KeyLog } from "../core/machine/KeyLog.ts"
import * as SystemKeys from "../core/SystemKeys.ts"
import { fromCounter, toCounter, Value } from "../core/values/Value.ts"
import type * as Backend from "./Backend.ts"
import { CachedCells } from "./CachedCells.ts"
import { CacheInterest } from "./CacheInterest.ts"
import type { CacheRequest, CacheUpdate } from "./cacheUpdates.ts"

/** Maximum number of cached ranges. */
const maxRanges = 32

/** Estimated memory of an entry of a range besides its key and value, in bytes. */
const entryBytes = 200

/** Marks a cell that has changed since it was cached. */
const staleCell: Cell = { version: -1, value: new Value(new Uint8Array(3)) }

/** A sentinel value for a key that has no cell. Its version says since when the key is known to be absent. */
const absentValue = new Value(new Uint8Array(3))

/** The entries of a range at `version`. They depend only on the keys from `start` to `end`. */
interface CachedRange {
  readonly start: Key
  readonly end: Key
  readonly channel: Channel
  readonly version: Version
  readonly entries: ReadonlyArray<Entry>
  /**
   * No commit up to this version has changed a key of the range. Later commits are checked only when the range is used
   * again, because most ranges never are.
   */
  checkedUpTo: Version
  /** Whether it was used since it was added, or since it last got a second chance in `putRange`. */
  isUsed: boolean
}

const cachedRange = (range: Range, entries: ReadonlyArray<Entry>, version: Version): CachedRange => {
  const { end, limit, reverse, start } = range
  const last = entries.length === limit ? entries.at(-1)?.key : undefined
  const part =
    last === undefined ? { start, end } : reverse === true ? { start: last, end } : { start, end: successor(last) }
  return { ...part, channel: channelOf(part), version, entries, checkedUpTo: version, isUsed: false }
}

const bytesOf = (entries: ReadonlyArray<Entry>): number =>
  entries.reduce((sum, { cell, key }) => sum + entryBytes + key.length + cell.value.memoryBytes, 0)

const defaultBytes = 80 * 1024 * 1024

/** Replaces the default size of the caches that `ReadCache.make` makes, and of the cache of a file. */
export const ReadCacheBytes = Context.Reference<number | undefined>("@weft/domain/ReadCacheBytes", {
  defaultValue: () => undefined
})

export class ReadCache implements Backend.ReadCache {
  /** Makes a cache of the size `ReadCacheBytes`, or of the default size. */
  static readonly make: Effect.Effect<ReadCache> = Effect.map(ReadCacheBytes, (maxBytes) => new ReadCache(maxBytes))

  private readonly cells: CachedCells
  private readonly interest = new CacheInterest()
  private readonly ranges = new Map<string, CachedRange>()
  /**
   * The range of the last lookup, and its name. The engine looks up the same range, that of the priority cells, after
   * each commit, and computing its name costs more than the lookup.
   */
  private lastRange: { readonly range: Range; readonly name: string } | undefined = undefined
  /** The key of the last lookup, and its channel. A single read needs that channel three times. */
  private lastKey: { readonly key: Key; readonly channel: Channel } | undefined = undefined
  /** The keys of the recent commits. Its version is that of the whole cache. */
  private readonly log: KeyLog
  private readonly maxValueBytes: number
  private readonly maxRangeBytes: number
  /**
   * Whether any cached cell was changed by another process, and so has `wasSent` set. If not, `accountForSentValues` is
   * skipped.
   */
  private hasForeignCells = false

  /** `maxBytes`: memory for everything, 80 MiB by default. Three quarters of it are for cells. */
  constructor(maxBytes = defaultBytes) {
    this.cells = new CachedCells(maxBytes * 0.75)
    this.log = new KeyLog(maxBytes * 0.05)
    this.maxValueBytes = maxBytes / 32
    this.maxRangeBytes = (maxBytes * 0.2) / maxRanges
  }

  version(): Version {
    return this.log.version
  }

  cell(key: Key): Cell | "unknown" | undefined {
    return this.cellAt(key, this.log.version)
  }

  range(range: Range): ReadonlyArray<Entry> | undefined {
    return this.currentRange(range)?.entries
  }

  /** Returns the cache's version and subscriptions, to send with the next call. `reads` is what that call reads. */
  ask(reads?: ReadRequest): CacheRequest {
    reads?.keys.forEach((key) => this.interest.use(this.channelOfKey(key)))
    reads?.ranges.forEach((range) => {
      const channel = channelOf(range)
      if (channel !== everything) this.interest.use(channel)
    })
    return { since: this.log.version, channels: this.interest.ask(), valueChannels: this.interest.askValues() }
  }

  recentKeys(from: Version, to: Version, channels?: ReadonlyArray<Channel>, cells = 0): RecentKeys {
    const { interest } = this
    // `map` and not `every`: each channel must earn its credit, even if an earlier one lacks keys.
    const known = channels?.map((channel) => interest.hasSince(channel, from, cells)) ?? [interest.hasAllSince(from)]
    return known.includes(false) ? [] : this.log.recentKeys(from, to)
  }

  willHear(channels: ReadonlyArray<Channel>): boolean {
    return !channels.map((channel) => this.interest.willHear(channel)).includes(false)
  }

  expectTurn({ keys, ranges }: ReadRequest): void {
    const channels = [...keys.map(prefixOf), ...ranges.map(channelOf)]
    this.interest.expectTurn(channels.filter((channel) => channel !== everything))
  }

  sharesCalls(): boolean {
    return true
  }

  evict({ keys, ranges }: ReadRequest): void {
    for (const range of ranges) this.ranges.delete(rangeName(range))
    this.cells.evict(keys)
  }

  /** All keys that have changed after version `from`, up to `to`. */
  changedKeys(from: Version, to: Version): ReadonlySet<Key> | "unknown" {
    return this.interest.hasAllSince(from) ? this.log.changedKeys(from, to) : "unknown"
  }

  /**
   * Serves a read at a version, if all its cells and ranges are cached and have not changed since that version. Returns
   * `undefined` for a read of nothing, which asks for the version of the store.
   */
  read({ at, keys, ranges }: ReadRequest): ReadReply | undefined {
    if (at === undefined || !this.log.remembers(at) || keys.length + ranges.length === 0) return undefined
    const cells: Array<Cell | undefined> = []
    for (const key of keys) {
      const cell = this.cellAt(key, at)
      if (cell === "unknown") return undefined
      cells.push(cell)
    }
    const found: Array<ReadonlyArray<Entry>> = []
    for (const range of ranges) {
      const cached = this.currentRange(range)
      if (cached === undefined || cached.version > at) return undefined
      found.push(cached.entries)
    }
    return { version: at, cells, ranges: found }
  }

  /** Adds the response to a read, which was sent with `asked`. */
  addRead({ keys, ranges }: ReadRequest, reply: ReadReply & CacheUpdate, asked: CacheRequest): void {
    const { version } = reply
    // The store's version has decreased, so it is a different store, or has lost commits.
    if (version < asked.since) this.clear()
    if (version > this.log.version) this.advance(reply, asked)
    // The response to a later call may have arrived first.
    const changed = this.log.changedKeys(version, this.log.version)
    if (changed === "unknown") return
    keys.forEach((key, i) => {
      if (!changed.has(key)) this.putRead(key, reply.cells[i] ?? { version, value: absentValue }, version)
    })
    if (changed.size > 0) return
    for (let i = Math.max(0, ranges.length - maxRanges); i < ranges.length; i++) {
      const entries = reply.ranges[i]!
      // Ranges of the inbox are not cached. SQL adds rows there without a commit, so the cache would not learn of them.
      if (bytesOf(entries) <= this.maxRangeBytes && !InboxCells.overlaps(ranges[i]!))
        this.putRange(rangeName(ranges[i]!), cachedRange(ranges[i]!, entries, version))
    }
  }

  /**
   * Adds a range, and drops the oldest one if the cache is full. A range that was used again gets a second chance, and
   * counts as the newest. Otherwise ranges that are read only once would push out one that is read all the time.
   */
  private putRange(name: string, range: CachedRange): void {
    const { ranges } = this
    range.isUsed = ranges.has(name)
    if (!range.isUsed && ranges.size >= maxRanges) ranges.forEach((old, oldName) => this.dropIfChanged(oldName, old))
    while (!range.isUsed && ranges.size >= maxRanges) {
      const [oldestName, oldest] = ranges.entries().next().value!
      ranges.delete(oldestName)
      if (oldest.isUsed) ranges.set(oldestName, oldest)
      oldest.isUsed = false
    }
    ranges.set(name, range)
  }

  /** Adds the response to a batch of commits. The cache keeps the cells that they have written. */
  addCommits(
    requests: ReadonlyArray<CommitRequest>,
    replies: ReadonlyArray<Reply>,
    update: CacheUpdate,
    asked: CacheRequest
  ): void {
    if (this.hasForeignCells) this.accountForSentValues(requests, replies)
    if (update.version <= this.log.version) return
    const ownWrites: Array<ReadonlyArray<Write> | undefined> = []
    const first = (update.recent?.missedUpTo ?? update.version) + 1
    for (let i = 0; i < replies.length; i++) {
      const reply = replies[i]!
      // `ownWrites` gets the writes of each version that this call has made. Two kinds of replies must not count. A
      // request that changes nothing has the version of the commit before it, hence `??=`. A request with a known id
      // has the earlier version of its first copy, which may have had other writes.
      if (reply._tag === "Committed" && reply.version >= first)
        ownWrites[reply.version - first] ??= resolveTakes(requests[i]!.writes, reply.taken)
    }
    this.advance(update, asked, ownWrites)
  }

  /**
   * The store can send the new values of cells that other processes have changed, which costs traffic. This tells
   * `interest` whether that pays: which of these cells a successful commit has read, and which have caused a conflict.
   */
  private accountForSentValues(requests: ReadonlyArray<CommitRequest>, replies: ReadonlyArray<Reply>): void {
    replies.forEach((reply, i) => {
      const { reads, writes } = requests[i]!
      const keys = reply._tag === "Conflict" ? reply.keys : reply._tag === "Committed" && writes.length > 0 ? reads : []
      for (const { key } of keys) {
        const cached = this.cells.peek(key)
        if (cached?.wasSent === undefined) continue
        if (reply._tag === "Committed") this.interest.earnForValue(this.channelOfKey(key), cached.wasSent)
        else if (cached.wasSent) this.interest.chargeOutdatedValue(this.channelOfKey(key))
        cached.wasSent = undefined
      }
    })
  }

  /** Drops everything. Call it when the next response may come from another store. */
  clear(): void {
    this.restart(-1)
  }

  private restart(version: Version): void {
    this.cells.clear()
    this.ranges.clear()
    this.log.restart(version)
    this.interest.restart()
    this.hasForeignCells = false
  }

  /** Moves the cache to a newer version. `ownWrites` has the writes of each version after `missedUpTo`, if known. */
  private advance(
    { recent, values, version }: CacheUpdate,
    asked: CacheRequest,
    ownWrites?: ReadonlyArray<ReadonlyArray<Write> | undefined>
  ): void {
    const { log } = this
    const { commits, from, missedUpTo } = recent ?? { from: version, missedUpTo: version, commits: [] }
    const before = log.version
    // The response does not list all commits since the cache's version, so nothing in the cache can be trusted.
    if (from > before) this.restart(from)
    if (missedUpTo > before) {
      const missed = commits.filter((commit) => log.version < commit.version && commit.version <= missedUpTo)
      // A cache without a version has missed nothing.
      this.interest.recordResponse(asked.channels, before < 0 ? from : before, missedUpTo, missed)
    }
    if (values !== undefined) this.interest.chargeValues(values)
    const cells = values && new Map(values.map(({ cell, key }) => [key, cell]))
    for (let i = 0; i < commits.length; i++) {
      const commit = commits[i]!
      if (commit.version <= log.version) continue
      if (commit.version <= missedUpTo) this.applyForeignCommit(commit, cells)
      else this.applyOwnCommit(commit, ownWrites?.[commit.version - missedUpTo - 1])
    }
    log.skipTo(version)
  }

  /** Applies a commit that was made outside the completed call. `cells` has the new values that the store has sent. */
  private applyForeignCommit({ keys, version }: CommitKeys, cells: ReadonlyMap<Key, Cell> | undefined): void {
    this.log.skipTo(version - 1)
    for (const key of keys) {
      const cell = cells?.get(key)
      const isSent = cell?.version === version
      this.putWritten(key, isSent ? cell : staleCell, version, isSent)
    }
    this.log.push(keys)
  }

  /** Applies a commit of the completed call itself. Without its `writes`, the keys are marked as stale. */
  private applyOwnCommit({ keys, version }: CommitKeys, writes: ReadonlyArray<Write> | undefined): void {
    this.log.skipTo(version - 1)
    const written = writes === undefined ? undefined : this.writtenBy(writes, version)
    for (let i = 0; i < keys.length; i++) {
      const key = keys[i]!
      const cell = written?.get(key) ?? staleCell
      // The deletion of a key that was never cached, such as that of a job, is not kept. It is hardly ever read again.
      if (cell.value !== absentValue || this.cells.peek(key) !== undefined) this.putWritten(key, cell, version)
    }
    this.log.push(keys)
  }

  /** The cells that a request leaves at its version, as far as the cache can tell at the version before. */
  private writtenBy(writes: ReadonlyArray<Write>, version: Version): ReadonlyMap<Key, Cell> | undefined {
    const written = new Map<Key, Cell>()
    for (let i = 0; i < writes.length; i++) {
      const write = writes[i]!
      if (write._tag === "Set") written.set(write.key, { value: write.value, version })
      else if (write._tag === "Delete") written.set(write.key, { value: absentValue, version })
      else if (write._tag === "Append") {
        // The tickets of locks are not cached by their keys. They are only read as ranges, and each would soon be
        // deleted, stay here as an absent key, and push out a useful cell.
        if (!write.prefix.startsWith(SystemKeys.shared.locks))
          written.set(appendKey(write, version), { value: write.value, version })
      } else if (write._tag === "Count") written.set(write.key, staleCell)
      else if (write._tag === "Add") {
        const { value } = written.get(write.key) ?? this.peekCell(write.key)
        const sum = value === absentValue ? 0 : toCounter(value)
        written.set(write.key, sum === undefined ? staleCell : { value: fromCounter(sum + write.delta), version })
      }
      // The store decides which keys any other write changes.
      else return undefined
    }
    return written
  }

  /** Returns `staleCell` unless the cache has the cell of a key at its version. */
  private currentCell(key: Key): Cell {
    const cached = this.cells.get(key)
    if (cached === undefined || cached.cell === staleCell) return staleCell
    return this.interest.hasSince(this.channelOfKey(key), cached.knownAt) ? cached.cell : staleCell
  }

  private channelOfKey(key: Key): Channel {
    if (key !== this.lastKey?.key) this.lastKey = { key, channel: prefixOf(key) }
    return this.lastKey.channel
  }

  /**
   * Like `currentCell`, but does not count as a read, and earns the channel no credit. Otherwise a process that only
   * adds to a counter would stay subscribed to the changes of that counter forever.
   */
  private peekCell(key: Key): Cell {
    const cached = this.cells.peek(key)
    return cached !== undefined && cached.knownAt >= this.interest.use(this.channelOfKey(key)).since
      ? cached.cell
      : staleCell
  }

  private currentRange(range: Range): CachedRange | undefined {
    if (range !== this.lastRange?.range) this.lastRange = { range, name: rangeName(range) }
    const cached = this.ranges.get(this.lastRange.name)
    if (cached === undefined || this.dropIfChanged(this.lastRange.name, cached)) return undefined
    const { channel, version } = cached
    // A range that spans several collections has the channel `everything`, as when a search for the next key runs past
    // the end of its collection. That must not earn credit, or the cache would subscribe to all collections.
    const isKnown =
      channel === everything ? this.interest.hasAllSince(version) : this.interest.hasSince(channel, version)
    cached.isUsed ||= isKnown
    return isKnown ? cached : undefined
  }

  /** Returns whether it has dropped the range. */
  private dropIfChanged(name: string, range: CachedRange): boolean {
    if (this.log.mayHaveChanged(range, range.checkedUpTo)) return this.ranges.delete(name)
    range.checkedUpTo = this.log.version
    return false
  }

  private cellAt(key: Key, at: Version): Cell | "unknown" | undefined {
    const cell = this.currentCell(key)
    if (cell === staleCell || cell.version > at) return "unknown"
    return cell.value === absentValue ? undefined : cell
  }

  private putRead(key: Key, given: Cell, knownAt: Version): void {
    const before = this.cells.peek(key)
    const cell = this.admit(key, given)
    if (cell === staleCell && before === undefined) return
    const { value, version } = cell
    const isFirstMiss = value === absentValue && before?.isFirstMiss !== false
    this.cells.setRead(key, { version, value, cell, knownAt, isFirstMiss, wasSent: before?.wasSent })
  }

  private putWritten(key: Key, given: Cell, knownAt: Version, wasSent?: boolean): void {
    const cell = this.admit(key, given)
    if (cell === staleCell && this.cells.peek(key) === undefined) return
    this.hasForeignCells ||= wasSent !== undefined
    this.cells.setWritten(key, { version: cell.version, value: cell.value, cell, knownAt, isFirstMiss: false, wasSent })
  }

  /**
   * Returns the cell to keep for a key, or `staleCell` if it is too large. For a cell that is kept, it notes that the
   * cache now needs the changes of its channel.
   */
  private admit(key: Key, cell: Cell): Cell {
    if (cell === staleCell || cell.value.memoryBytes > this.maxValueBytes) return staleCell
    this.interest.use(this.channelOfKey(key))
    return cell
  }
}
