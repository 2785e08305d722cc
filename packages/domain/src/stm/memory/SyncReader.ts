/** Reads from a store in memory for a transaction, so that everything it reads belongs to one state of the store. */
import type { SyncLane } from "../../backend/Backend.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import type { Journal, JournalEntry } from "../../core/commits/Journal.ts"
import { rangeOf } from "../../core/commits/Reads.ts"
import { isSame } from "../../core/commits/sameReads.ts"
import type { Version } from "../../core/commits/Version.ts"
import type { Key } from "../../core/keys/Key.ts"
import { typeId } from "../../core/typeId.ts"
import { beforeFirstRead } from "../contention/checks.ts"
import type { ContendedEngine } from "../contention/Contender.ts"
import { holdsFromStart, isLongReader, isReaderWithPolicy, maxShortReads } from "../contention/readers.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { conflictOn, type OutdatedRead } from "../kernel/AbortReason.ts"
import type { Reader } from "../kernel/EngineParts.ts"
import { Snapshot } from "../kernel/Snapshot.ts"
import { endAfterSnapshotLoss, type EngineWithPast, mayCheckReads } from "../past/afterSnapshotLoss.ts"
import { givenVersionOf, type HeldVersion } from "../past/HeldVersion.ts"
import type { SnapshotLoss } from "../past/snapshotErrors.ts"

const readCount = ({ entries, ranges = [] }: Journal): number =>
  entries.filter(({ read }) => read).length + ranges.reduce((sum, range) => sum + range.entries.length + 1, 0)

class SyncSnapshot extends Snapshot {
  declare held: HeldVersion | undefined
}

interface SyncAttempt extends Attempt {
  readonly snapshot: SyncSnapshot
}

/**
 * Reads a store in memory. If the store has changed since the attempt's last read, compares the whole read set with the
 * store, and then moves the snapshot, holds it, or abandons the attempt.
 */
export class SyncReader implements Reader {
  static readonly is = typeId(this, "SyncReader")
  private readonly engine: ContendedEngine & EngineWithPast
  private readonly sync: SyncLane

  constructor(engine: SyncReader["engine"], sync: SyncLane) {
    this.engine = engine
    this.sync = sync
  }

  cell(attempt: SyncAttempt, entry: JournalEntry): void {
    const { key } = entry
    const held = this.beginRead(attempt, key)
    entry.base = held === undefined ? this.sync.cell(key) : held.cell(key, this.sync.cell(key))
    entry.known = true
  }

  range(attempt: SyncAttempt, range: Range): ReadonlyArray<Entry> {
    const held = this.beginRead(attempt, range.reverse === true ? range.end : range.start, range)
    return held === undefined ? this.sync.range(range) : held.rangeIn(this.sync, range)
  }

  openSnapshot(): Snapshot {
    return new SyncSnapshot()
  }

  closeSnapshot(snapshot: SyncSnapshot): void {
    if (snapshot.state !== "held") return
    snapshot.release()
    snapshot.held!.close()
  }

  /**
   * Takes the attempt's snapshot, or moves it forward if necessary. If the attempt holds an older version than the
   * store's, returns the `HeldVersion` through which it must read.
   */
  private beginRead(attempt: SyncAttempt, first: Key, range?: Range): HeldVersion | undefined {
    const { snapshot } = attempt
    if (snapshot.state === "empty") this.takeSnapshot(attempt, first)
    else if (snapshot.state !== "held" && this.sync.version !== snapshot.version) this.moveForward(attempt)
    if (snapshot.state !== "held") return undefined
    const held = snapshot.held!
    const tracked = held.track(range ?? rangeOf(first))
    if (this.sync.version === snapshot.version) return undefined
    this.engine.past.catchUp(held)
    const loss = held.loss ?? tracked.loss
    if (loss === undefined) return held
    this.engine.past.close(held, loss)
    this.continueAfter(attempt, loss)
    return this.beginRead(attempt, first, range)
  }

  /**
   * Called when the held version can't be read any more. A writer can commit only if its reads are still valid, so it
   * needs no old version. A reader moves to the present if its reads are unchanged there.
   */
  private continueAfter(attempt: SyncAttempt, loss: SnapshotLoss): void {
    const { snapshot, transaction } = attempt
    if (transaction.isWriter) return this.closeSnapshot(snapshot)
    if (!mayCheckReads(attempt, loss) || this.isChanged(attempt)) throw endAfterSnapshotLoss(attempt, loss)
    attempt.journal.forgetUnread()
    snapshot.hasMovedWhileHeld = true
    this.hold(attempt, this.sync.version, monotonicMillis(this.engine.clock))
  }

  private takeSnapshot(attempt: SyncAttempt, first: Key): void {
    const { transaction } = attempt
    if (holdsFromStart(transaction)) return this.holdFromStart(attempt)
    // A single operation reads and commits in one synchronous step. No other transaction can come in between, so it
    // need not queue for its key.
    const queued =
      transaction.directOperation === undefined ? beforeFirstRead(this.engine, transaction, first) : undefined
    if (queued !== undefined) attempt.suspend(queued)
    attempt.snapshot.moveToStored(this.sync.version, -1)
  }

  private holdFromStart(attempt: SyncAttempt): void {
    const given = givenVersionOf(attempt.transaction.options)
    if (given === undefined) return this.hold(attempt, this.sync.version, monotonicMillis(this.engine.clock))
    attempt.snapshot.held = given.share()
    attempt.snapshot.hold(given.version, undefined)
  }

  private hold({ journal, snapshot, transaction }: SyncAttempt, version: Version, sinceMillis?: number): void {
    snapshot.held = this.engine.past.open(version, { name: transaction.label, channels: journal.readChannels() })
    snapshot.hold(version, sinceMillis)
    if (!transaction.isWriter) transaction.contender?.releaseKeys()
  }

  /**
   * Called when the store has changed since the last read. If the read set is unchanged, the snapshot moves. Otherwise
   * the attempt is abandoned. But a long reader, or one with a retry policy, holds its old version and continues there.
   */
  private moveForward(attempt: SyncAttempt): void {
    const conflict = this.conflictOf(attempt)
    if (conflict !== undefined) {
      const continues = !attempt.hasBodyEnded && (isLongReader(attempt) || isReaderWithPolicy(this.engine, attempt))
      return continues ? this.hold(attempt, attempt.version) : attempt.abandon(conflict)
    }
    const { journal } = attempt
    journal.forgetUnread()
    // Each move compares all reads with the store. If another transaction keeps committing, a long attempt would move
    // at each read, which costs O(n^2). So it holds the present version instead.
    if (!attempt.hasBodyEnded && readCount(journal) > maxShortReads) this.hold(attempt, this.sync.version)
    else attempt.snapshot.moveToStored(this.sync.version, -1)
  }

  /** Returns the first read of an attempt that has changed, if any. */
  conflictOf({ journal, version }: Attempt): OutdatedRead | undefined {
    if (this.sync.version === version) return undefined
    const local = this.engine.isLocalSince(version)
    for (const { base, key, read } of journal.entries) {
      if (!read) continue
      const expected = base?.version ?? 0
      const actual = this.sync.cell(key)?.version ?? 0
      if (actual !== expected) return conflictOn({ keys: [{ key, expected, actual }], ranges: [] }, local)
    }
    const range = journal.ranges?.find((read) => !isSame(this.sync.range(read), read))
    return range && conflictOn({ keys: [], ranges: [range] }, local)
  }

  /** Whether something that the attempt read has changed. */
  isChanged(attempt: Attempt): boolean {
    return this.conflictOf(attempt) !== undefined
  }
}
