/**
 * Serves the reads of one attempt that holds its version, whatever others commit (`past/Past.ts`). The attempt neither
 * queues for keys nor reads pending commits. If it writes after all, its commit is validated as any other.
 *
 * If the snapshot is lost, the attempt holds a newer version, and continues there if all its reads are unchanged.
 */
import * as Effect from "effect/Effect"
import * as Semaphore from "effect/Semaphore"
import { tracedRead } from "../client/storeSpans.ts"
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

/**
 * An attempt that keeps no read set (`readOnly`) drops the data that it has fetched once that exceeds this many bytes.
 */
const maxKeptBytes = 2 * 1024 * 1024

/**
 * `droppedFromCache` applies only to an attempt that has made at most this many reads, of at most this many bytes. A
 * range that had to be fetched counts as two reads.
 */
const maxRefreshedReads = 64
const maxRefreshedBytes = 256 * 1024

/** Estimated memory of a fetched cell or range besides its key and value, in bytes. */
const cellBytes = 400

/**
 * After each lost snapshot, `check` reads the whole read set again. An attempt that has lost more snapshots than this
 * gives up instead, so that it can't continue checking forever.
 */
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
  /**
   * The reads that have failed by the loss of a snapshot. Each check fetches them all, because a suspended operation
   * runs again from its start, and would otherwise never get past its first read.
   */
  private failedReads: Reads = noReads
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
      followsFromStart: followsSnapshotLoss(attempt)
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
   * Evicts the fetched data if there is too much. Called only between operations, because a suspended operation needs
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
    const tracked = held.track(rangeOf(key))
    if (!isOfVersion(present, held.version) && !held.canUndo(tracked, version)) return false
    this.keepCell(key, held.cell(key, present))
    return true
  }

  /**
   * Whether the attempt has the range, or can take it from the read cache. In a busy store, the cache is usually newer
   * than the held version. A cached range can still be used if no commit since then has changed it.
   */
  private hasRange(range: Range): boolean {
    const { held } = this
    const { readCache } = this.engine.backend
    if (this.ranges.has(rangeName(range))) return true
    if (held === undefined || readCache === undefined) return false
    const version = readCache.version()
    const isSame = version === held.version
    // The read cache of a file store would have to read the range from the file, and the result would most likely be of
    // no use at the held version.
    if (!isSame && (version < held.version || this.engine.backend.capabilities.reach === "host")) return false
    const entries = readCache.range(range)
    if (entries === undefined) return false
    const { end, start } = readPartOf(range, entries)
    // `[[]]` stands for a commit without keys: nothing has changed. An empty list means that the changes are unknown.
    const commits = isSame ? [[]] : (readCache.recentKeys?.(held.version, version, [channelOf(range)]) ?? [])
    if (commits.length === 0 || commits.some((keys) => keys.some((key) => start <= key && key < end))) return false
    // Called for its side effect: the snapshot now counts this collection among those that it reads.
    held.track(range)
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

  /**
   * Fetches the missing data, and also what earlier attempts have read. If the store refuses that larger request, this
   * succeeds without data. The operation then runs again, and asks only for what it needs.
   */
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
        this.failedReads = concat(this.failedReads, missing)
        this.lost ??= { loss, oneCheck: Semaphore.makeUnsafe(1) }
        return Effect.void
      }
    })
  }

  /**
   * Ends the attempt after its snapshot is lost: either with the error of the loss, or by aborting it. In the second
   * case this succeeds, and the suspended operation notices the abort when it runs again.
   */
  private end(loss: SnapshotLoss): Effect.Effect<void, StoreError> {
    return endAfterSnapshotLoss(this.attempt, loss) === loss.error ? Effect.fail(loss.error) : Effect.void
  }

  /**
   * Called after the snapshot was lost. Reads the whole read set again, and moves the attempt to the present if nothing
   * has changed. The first reply of this check fixes the new version. That request also fetches the `wanted` reads and
   * `failedReads`, so the attempt makes progress even if each new snapshot is lost immediately.
   */
  private check(loss: SnapshotLoss, wanted: Reads): Effect.Effect<void, StoreError> {
    const { attempt, source } = this
    const { journal, snapshot } = attempt
    if (this.isClosed || attempt.abortReason !== undefined) return Effect.void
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
    const readWithWanted = (reads: Reads): Effect.Effect<ReadReply, StoreError> => {
      const failed = distinct(this.failedReads, wanted)
      return Effect.catchIf(readFirst(concat(reads, concat(wanted, failed))), isBatchRefused, () => {
        this.failedReads = noReads
        return sizeOf(failed) > 0 ? readWithWanted(reads) : readFirst(reads)
      })
    }
    const read = (reads: Reads) => (this.held === last ? readWithWanted(reads) : this.held!.read(source, reads))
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

  /**
   * Sends the attempt's first request, whose reply fixes the version to hold. That version must include the commits
   * that this process has queued before the attempt began, so this waits for their outcomes first.
   */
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
    const { transaction } = this.attempt
    transaction.roundTrips++
    return Effect.map(tracedRead(this.engine.backend, transaction, concat(reads, this.droppedFromCache())), (reply) => {
      const { cells, ranges, version } = reply
      this.groupCommit.noticeVersion(version)
      return { version, cells: cells.slice(0, reads.keys.length), ranges: ranges.slice(0, reads.ranges.length) }
    })
  }

  /**
   * Returns earlier reads of this attempt that the read cache has dropped, so that the next request fetches them again.
   *
   * A small read-only transaction, such as one for a page of a feed, is fast if the cache has all its reads. If it
   * needs a round trip for each read, it takes so long that writers change its first reads, and the cache drops them,
   * before it ends. The next call of the same transaction would then be just as slow. Fetching them again breaks that
   * cycle. Measured in simulated time, for 21 reads and 400 concurrent transfers a second: 5 ms for a call, and 38 ms
   * without this.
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
