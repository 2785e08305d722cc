/**
 * What one attempt of a transaction has read and fetched, at which version, and whether it can still commit. After a
 * conflict, the next attempt begins with a new state.
 */
import type * as Effect from "effect/Effect"
import type { ReadReply } from "../../backend/Backend.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Cell, Durability, Entry, Range, Committed } from "../../core/commits/Commit.ts"
import { Journal, type JournalEntry, type RangeRead } from "../../core/commits/Journal.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Version } from "../../core/commits/Version.ts"
import { toCounter } from "../../core/values/Value.ts"
import type { QueuedTransaction } from "./KeyQueues.ts"
import { dependencyOf, type Stale } from "./PendingCommit.ts"
import type { Fetch } from "./reads/Fetch.ts"
import { Snapshot } from "./reads/Snapshot.ts"
import { restart, suspend } from "./signals.ts"
import type { WriteFence } from "./writeFences.ts"

/** An effect that runs once, after the commit. */
export interface CommitHook {
  readonly effect: Effect.Effect<unknown>
}

/** The state of a transaction that is kept over its attempts (`RunningTransaction.ts`). */
export interface TransactionState extends QueuedTransaction {
  /** Number of the current attempt, from 1. */
  readonly number: number
  readonly durability: Durability | undefined
  /**
   * Whether the transaction consists of one operation that was called outside `Tx.transact`. It has only one fiber
   * then.
   */
  readonly isOneOperation: boolean
  /** Whether the transaction has priority, so that commits which would change its reads wait. */
  readonly isPrioritized: boolean
  /** Version of the commit once it is known, for hooks. The stamps of appended items contain the same version. */
  committedAt: Version
  reply: Committed | undefined
  /** The reads and commits that all its attempts have sent to the store. */
  roundTrips: number
  /** Releases the keys that this transaction holds in `KeyQueues`, so that the next transactions can run. */
  readonly releaseKeys: () => void
}

export abstract class AttemptState {
  abstract readonly transaction: TransactionState
  /**
   * What `StoreClient.opened` was when the attempt began. The engine replaces that object in a new epoch. If the two
   * differ, the store may have lost the schema numbers that this attempt has used, and the attempt must not commit.
   */
  abstract readonly opened: object
  readonly journal: Journal = new Journal()
  /** Stays empty in a branch, which reads through the attempt around it. */
  readonly snapshot: Snapshot = new Snapshot()
  /** The one request to the store that the attempt's fibers are filling or waiting for. */
  fetch: Fetch | undefined = undefined
  /**
   * The first ranges that the attempt has read, as it asked for them, so that a retry can fetch them ahead. The journal
   * can't serve for that: it has only the parts that were returned, without their limits.
   */
  rangesAsked: Array<Range> | undefined = undefined
  /** Positions of the pending commits that the attempt has waited for, because it could not read their writes. */
  awaitedCommits: Set<number> | undefined = undefined
  /** Whether the attempt's first read goes to the store even if this process has the data in memory. */
  distrustsCache = false
  /** Whether the attempt has read a value of which this process sees only a part. */
  hasPartialReads = false
  /** On an asynchronous store: the monotonic time before the first read, in milliseconds. The snapshot is no older. */
  firstReadMillis: number | undefined = undefined
  /** Whether something has expired that may have been renewed since the snapshot (`TxView.hasExpired`). */
  declare mayMissRenewal: true | undefined
  /** Whether the body ran to its end, so that all its reads are known. */
  hasBodyEnded = false
  active = true
  /** Why the attempt is discarded, whatever its body returns. `undefined` while it can still commit. */
  stale: Stale | undefined = undefined
  /** Effects to run after the commit. */
  hooks: Array<CommitHook> | undefined = undefined
  /** The fences of the collections that the attempt or one of its branches has written to, or found changed. */
  writeFences: Array<WriteFence> | undefined = undefined
  /** What to wait for before an operation that threw `suspend` runs again. */
  suspension: Effect.Effect<void, StoreError> | undefined = undefined

  /** Marks the attempt as stale, and throws the signal that ends its body. */
  abandon(stale: Stale): never {
    this.stale ??= stale
    throw restart
  }

  /** Ends the running operation. It runs again after `suspension`. */
  suspend(suspension: Effect.Effect<void, StoreError>): never {
    this.suspension = suspension
    throw suspend
  }

  /** Version of the snapshot, or -1 before the first read. */
  get version(): Version {
    return this.snapshot.version
  }

  /** Number of keys and ranges in the read set. */
  get readCount(): number {
    const { entries, ranges } = this.journal
    return entries.reduce((count, entry) => (entry.read ? count + 1 : count), ranges?.length ?? 0)
  }

  /**
   * Returns the keys and ranges of the read set that contain one of the `changed` keys, or `undefined` if there are
   * none.
   */
  readsAmong(changed: ReadonlyArray<Key>): Pick<Stale, "keys" | "ranges"> | undefined {
    const { journal } = this
    const keys = changed
      .filter((key) => journal.find(key)?.read === true)
      .map((key) => ({ key, expected: journal.find(key)!.base?.version ?? 0, actual: undefined }))
    const ranges = (journal.ranges ?? []).filter(({ end, start }) => changed.some((key) => key >= start && key < end))
    return keys.length + ranges.length > 0 ? { keys, ranges } : undefined
  }
}

/**
 * Whether a cell is still as the attempt has read it. Equal versions are not enough for a counter. A speculative read
 * computes the sum of pending additions, and that cell later gets the version of their commit. If another process has
 * added in the meantime, the version is right and the sum is wrong. So the sums are compared, too.
 */
const isSameCell = (now: Cell | undefined, read: Cell | undefined): boolean =>
  now === undefined || read === undefined
    ? now === read
    : now.version === read.version && toCounter(now.value) === toCounter(read.value)

/** Whether a range still has the entries that were read, in either order. */
export const isSame = (now: ReadonlyArray<Entry>, read: RangeRead): boolean => {
  const { entries } = read
  if (now.length !== entries.length) return false
  const last = entries.length - 1
  const reverse = last > 0 && entries[0]!.key > entries[last]!.key
  for (let i = 0; i <= last; i++) {
    const before = entries[reverse ? last - i : i]!
    if (now[i]!.key !== before.key || !isSameCell(now[i]!.cell, before.cell)) return false
  }
  return true
}

/**
 * Compares what an attempt has read with a `reply` that has read the same keys and ranges again. Returns those that
 * have changed, or `undefined`.
 */
export const changedReads = (
  entries: ReadonlyArray<JournalEntry>,
  reads: ReadonlyArray<RangeRead>,
  reply: ReadReply,
  local: boolean
): Stale | undefined => {
  const keys = entries
    .map((entry, i) => ({ entry, now: reply.cells[i] }))
    .filter(({ entry, now }) => dependencyOf(entry)?.status === "failed" || !isSameCell(now, entry.base))
    .map(({ entry: { base, key }, now }) => ({ key, expected: base?.version ?? 0, actual: now?.version ?? 0 }))
  const ranges = reads.filter((read, i) => !isSame(reply.ranges[i]!, read))
  return keys.length + ranges.length > 0 ? { keys, ranges, local } : undefined
}
