/**
 * A snapshot: one version of a store that stays readable until it is closed, whatever others commit. `Past.ts` opens
 * it.
 *
 * A read gets the present cells from the store. It waits until the undo log has all commits between the held version
 * and that reply, and then undoes these commits in the reply. For this, the snapshot tracks for each of its key ranges
 * up to which version the log is complete (`TrackedRanges.ts`). The snapshot, or one range, is *lost* if the log can't
 * get or keep these commits. `loss` then has the error.
 */
import * as Effect from "effect/Effect"
import { constVoid } from "effect/Function"
import * as Schedule from "effect/Schedule"
import type { Backend } from "../../backend/Backend.ts"
import { isTooLarge } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Cell, Entry, Range, ReadReply } from "../../core/commits/Commit.ts"
import { noReads, rangeOf, type Reads } from "../../core/commits/Reads.ts"
import { epochOf, type Version } from "../../core/commits/Version.ts"
import type { Channel } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import { isOfVersion, keysOfCollection, type OpenSnapshot, type UndoLog } from "../../core/machine/UndoLog.ts"
import type { TransactOptions } from "../kernel/TransactOptions.ts"
import { type TrackedRange, TrackedRanges } from "./TrackedRanges.ts"
import { lostInEpoch, type SnapshotLoss } from "./snapshotErrors.ts"

/**
 * A read may have to wait for the stream of changes that fills the undo log. During an outage, that stream waits
 * without end, but the read should fail. So a waiting read sends an empty request to the store at this interval, in
 * milliseconds, and fails if that request does.
 */
const probeMillis = 1000

/** The delay before a read is repeated, if a replica that lags has served it with too old a version. */
const lagBackoff = /* @__PURE__ */ Schedule.spaced("5 millis")

/** The store, as a snapshot reads it. */
export type Source = Pick<Backend["Service"], "read">

/** Who holds a snapshot, and what it will read. */
export interface Interest {
  readonly name: string | undefined
  /** All that it will read. Default: any key. */
  readonly ranges?: ReadonlyArray<Range> | undefined
  /** Without `ranges`: the channels that it has read so far. */
  readonly channels?: Iterable<Channel> | undefined
  /** If this returns `false` for a key, the holder will never read it, so the undo log need not keep it. */
  readonly mayRead?: OpenSnapshot["mayRead"]
  /** Lets the stream of changes follow all keys from the start, instead of waiting until a read needs them. */
  readonly followsFromStart?: boolean | undefined
}

/** `Past`, as its snapshots use it. */
export interface Owner {
  readonly log: UndoLog<HeldVersion>
  /** Whether reads may miss the latest commits. */
  readonly mayLag: boolean
  /** Called when a snapshot has begun to track a range. */
  serve(tracked: TrackedRange): void
  /** Waits until `knownUpTo` of some ranges has reached a version, or the snapshot or one of them is lost. */
  awaitChanges(snapshot: HeldVersion, trackedRanges: ReadonlyArray<TrackedRange>, version: Version): Effect.Effect<void>
  close(snapshot: HeldVersion, loss?: SnapshotLoss): void
}

/** Returns the version that a transaction with `asOf` must read. The cast is right by the contract of `PastState`. */
export const givenVersionOf = ({ asOf }: TransactOptions): HeldVersion | undefined =>
  asOf?.held as HeldVersion | undefined

export class HeldVersion implements OpenSnapshot {
  readonly version: Version
  readonly trackedRanges: TrackedRanges
  readonly interest: Interest
  /** Set when the log no longer keeps anything for this snapshot, although its reader has not closed it. */
  loss: SnapshotLoss | undefined = undefined
  /** Called once, when the snapshot is closed or lost. */
  onEnd: ((error: StoreError | undefined) => void) | undefined = undefined
  private readonly owner: Owner
  private holders = 1

  constructor(owner: Owner, version: Version, interest: Interest) {
    this.owner = owner
    this.version = version
    this.interest = interest
    this.trackedRanges = new TrackedRanges(version, interest.ranges)
    for (const channel of interest.channels ?? []) this.trackedRanges.of(keysOfCollection(channel), constVoid)
  }

  get ranges(): ReadonlyArray<Range> {
    return this.trackedRanges.read
  }

  mayRead(key: Key): boolean {
    return this.interest.mayRead?.(key) !== false && this.trackedRanges.serves(key)
  }

  /** Returns the tracked range that contains `range`. If it is new, the stream of changes follows its collection. */
  track(range: Range): TrackedRange {
    return this.trackedRanges.of(range, (tracked) => this.loss === undefined && this.owner.serve(tracked))
  }

  /** Like `track`, for each key and range of `reads`. */
  trackAll({ keys, ranges }: Reads): ReadonlyArray<TrackedRange> {
    return [...new Set([...keys.map(rangeOf), ...ranges].map((range) => this.track(range)))]
  }

  /** Adds a holder, which must call `close`, too. */
  share(): this {
    this.holders++
    return this
  }

  close(): void {
    if (--this.holders <= 0) this.owner.close(this)
  }

  /**
   * Whether the undo log has all it needs to turn data of this range, read at `version`, into that of the held version.
   */
  canUndo({ knownUpTo, loss }: TrackedRange, version: Version): boolean {
    const isLost = this.loss !== undefined || loss !== undefined
    return version === this.version || (this.version < version && version <= knownUpTo && !isLost)
  }

  cell(key: Key, present: Cell | undefined): Cell | undefined {
    return this.owner.log.cell(key, present, this.version)
  }

  rangeIn(store: { range(range: Range): ReadonlyArray<Entry> }, range: Range): ReadonlyArray<Entry> {
    return this.owner.log.rangeIn(store, range, this.version)
  }

  /** Reads keys and ranges at this version. Fails with the error of `loss` if it needs the log, and the snapshot is lost. */
  read(source: Source, reads: Reads): Effect.Effect<ReadReply, StoreError> {
    return Effect.flatMap(source.read(reads), (reply) => this.undo(source, reads, reply))
  }

  /** Turns a reply of any version into one of this version. */
  undo(source: Source, reads: Reads, given: ReadReply): Effect.Effect<ReadReply, StoreError> {
    const { version } = this
    const { keys, ranges } = reads
    // Register the ranges now, so that the stream of changes follows them even if this reply needs no undoing.
    this.trackAll(reads)
    return Effect.flatMap(this.rereadIfOlder(source, reads, given), (reply) => {
      if (reply.version === version) return Effect.succeed({ ...reply, version })
      // A cell that was last written at or before the held version is right as it is, and needs no wait for the log.
      const inDoubt = { keys: keys.filter((_, i) => !isOfVersion(reply.cells[i], version)), ranges }
      return this.whenLogHas(source, inDoubt, reply.version, () => {
        const cells = keys.map((key, i) => this.cell(key, reply.cells[i]))
        const undone = ranges.map((range, i) =>
          this.undoRange(source, range, reply.ranges[i]!, range.limit ?? Infinity)
        )
        return Effect.map(Effect.all(undone, { concurrency: "unbounded" }), (ranges) => ({ version, cells, ranges }))
      })
    })
  }

  /** Reads at this version or a later one. */
  readPresent(source: Source, reads: Reads): Effect.Effect<ReadReply, StoreError> {
    return Effect.flatMap(source.read(reads), (reply) => this.rereadIfOlder(source, reads, reply))
  }

  /**
   * Returns a reply at the held version or a later one. If `reply` is older, this reads again: the reply may belong to
   * a request that was sent before the snapshot was taken, or come from a replica that lags. If the store has really
   * gone back, or has begun a new epoch, the snapshot is lost.
   */
  private rereadIfOlder(source: Source, reads: Reads, reply: ReadReply): Effect.Effect<ReadReply, StoreError> {
    const isOlder = ({ version }: ReadReply) => version < this.version && epochOf(version) === epochOf(this.version)
    const again = Effect.suspend(() => source.read(reads))
    const backedOff = Effect.repeat(again, {
      while: (next) => isOlder(next) && this.owner.mayLag,
      schedule: lagBackoff
    })
    return Effect.flatMap(isOlder(reply) ? backedOff : Effect.succeed(reply), (last) => {
      if (last.version >= this.version && epochOf(last.version) === epochOf(this.version)) return Effect.succeed(last)
      this.owner.close(this, lostInEpoch())
      return Effect.fail(this.loss!.error)
    })
  }

  private undoRange(
    source: Source,
    range: Range,
    present: ReadonlyArray<Entry>,
    wanted: number
  ): Effect.Effect<ReadonlyArray<Entry>, StoreError> {
    const { entries, rest } = this.owner.log.range(range, present, this.version, wanted)
    if (rest === undefined) return Effect.succeed(entries)
    return Effect.map(this.readRest(source, rest, wanted - entries.length), (others) => entries.concat(others))
  }

  /**
   * Continues a range read whose limit was used up by keys that are newer than the held version. To get past such keys
   * in few round trips, `rest` asks for more entries than are wanted. If their values are large, the store refuses the
   * response as too large. The caller could not avoid that by a lower limit, so this method then asks for fewer itself.
   */
  private readRest(source: Source, rest: Range, wanted: number): Effect.Effect<ReadonlyArray<Entry>, StoreError> {
    const { limit = wanted } = rest
    const reads = { keys: [], ranges: [rest] }
    return Effect.matchEffect(this.readPresent(source, reads), {
      onSuccess: ({ ranges, version }) =>
        this.whenLogHas(source, reads, version, () => this.undoRange(source, rest, ranges[0]!, wanted)),
      onFailure: (error) =>
        isTooLarge(error) && limit > wanted
          ? this.readRest(source, { ...rest, limit: Math.max(wanted, Math.ceil(limit / 4)) }, wanted)
          : Effect.fail(error)
    })
  }

  /**
   * Waits until the undo log has all commits up to `version` for these reads, and then calls `next`. The last check and
   * the call are one synchronous step, because the snapshot could be lost between two steps.
   */
  private whenLogHas<A>(
    source: Source,
    reads: Reads,
    version: Version,
    next: () => Effect.Effect<A, StoreError>
  ): Effect.Effect<A, StoreError> {
    const trackedRanges = this.trackAll(reads)
    if (trackedRanges.every((tracked) => this.canUndo(tracked, version))) return next()
    const loss = trackedRanges.find((tracked) => tracked.loss !== undefined)?.loss
    if (loss !== undefined) this.owner.close(this, loss)
    if (this.loss !== undefined) return Effect.fail(this.loss.error)
    const known = Effect.timeoutOrElse(this.owner.awaitChanges(this, trackedRanges, version), {
      duration: probeMillis,
      orElse: () => this.readPresent(source, noReads)
    })
    return Effect.flatMap(known, () => this.whenLogHas(source, reads, version, next))
  }
}
