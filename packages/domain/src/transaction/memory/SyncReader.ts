/** Reads from a store in memory for a transaction, so that everything it reads belongs to one state of the store. */
import type { SyncLane } from "../../backend/Backend.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import type { JournalEntry } from "../../core/commits/Journal.ts"
import { isSame } from "../../core/commits/sameReads.ts"
import type { Key } from "../../core/keys/Key.ts"
import { typeId } from "../../core/typeId.ts"
import { type ContendedEngine, takeFirstKey } from "../contention/Contender.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { conflictOn, type Loss } from "../kernel/Ending.ts"
import type { Reader } from "../kernel/EngineParts.ts"
import { Snapshot } from "../kernel/Snapshot.ts"

/**
 * Each move of a snapshot compares all reads, so a long transaction beside a writer would cost O(n^2). After a move
 * with more reads than this, the store keeps the snapshot's version readable instead.
 */
const maxMovedReads = 16

/**
 * Reads a store in memory. If the store has changed since the attempt's last read, compares the whole read set with the
 * store, and then moves the snapshot or abandons the attempt.
 */
export class SyncReader implements Reader {
  static readonly is = typeId(this, "SyncReader")
  private readonly engine: ContendedEngine
  private readonly sync: SyncLane

  constructor(engine: ContendedEngine, sync: SyncLane) {
    this.engine = engine
    this.sync = sync
  }

  cell(attempt: Attempt, entry: JournalEntry): void {
    const { key } = entry
    const at = this.snapshot(attempt, key)
    entry.base = attempt.snapshot.state === "held" ? this.sync.cellAt(key, at) : this.sync.cell(key)
    entry.known = true
  }

  range(attempt: Attempt, range: Range): ReadonlyArray<Entry> {
    const at = this.snapshot(attempt, range.reverse === true ? range.end : range.start)
    return attempt.snapshot.state === "held" ? this.sync.rangeAt(range, at) : this.sync.range(range)
  }

  openSnapshot(): Snapshot {
    return new Snapshot()
  }

  closeSnapshot(snapshot: Snapshot): void {
    if (snapshot.state !== "held") return
    snapshot.release()
    this.sync.closeSnapshot(snapshot.version)
  }

  /** Returns the version of the attempt's snapshot. Creates it or moves it forward if necessary. */
  private snapshot(attempt: Attempt, first: Key): number {
    const { snapshot } = attempt
    if (snapshot.state === "empty") this.takeSnapshot(attempt, first)
    else if (snapshot.state === "held") {
      if (!this.sync.holds(snapshot.version)) this.replaceLostSnapshot(attempt)
    } else if (this.sync.version !== snapshot.version) this.moveForward(attempt)
    return snapshot.version
  }

  private takeSnapshot(attempt: Attempt, first: Key): void {
    const queued = takeFirstKey(this.engine, attempt.transaction, first)
    if (queued !== undefined) attempt.suspend(queued)
    attempt.snapshot.moveToStored(this.sync.version, -1)
  }

  /**
   * Called if the store has dropped the old version that it kept for this attempt. Moves the snapshot to the current
   * version, or abandons the attempt if a read has changed.
   */
  private replaceLostSnapshot(attempt: Attempt): void {
    attempt.snapshot.release()
    this.moveForward(attempt)
  }

  private moveForward(attempt: Attempt): void {
    const conflict = this.conflictOf(attempt)
    if (conflict !== undefined) attempt.abandon(conflict)
    const { journal } = attempt
    let reads = 0
    for (const entry of journal.entries) {
      if (entry.read) reads++
      else entry.known = false
    }
    for (const read of journal.ranges ?? []) reads += read.entries.length + 1
    if (reads > maxMovedReads) attempt.snapshot.hold(this.sync.openSnapshot())
    else attempt.snapshot.moveToStored(this.sync.version, -1)
  }

  /** Returns the first read of an attempt that has changed, if any. */
  conflictOf({ journal, version }: Attempt): Loss | undefined {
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
