/**
 * Answers the reads of one attempt that holds its version, whatever others commit (`past/Past.ts`). The attempt neither
 * queues for keys nor reads pending commits. If it writes after all, its commit is validated as any other.
 *
 * If the snapshot is lost, the attempt holds a newer version, and goes on there if all its reads are unchanged.
 */
import * as Effect from "effect/Effect"
import * as Semaphore from "effect/Semaphore"
import type { StoreError } from "../../backend/StoreError.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Cell, Entry, Range, ReadReply } from "../../core/commits/Commit.ts"
import {
  concat,
  distinct,
  noReads,
  rangeName,
  rangeOf,
  readPartOf,
  type Reads,
  sizeOf
} from "../../core/commits/Reads.ts"
import { epochOf, type Version } from "../../core/commits/Version.ts"
import { channelOf, channelsOfReads } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import { isOfVersion } from "../../core/machine/UndoLog.ts"
import type { GroupCommit } from "../commits/GroupCommit.ts"
import { isBatchRefused } from "../commits/PendingCommit.ts"
import {
  endAfterSnapshotLoss,
  type EngineWithPast,
  followsSnapshotLoss,
  mayCheckReads
} from "../past/afterSnapshotLoss.ts"
import { areUnchanged } from "../past/areUnchanged.ts"
import { givenVersionOf, type HeldVersion, type Source } from "../past/HeldVersion.ts"
import { lostInEpoch, type SnapshotLoss } from "../past/snapshotErrors.ts"
import type { AsyncAttempt, HeldReads } from "./AsyncSnapshot.ts"

/** An attempt without a read set forgets what it has fetched when that has more bytes than this. */
const maxKeptBytes = 2 * 1024 * 1024

/** Limits of an attempt whose requests keep the read cache warm. A range that had to be fetched counts twice. */
const maxRefreshedReads = 64
const maxRefreshedBytes = 256 * 1024

/** Estimated memory of a fetched cell or range besides its key and value, in bytes. */
const cellBytes = 400

/** Each check costs the whole read set. An attempt that has lost so many snapshots stops checking, so that it surely ends. */
const maxChecks = 256

export class PastReader implements HeldReads {
  private readonly engine: EngineWithPast
  private readonly groupCommit: GroupCommit
  private readonly attempt: AsyncAttempt
  /** `undefined` until the first reply has fixed the version. */
  private held: HeldVersion | undefined = undefined
  /** Set from the loss of a snapshot until the reads are confirmed at a newer version. Meanwhile, no fiber reads. */
  private lost: { readonly loss: SnapshotLoss; readonly oneCheck: Semaphore.Semaphore } | undefined = undefined
  private checks = 0
  private isClosed = false
  private readonly cells = new Map<Key, Cell | undefined>()
  private readonly ranges = new Map<string, ReadonlyArray<Entry>>()
  private keptBytes = 0
  private readonly source: Source = { read: (request) => this.request(request) }

  /** The attempt's snapshot must be empty, or a version that the store had during the attempt. */
  constructor(engine: EngineWithPast, groupCommit: GroupCommit, attempt: AsyncAttempt) {
    this.engine = engine
    this.groupCommit = groupCommit
    this.attempt = attempt
    const given = givenVersionOf(attempt.transaction.options)
    if (given !== undefined) this.hold((this.held = given.share()))
    else if (attempt.snapshot.state !== "empty") this.hold(this.open(attempt.snapshot.version, noReads))
  }

  private open(version: Version, reads: Reads): HeldVersion {
    const { attempt } = this
    const channels = [...attempt.journal.readChannels(), ...channelsOfReads(reads)]
    this.held?.close()
    return (this.held = this.engine.past.open(version, {
      name: attempt.label,
      channels,
      followsAtOnce: followsSnapshotLoss(attempt)
    }))
  }

  private hold({ version }: HeldVersion): void {
    const { snapshot } = this.attempt
    snapshot.hold(version, snapshot.currentMillis)
    // If the attempt writes, its reads must be compared with each commit of this process that the version lacks.
    const position = this.groupCommit.speculativeReads.positionAt(version)
    snapshot.include({ version, position })
  }

  close(): void {
    this.isClosed = true
    this.held?.close()
  }

  cell(key: Key): Cell | undefined {
    this.prefetch([key], [])
    return this.cells.get(key)
  }

  range(range: Range): ReadonlyArray<Entry> {
    this.prefetch([], [range])
    return this.ranges.get(rangeName(range))!
  }

  prefetch(keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>): void {
    const { attempt, held, lost } = this
    // In a new epoch, the Schemas that this process knows may not be those of the held version.
    if (held !== undefined && this.engine.epoch > epochOf(attempt.version))
      throw endAfterSnapshotLoss(attempt, lostInEpoch())
    if (lost !== undefined) {
      const check = Effect.suspend(() => (this.lost === lost ? this.check(lost.loss, { keys, ranges }) : Effect.void))
      attempt.suspend(lost.oneCheck.withPermit(check))
    }
    const missing = { keys: keys.filter((key) => !this.hasCell(key)), ranges: ranges.filter((r) => !this.hasRange(r)) }
    if (sizeOf(missing) > 0) attempt.suspend(Effect.suspend(() => this.fetch(missing)))
  }

  /**
   * Forgets the fetched data if there is too much. Called only between operations, because a suspended operation needs
   * all that it has fetched when it runs again.
   */
  trim(): void {
    if (this.keptBytes > maxKeptBytes) this.forget()
  }

  private forget(): void {
    this.cells.clear()
    this.ranges.clear()
    this.keptBytes = 0
  }

  // The read cache ---------------------------------------------------------------------------------------------------

  private hasCell(key: Key): boolean {
    const { held } = this
    const { readCache } = this.engine.backend
    if (this.cells.has(key)) return true
    if (held === undefined || readCache === undefined) return false
    const version = readCache.version()
    if (version < held.version || epochOf(version) !== epochOf(held.version)) return false
    const present = readCache.cell(key)
    if (present === "unknown") return false
    const part = held.partFor(rangeOf(key))
    if (!isOfVersion(present, held.version) && !held.canUndo(part, version)) return false
    this.keepCell(key, held.cell(key, present))
    return true
  }

  /** In a busy store, each reply moves the cache past the held version. Its ranges still serve if they are unchanged since. */
  private hasRange(range: Range): boolean {
    const { held } = this
    const { readCache } = this.engine.backend
    if (this.ranges.has(rangeName(range))) return true
    if (held === undefined || readCache === undefined) return false
    const version = readCache.version()
    const isSame = version === held.version
    // The cache of a file would read the range from the file, and most likely in vain.
    if (!isSame && (version < held.version || this.engine.backend.capabilities.reach === "host")) return false
    const entries = readCache.range(range)
    if (entries === undefined) return false
    const { end, start } = readPartOf(range, entries)
    const commits = isSame ? [[]] : (readCache.recentKeys?.(held.version, version, [channelOf(range)]) ?? [])
    if (commits.length === 0 || commits.some((keys) => keys.some((key) => start <= key && key < end))) return false
    held.partFor(range)
    this.keepRange(range, entries)
    return true
  }

  private keepCell(key: Key, cell: Cell | undefined): void {
    this.cells.set(key, cell)
    this.keptBytes += cellBytes + (cell?.value.size ?? 0)
  }

  private keepRange(range: Range, entries: ReadonlyArray<Entry>): void {
    this.ranges.set(rangeName(range), entries)
    this.keptBytes += entries.reduce((sum, { cell }) => sum + cellBytes + cell.value.size, cellBytes)
  }

  // The store --------------------------------------------------------------------------------------------------------

  /** Also fetches what earlier attempts have read, unless the store then refuses the request. */
  private fetch(missing: Reads): Effect.Effect<void, StoreError> {
    const { attempt, checks } = this
    if (this.lost !== undefined) return Effect.void
    const { fetched } = attempt.snapshot
    const ahead = distinct(fetched.expected, missing)
    const reads = concat(missing, ahead)
    fetched.expected = noReads
    const read = this.held === undefined ? this.readFirst(reads) : this.held.read(this.source, reads)
    return Effect.matchEffect(read, {
      onSuccess: (reply) => Effect.sync(() => reply?.version === attempt.version && this.keep(reads, reply)),
      onFailure: (error) => {
        const loss = this.held?.loss
        if (this.isClosed || this.checks !== checks) return Effect.void
        if (loss?.error !== error) return sizeOf(ahead) > 0 && isBatchRefused(error) ? Effect.void : Effect.fail(error)
        if (!mayCheckReads(attempt, loss)) return this.end(loss)
        this.lost ??= { loss, oneCheck: Semaphore.makeUnsafe(1) }
        return Effect.void
      }
    })
  }

  /** If the attempt is aborted, its operation ends when it runs again. */
  private end(loss: SnapshotLoss): Effect.Effect<void, StoreError> {
    return endAfterSnapshotLoss(this.attempt, loss) === loss.error ? Effect.fail(loss.error) : Effect.void
  }

  /**
   * Moves the attempt to the present, if its reads are unchanged there. The first reply fixes the new version. That request
   * also has the `wanted` reads, so an attempt gets on even if it loses each snapshot at once.
   */
  private check(loss: SnapshotLoss, wanted: Reads): Effect.Effect<void, StoreError> {
    const { attempt, source } = this
    const { journal, snapshot } = attempt
    if (this.isClosed || attempt.ending !== undefined) return Effect.void
    if (++this.checks > maxChecks) return this.end(loss)
    journal.forgetUnread()
    const last = this.held!
    const position = this.groupCommit.settledPosition
    snapshot.requestMillis = monotonicMillis(this.engine.clock)
    let fetched: readonly [Reads, ReadReply] | undefined
    const readFirst = (reads: Reads) =>
      Effect.map(last.readPresent(source, reads), (reply) => {
        if (!this.isClosed) this.open(reply.version, reads)
        fetched = [reads, reply]
        return reply
      })
    const read = (reads: Reads) =>
      this.held === last
        ? Effect.catchIf(readFirst(concat(reads, wanted)), isBatchRefused, () => readFirst(reads))
        : this.held!.read(source, reads)
    return Effect.matchEffect(areUnchanged(journal, read), {
      onSuccess: (isUnchanged) => {
        if (this.isClosed) return Effect.void
        if (!isUnchanged) return this.end(loss)
        snapshot.moveToStored(this.held!.version, position)
        snapshot.hasMovedWhileHeld = true
        this.hold(this.held!)
        this.lost = undefined
        this.forget()
        this.keep(...fetched!)
        return Effect.void
      },
      // If the new snapshot is lost, too, the operation runs again and starts another check.
      onFailure: (error) => (this.isClosed || error === this.held!.loss?.error ? Effect.void : Effect.fail(error))
    })
  }

  /** The first reply fixes the version. It must have the commits that this process has queued before the attempt. */
  private readFirst(reads: Reads): Effect.Effect<ReadReply | undefined, StoreError> {
    const { attempt, groupCommit } = this
    const { snapshot } = attempt
    const open = groupCommit.openUpTo(snapshot.queuedBefore)
    if (open !== undefined) return Effect.flatMap(groupCommit.awaitOutcome(open), () => this.readFirst(reads))
    snapshot.firstReadMillis ??= monotonicMillis(this.engine.clock)
    const position = groupCommit.settledPosition
    return Effect.flatMap(this.request(reads), (reply) => {
      if (this.isClosed || this.lost !== undefined) return Effect.undefined
      // The reply to another fiber of the attempt has come first.
      if (this.held !== undefined) return this.held.undo(this.source, reads, reply)
      attempt.checkEpoch()
      snapshot.moveToStored(reply.version, position)
      this.hold(this.open(reply.version, reads))
      return Effect.succeed(reply)
    })
  }

  private request(reads: Reads): Effect.Effect<ReadReply, StoreError> {
    this.attempt.transaction.roundTrips++
    return Effect.map(this.engine.backend.read(concat(reads, this.droppedFromCache())), (reply) => {
      const { cells, ranges, version } = reply
      this.groupCommit.noticeVersion(version)
      return { version, cells: cells.slice(0, reads.keys.length), ranges: ranges.slice(0, reads.ranges.length) }
    })
  }

  /**
   * Returns earlier reads of this attempt that the read cache has dropped, so that the next request fetches them again.
   *
   * A small reader, such as a page of a feed, is fast if the cache has all its reads. If it needs a round trip for each
   * read, writers change its first reads before it ends. The next call of that reader would then be just as slow.
   * Measured in simulated time, for 21 reads beside 400 transfers a second: 5 ms for a call, and 38 ms without this.
   */
  private droppedFromCache(): Reads {
    const { capabilities, readCache } = this.engine.backend
    const { rangesAsked = [] } = this.attempt.snapshot
    const isSmall = this.cells.size + rangesAsked.length <= maxRefreshedReads && this.keptBytes <= maxRefreshedBytes
    if (!isSmall || readCache === undefined || capabilities.reach === "host") return noReads
    return distinct({
      keys: [...this.cells.keys()].filter((key) => readCache.cell(key) === "unknown"),
      ranges: rangesAsked.filter((range) => this.ranges.has(rangeName(range)) && readCache.range(range) === undefined)
    })
  }

  private keep({ keys, ranges }: Reads, reply: ReadReply): void {
    keys.forEach((key, i) => this.keepCell(key, reply.cells[i]))
    ranges.forEach((range, i) => this.keepRange(range, reply.ranges[i]!))
  }
}
