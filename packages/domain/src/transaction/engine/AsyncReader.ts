/**
 * Reads for transactions on stores that answer asynchronously. Operations of collections are synchronous. If a value is
 * not in memory, the read throws `suspend`. The attempt then fetches it (`suspension`), and the operation runs again.
 *
 * An attempt first reads only the store. When it reads something that a pending commit of this process writes, it
 * switches to speculative reads and sees all such writes. If the store has changed, all earlier reads are checked.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { ReadCache, ReadReply } from "../../backend/Backend.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import type { JournalEntry } from "../../core/commits/Journal.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Version } from "../../core/commits/Version.ts"
import { closedError, type StoreError } from "../../backend/StoreError.ts"
import { type AttemptState, rangeName, changedReads, isWanted, readPartOf, type FetchRequest } from "./AttemptState.ts"
import { type SpeculativeReads, lastKey } from "./SpeculativeReads.ts"
import { dependencyOf, overwrittenBy, type PendingCommit } from "./PendingCommit.ts"
import type { GroupCommit } from "./GroupCommit.ts"
import type { Reader } from "./SyncReader.ts"
import type { StoreClient } from "./StoreClient.ts"
import type { KeyQueues } from "./KeyQueues.ts"

const noFetch: FetchRequest = { keys: [], ranges: [], position: -1 }

/** When data was read: at this version, after the commits up to this position. */
type Position = Pick<AttemptState, "position" | "version">

export class AsyncReader implements Reader {
  private readonly engine: StoreClient
  private readonly readCache: ReadCache | undefined
  private readonly keyQueues: KeyQueues
  private readonly groupCommit: GroupCommit
  private readonly speculativeReads: SpeculativeReads
  /** Callbacks of attempts that wait for the same rows, by the start of the missing range. */
  private readonly waitingForRows = new Map<string, Array<(exit: Exit.Exit<void, StoreError>) => void>>()

  constructor(engine: StoreClient, keyQueues: KeyQueues, groupCommit: GroupCommit) {
    this.engine = engine
    this.readCache = engine.backend.readCache
    this.keyQueues = keyQueues
    this.groupCommit = groupCommit
    this.speculativeReads = groupCommit.speculativeReads
  }

  /** Called before the first read of an attempt. */
  private queueForFirstKey(attempt: AttemptState, key: Key): void {
    const queued = this.keyQueues.takeFirst(key, attempt.transaction)
    if (queued !== undefined) attempt.suspend(queued)
  }

  // Keys -------------------------------------------------------------------------------------------------------------

  cell(attempt: AttemptState, entry: JournalEntry): void {
    const { key } = entry
    if (attempt.version < 0) this.queueForFirstKey(attempt, key)
    const { unacknowledged } = this.speculativeReads
    const written = unacknowledged.get(key)
    const deleted = unacknowledged.deletesRangeWith(key)
    const isStored = attempt.lineage === undefined && written === undefined && deleted === undefined
    if (isStored && !this.isKnownSpeculatively(attempt, rangeOf(key))) this.storedCell(attempt, entry)
    else {
      this.readSpeculatively(attempt)
      if (deleted !== undefined) this.awaitOutcome(attempt, deleted)
      if (written !== undefined && !this.speculativeReads.isReadable(written.pending))
        this.awaitOutcome(attempt, written.pending)
      const stored =
        written === undefined && this.readCacheVersion(attempt) >= 0 ? this.readCache!.cell(key) : "unknown"
      if (written?.isKnown === true) entry.base = written.cell
      else entry.base = stored === "unknown" ? this.speculativeRows(attempt, rangeOf(key))[0]?.cell : stored
      entry.dependsOn = written?.pending.asDependency()
      // A sum depends on every addition, not only on the last one.
      if (written?.delta !== undefined) {
        const entries = entry.base === undefined ? [] : [{ key, cell: entry.base }]
        attempt.journal.addRange({ ...rangeOf(key), entries })
      }
    }
    entry.known = true
  }

  private storedCell(attempt: AttemptState, entry: JournalEntry): void {
    const { key } = entry
    const fetched = attempt.fetched?.cells.get(key)
    if (fetched !== undefined && this.isUnchanged(attempt, rangeOf(key), fetched)) entry.base = fetched.cell
    else {
      const version = this.readCacheVersion(attempt)
      const stored = version < 0 ? "unknown" : this.readCache!.cell(key)
      if (stored === "unknown") this.fetch(attempt, [key], [])
      this.takeReadCacheSnapshot(attempt, version)
      entry.base = stored
    }
    entry.dependsOn = undefined
  }

  /** Whether fetched data is still that of the snapshot. If so, later commits are compared with it as well. */
  private isUnchanged(attempt: AttemptState, range: Range, { position, version }: Position): boolean {
    if (version !== attempt.version && this.speculativeReads.mayHaveChanged(range, version, position)) return false
    attempt.position = Math.min(attempt.position, position)
    return true
  }

  /** Version of the copy in memory. -1 if there is none, if it is outdated, or if the snapshot has another version. */
  private readCacheVersion({ version }: AttemptState): Version {
    const present = this.readCache === undefined ? -1 : this.readCache.version()
    if (present < this.engine.changedVersion) return -1
    return version >= 0 && version !== present ? -1 : present
  }

  /** Takes a snapshot of the copy in memory. It must be checked when the transaction ends. */
  private takeReadCacheSnapshot(attempt: AttemptState, version: Version): void {
    if (attempt.version >= 0) return
    attempt.version = version
    attempt.position = this.speculativeReads.position
    attempt.isFromMemory = true
    this.groupCommit.noticeVersion(version)
    if (this.hasNewEpoch(attempt, version)) attempt.abandon({ keys: [], ranges: [], local: false })
  }

  /** Whether the store has begun an epoch since the attempt began. `version` is one that the store has reported. */
  private hasNewEpoch(attempt: AttemptState, version: Version): boolean {
    this.engine.noticeEpoch(version)
    return attempt.opened !== this.engine.opened
  }

  awaitVersion(attempt: AttemptState, entry: JournalEntry): void {
    const dependency = dependencyOf(entry)
    if (dependency === undefined) return
    if (!dependency.isResolved) this.awaitOutcome(attempt, dependency)
    if (dependency.status === "failed") attempt.abandon(overwrittenBy(entry))
  }

  // Ranges -----------------------------------------------------------------------------------------------------------

  range(attempt: AttemptState, range: Range): ReadonlyArray<Entry> {
    if (attempt.version < 0) this.queueForFirstKey(attempt, range.reverse === true ? range.end : range.start)
    if (attempt.lineage === undefined && !this.isKnownSpeculatively(attempt, range)) {
      const stored = this.storedRange(attempt, range)
      if (stored !== undefined) return stored
    }
    this.readSpeculatively(attempt)
    const found = this.speculativeRows(attempt, range)
    const { end, start } = readPartOf(range, found)
    const appender = this.speculativeReads.unacknowledged.writesUnknownKeys(start, end, this.speculativeReads.version)
    if (appender !== undefined) this.awaitOutcome(attempt, appender)
    return found
  }

  /** Returns what is known of a range in the store, unless a pending commit writes in the part that is read. */
  private storedRange(attempt: AttemptState, range: Range): ReadonlyArray<Entry> | undefined {
    const { speculativeReads } = this
    const fetched = attempt.fetched?.ranges.get(rangeName(range))
    const version = fetched === undefined ? this.readCacheVersion(attempt) : -1
    const found = fetched?.entries ?? (version < 0 ? undefined : this.readCache!.range(range))
    if (found === undefined) {
      if (!speculativeReads.unacknowledged.writes(range.start, range.end)) this.fetch(attempt, [], [range])
      return undefined
    }
    const footprint = readPartOf(range, found)
    if (speculativeReads.isWritten(footprint.start, footprint.end)) return undefined
    if (fetched === undefined) this.takeReadCacheSnapshot(attempt, version)
    else if (!this.isUnchanged(attempt, footprint, fetched)) this.fetch(attempt, [], [range])
    return found
  }

  /** Whether a retry can start with known speculative rows, without a fetch. Others may wait for its keys. */
  private isKnownSpeculatively(attempt: AttemptState, range: Range): boolean {
    return (
      attempt.version < 0 && attempt.transaction.number > 1 && this.speculativeReads.rows.range(range) !== undefined
    )
  }

  // Speculative reads -------------------------------------------------------------------------------------------------

  /** Switches an attempt to speculative reads, or moves it to the newest state of them. */
  private readSpeculatively(attempt: AttemptState): void {
    this.groupCommit.noticeVersion(attempt.version)
    const reached = this.speculativeReads.moveToNewest(attempt)
    if (reached === "moved") {
      attempt.lineage = this.speculativeReads.lineage
      attempt.isFromMemory = true
      if (this.hasNewEpoch(attempt, attempt.version)) attempt.abandon({ keys: [], ranges: [], local: false })
      return
    }
    if (reached !== "impossible") attempt.abandon(overwrittenBy(reached))
    attempt.suspend(this.returnToStoreReads(attempt))
  }

  private awaitOutcome(attempt: AttemptState, pending: PendingCommit): never {
    attempt.suspend(this.groupCommit.awaitOutcome(pending))
  }

  /**
   * Switches an attempt back to reading only the store, at its present version. First waits for all commits that it may
   * have read from. Sets `attempt.stale` if something it read has changed.
   */
  returnToStoreReads(attempt: AttemptState): Effect.Effect<void, StoreError> {
    return Effect.suspend(() => {
      const { groupCommit } = this
      if (attempt.version < 0 || attempt.version > this.speculativeReads.version) {
        const open = groupCommit.newestSent ?? groupCommit.openUpTo(Number.POSITIVE_INFINITY)
        return open === undefined ? Effect.void : groupCommit.awaitOutcome(open)
      }
      const open = attempt.lineage === undefined ? undefined : groupCommit.openUpTo(attempt.position)
      return open === undefined
        ? Effect.asVoid(this.checkRead(attempt))
        : Effect.flatMap(groupCommit.awaitOutcome(open), () => this.returnToStoreReads(attempt))
    })
  }

  /** Returns rows of the newest speculative state. */
  private speculativeRows(attempt: AttemptState, range: Range): ReadonlyArray<Entry> {
    const { speculativeReads } = this
    for (;;) {
      const found = speculativeReads.rows.range(range)
      if (found !== undefined) return found
      const { end, start } = speculativeReads.rows.firstUnknownPart(range)
      const unreadable = speculativeReads.findUnreadable(start, end)
      if (unreadable !== undefined) this.awaitOutcome(attempt, unreadable)
      const since = (attempt.rowsSince ??= speculativeReads.rows.overflows)
      // One more row for each pending commit, since the next transactions will need them.
      const limit = range.limit === undefined ? undefined : range.limit + this.groupCommit.openCount
      const missing = { start, end, limit, reverse: range.reverse }
      const readCache = this.readCacheVersion(attempt) < 0 ? undefined : this.readCache
      const stored = readCache?.range(missing)
      const next = readCache?.range(firstAfter(missing))
      if (stored === undefined || next === undefined) attempt.suspend(this.loadRows(missing, since))
      speculativeReads.addRead(missing, stored, next[0], attempt.version, since)
    }
  }

  /** Fetches missing rows, once for all attempts that need them. */
  private loadRows(missing: Range, since: number): Effect.Effect<void, StoreError> {
    return Effect.callback((resume) => {
      const name = rangeName({ ...missing, limit: undefined })
      const waiting = this.waitingForRows.get(name)
      if (waiting !== undefined) {
        waiting.push(resume)
        return
      }
      this.waitingForRows.set(name, [resume])
      const loaded = Effect.flatMap(
        this.engine.backend.read({ keys: [], ranges: [missing, firstAfter(missing)] }),
        (reply) => this.addLoadedRows(missing, reply, since)
      )
      this.engine.fork(
        Effect.onExit(loaded, (exit) =>
          Effect.sync(() => {
            const waiters = this.waitingForRows.get(name)!
            this.waitingForRows.delete(name)
            // The store was closed in the meantime, if this was interrupted.
            const result = Exit.hasInterrupts(exit) ? Exit.fail(closedError()) : exit
            for (const resumeWaiter of waiters) resumeWaiter(result)
          })
        )
      )
    })
  }

  /** Adds fetched rows to the speculative state, once it has reached their version. */
  private addLoadedRows(range: Range, reply: ReadReply, since: number): Effect.Effect<void> {
    this.groupCommit.noticeVersion(reply.version)
    const sent = reply.version > this.speculativeReads.version ? this.groupCommit.newestSent : undefined
    if (sent !== undefined)
      return Effect.flatMap(this.groupCommit.awaitOutcome(sent), () => this.addLoadedRows(range, reply, since))
    this.speculativeReads.addRead(range, reply.ranges[0]!, reply.ranges[1]![0], reply.version, since)
    return Effect.void
  }

  // The store --------------------------------------------------------------------------------------------------------

  /** Fetches all that is not known yet in one round trip. Unacknowledged writes and cells in memory need none. */
  prefetch(attempt: AttemptState, keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>): void {
    if (attempt.lineage !== undefined) return
    const { unacknowledged } = this.speculativeReads
    const { fetched } = attempt
    const unknownKeys = keys.filter(
      (key) =>
        attempt.journal.find(key)?.known !== true &&
        fetched?.cells.has(key) !== true &&
        unacknowledged.get(key) === undefined
    )
    const unknownRanges = ranges.filter(
      (range) => fetched?.ranges.has(rangeName(range)) !== true && !unacknowledged.writes(range.start, range.end)
    )
    if (unknownKeys.length + unknownRanges.length === 0) return
    const isFirst = attempt.version < 0
    if (isFirst) this.queueForFirstKey(attempt, unknownKeys[0] ?? unknownRanges[0]!.start)
    const readCache = this.readCacheVersion(attempt) < 0 ? undefined : this.readCache
    const keysToFetch =
      readCache === undefined ? unknownKeys : unknownKeys.filter((key) => readCache.cell(key) === "unknown")
    const rangesToFetch =
      readCache === undefined ? unknownRanges : unknownRanges.filter((range) => readCache.range(range) === undefined)
    if (keysToFetch.length + rangesToFetch.length === 0) return
    // The first round trip also fixes the snapshot, so nothing has to be checked at the end.
    if (isFirst) this.fetch(attempt, unknownKeys, unknownRanges)
    this.fetch(attempt, keysToFetch, rangesToFetch)
  }

  private fetch(attempt: AttemptState, keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>): never {
    attempt.suspend(this.fetchInto(attempt, { keys, ranges, position: this.groupCommit.settledPosition }))
  }

  private fetchInto(attempt: AttemptState, wanted: FetchRequest): Effect.Effect<void, StoreError> {
    return Effect.suspend(() => {
      if (attempt.stale !== undefined || !attempt.active || attempt.lineage !== undefined) return Effect.void
      // Moves forward if possible, so that it doesn't read overwritten data.
      const reached = attempt.version < 0 ? "moved" : this.speculativeReads.moveToNewest(attempt)
      if (typeof reached === "object") {
        attempt.stale ??= overwrittenBy(reached)
        return Effect.void
      }
      const { keys, ranges } = wanted
      const at = attempt.version
      return Effect.flatMap(this.engine.backend.read({ keys, ranges, at: at < 0 ? undefined : at }), (reply) => {
        // Another fiber of the body may have fixed or moved the snapshot in the meantime.
        if (attempt.lineage !== undefined) return Effect.void
        return attempt.version === at
          ? this.addReply(attempt, wanted, reply)
          : Effect.asVoid(this.checkRead(attempt, wanted))
      })
    })
  }

  /** Adds a reply to the snapshot. */
  private addReply(attempt: AttemptState, wanted: FetchRequest, reply: ReadReply): Effect.Effect<void, StoreError> {
    this.groupCommit.noticeVersion(reply.version)
    if (attempt.version < 0) {
      attempt.version = reply.version
      attempt.position = wanted.position
      // The store has a new epoch and may have lost what was opened. The attempt restarts and opens it again.
      if (this.hasNewEpoch(attempt, reply.version)) {
        attempt.stale ??= { keys: [], ranges: [], local: false }
        return Effect.void
      }
    } else if (reply.version !== attempt.version) {
      const { changed } = reply
      if (changed === undefined || changed === "unknown") return Effect.asVoid(this.checkRead(attempt, wanted))
      if (isWanted(changed, wanted)) {
        const read = attempt.readsAmong(changed)
        if (read !== undefined) {
          attempt.stale ??= { ...read, local: this.groupCommit.isLocalSince(attempt.version, reply.version) }
          return Effect.void
        }
        attempt.moveTo(reply.version, wanted.position)
      }
    }
    attempt.keepFetched(wanted, reply.cells, reply.ranges)
    return Effect.void
  }

  /** Checks a read-only attempt that read from memory. Sets `attempt.stale` if something it read has changed. */
  checkSnapshot(attempt: AttemptState): Effect.Effect<void, StoreError> {
    return Effect.flatMap(this.engine.backend.read({ keys: [], ranges: [] }), ({ version }) => {
      if (version !== attempt.version) return Effect.asVoid(this.checkRead(attempt))
      attempt.isFromMemory = false
      return Effect.void
    })
  }

  /**
   * Reads everything that the attempt has read again, together with `wanted`, and moves the snapshot to that version.
   * Returns the version, or sets `attempt.stale` if something has changed. All commits that the attempt has read from
   * must have an outcome.
   */
  checkRead(attempt: AttemptState, wanted: FetchRequest = noFetch): Effect.Effect<Version | undefined, StoreError> {
    return Effect.suspend(() => {
      const entries = attempt.journal.entries.filter((entry) => entry.read)
      const reads = attempt.journal.ranges?.slice() ?? []
      const request = {
        keys: [...entries.map((entry) => entry.key), ...wanted.keys],
        ranges: [...reads.map(({ end, start }): Range => ({ start, end })), ...wanted.ranges]
      }
      const before = attempt.version
      const position = this.groupCommit.settledPosition
      return Effect.flatMap(
        this.engine.backend.read(request),
        (reply): Effect.Effect<Version | undefined, StoreError> => {
          this.groupCommit.noticeVersion(reply.version)
          // Another fiber of the body has read something in the meantime, which must be checked too.
          const isSameSet = attempt.version === before && attempt.readCount === entries.length + reads.length
          if (!isSameSet) return this.checkRead(attempt, wanted)
          if (this.hasNewEpoch(attempt, reply.version)) attempt.stale ??= { keys: [], ranges: [], local: false }
          attempt.stale ??= changedReads(
            entries,
            reads,
            reply,
            this.groupCommit.isLocalSince(attempt.version, reply.version)
          )
          if (attempt.stale !== undefined) return Effect.succeed(undefined)
          entries.forEach((entry, i) => {
            entry.base = reply.cells[i]
            entry.dependsOn = undefined
          })
          attempt.moveTo(reply.version, position)
          attempt.keepFetched(wanted, reply.cells.slice(entries.length), reply.ranges.slice(reads.length))
          return Effect.succeed(reply.version)
        }
      )
    })
  }
}

/** The first row after a range. */
const firstAfter = ({ end }: Range): Range => ({ start: end, end: lastKey, limit: 1 })

const rangeOf = (key: Key) => ({ start: key, end: `${key}\0` })
