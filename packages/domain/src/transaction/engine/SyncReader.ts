/**
 * Reads from a store in memory for a transaction, so that everything it reads belongs to one state of the store. Also
 * defines `Reader`, the interface that the reader for all other stores has, too.
 */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Reads } from "./reads/Fetched.ts"
import type { SyncLane } from "../../backend/Backend.ts"
import type { Entry, Range } from "../../core/commits/Commit.ts"
import type { JournalEntry } from "../../core/commits/Journal.ts"
import type { Key } from "../../core/keys/Key.ts"
import { type AttemptState, isSame } from "./AttemptState.ts"
import type { StoreClient } from "./StoreClient.ts"
import type { KeyQueues } from "./KeyQueues.ts"
import { typeId } from "../../core/typeId.ts"

export interface Reader {
  /** Fetches the first reads of an attempt, and then calls `next`. */
  fetchFirst?<A>(
    attempt: AttemptState,
    reads: Reads,
    next: () => Effect.Effect<A, StoreError>
  ): Effect.Effect<A, StoreError>
  /** Loads `entry.base` from the attempt's snapshot, or throws `suspend` or `restart`. */
  readonly cell: (attempt: AttemptState, entry: JournalEntry) => void
  /** Returns the stored entries of a range in the attempt's snapshot, or throws `suspend` or `restart`. */
  readonly range: (attempt: AttemptState, range: Range) => ReadonlyArray<Entry>
  /** Ensures that the version of a cell read from a pending commit is known, or throws `suspend` or `restart`. */
  readonly awaitVersion: (attempt: AttemptState, entry: JournalEntry) => void
  readonly prefetch: (attempt: AttemptState, keys: ReadonlyArray<Key>, ranges: ReadonlyArray<Range>) => void
}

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
  private readonly engine: StoreClient
  private readonly keyQueues: KeyQueues
  private readonly sync: SyncLane

  constructor(engine: StoreClient, keyQueues: KeyQueues, sync: SyncLane) {
    this.engine = engine
    this.keyQueues = keyQueues
    this.sync = sync
  }

  cell(attempt: AttemptState, entry: JournalEntry): void {
    const { key } = entry
    const at = this.snapshot(attempt, key)
    entry.base = attempt.snapshot.state === "held" ? this.sync.cellAt(key, at) : this.sync.cell(key)
    entry.known = true
  }

  range(attempt: AttemptState, range: Range): ReadonlyArray<Entry> {
    const at = this.snapshot(attempt, range.reverse === true ? range.end : range.start)
    return attempt.snapshot.state === "held" ? this.sync.rangeAt(range, at) : this.sync.range(range)
  }

  awaitVersion(): void {}

  prefetch(): void {}

  prepareRetry(): void {}

  /** Returns the version of the attempt's snapshot. Creates it or moves it forward if necessary. */
  private snapshot(attempt: AttemptState, first: Key): number {
    const { snapshot } = attempt
    if (snapshot.state === "empty") this.takeSnapshot(attempt, first)
    else if (snapshot.state === "held") {
      if (!this.sync.holds(snapshot.version)) this.replaceLostSnapshot(attempt)
    } else if (this.sync.version !== snapshot.version) this.moveForward(attempt)
    return snapshot.version
  }

  private takeSnapshot(attempt: AttemptState, first: Key): void {
    const queued = this.keyQueues.takeFirst(first, attempt.transaction)
    if (queued !== undefined) attempt.suspend(queued)
    attempt.snapshot.moveToStored(this.sync.version, -1)
  }

  /**
   * Called if the store has dropped the old version that it kept for this attempt. Moves the snapshot to the current
   * version, or abandons the attempt if a read has changed.
   */
  private replaceLostSnapshot(attempt: AttemptState): void {
    attempt.snapshot.release()
    this.moveForward(attempt)
  }

  private moveForward(attempt: AttemptState): void {
    const { journal } = attempt
    let reads = 0
    for (const entry of journal.entries) {
      if (!entry.read) entry.known = false
      else {
        reads++
        const expected = entry.base === undefined ? 0 : entry.base.version
        const actual = this.sync.cell(entry.key)?.version ?? 0
        if (actual !== expected) {
          attempt.abandon({
            keys: [{ key: entry.key, expected, actual }],
            ranges: [],
            local: this.engine.isLocalSince(attempt.version)
          })
        }
      }
    }
    for (const read of journal.ranges ?? []) {
      reads += read.entries.length + 1
      if (!isSame(this.sync.range(read), read)) {
        attempt.abandon({ keys: [], ranges: [read], local: this.engine.isLocalSince(attempt.version) })
      }
    }
    if (reads > maxMovedReads) attempt.snapshot.hold(this.sync.openSnapshot())
    else attempt.snapshot.moveToStored(this.sync.version, -1)
  }

  /** Whether something that the attempt read has changed. */
  isChanged(attempt: AttemptState): boolean {
    if (this.sync.version === attempt.version) return false
    for (const entry of attempt.journal.entries) {
      if (entry.read && (this.sync.cell(entry.key)?.version ?? 0) !== (entry.base?.version ?? 0)) return true
    }
    return (attempt.journal.ranges ?? []).some((read) => !isSame(this.sync.range(read), read))
  }
}
