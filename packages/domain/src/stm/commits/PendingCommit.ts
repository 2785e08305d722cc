/**
 * A commit of this process, from the queue until its outcome is known. `GroupCommit.ts` queues and resolves it, and
 * `SpeculativeReads.ts` lets other transactions read its writes. This file also makes the conditions that the store
 * checks before it commits.
 */
import type {
  Cell,
  CommitRequest,
  Committed,
  Durability,
  RangeCheck,
  ReadCheck,
  Write
} from "../../core/commits/Commit.ts"
import type { Journal, JournalEntry, RangeRead } from "../../core/commits/Journal.ts"
import type { Limits } from "../../core/commits/Limits.ts"
import { makeCell } from "../../core/commits/shortLived.ts"
import type { Channel } from "../../core/keys/Channels.ts"
import type { Key, KeySpan } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import type { Version } from "../../core/commits/Version.ts"
import { keyAndVersion, resolveTakes, sizeOf } from "../../core/commits/Writes.ts"
import { commitUnknown, overloaded, unavailable } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { typeId } from "../../core/typeId.ts"
import { invariant } from "../../core/invariant.ts"
import { type Abort, conflictOn, type OutdatedRead } from "../kernel/AbortReason.ts"

/**
 * A series of commits of this process, between which no commit has failed, and no other process has changed what they
 * use. Transactions in one lineage can read each other's unacknowledged writes.
 */
export interface Lineage {
  /** The newest version of the store that the lineage has reached. */
  version: Version
  /** Set when a commit of this lineage fails, or comes after a gap that the lineage can't pass. */
  isBroken: boolean
}

/**
 * The outcome of a commit, as its transaction receives it. `Stale`: nothing was written, and the transaction runs
 * again. `Failed`: the transaction gets the error.
 */
export type Resolution =
  | Committed
  | { readonly _tag: "Stale"; readonly stale: Abort }
  | { readonly _tag: "Failed"; readonly error: StoreError }

type Observer = (resolution: Resolution) => void

const none: ReadonlyArray<never> = []

const bytesOf = (writes: ReadonlyArray<Write>): number => writes.reduce((bytes, write) => bytes + sizeOf(write), 0)

/** A commit that is queued, sent or resolved. */
export class PendingCommit {
  static readonly is = typeId(this, "PendingCommit")
  /** Position in the order of this engine's commits, from 0. */
  readonly position: number
  /** Version of the snapshot that the transaction read. -1 if it read nothing. */
  readonly base: Version
  /**
   * The keys that the transaction has read. Each entry may refer to the earlier commit that it has read from, so a
   * chain of commits would stay in memory. `resolve` therefore empties this list and `ranges`.
   */
  reads: ReadonlyArray<JournalEntry>
  ranges: ReadonlyArray<RangeRead>
  readonly writes: ReadonlyArray<Write>
  /**
   * What the commit changes. At first these are its `writes`. If the reply says which cells its takes have moved, each
   * take is replaced by those deletions and sets.
   */
  effects: ReadonlyArray<Write>
  /** Bytes of its writes. */
  bytes: number
  /** Time of the commit. If negative, the time at which its batch is built, by the engine's clock. */
  atMillis = -1
  /** Monotonic time at which it was queued, in milliseconds. Only `CommitThrottle` sets it. */
  queuedMillis = 0
  /** Monotonic time at which its batch was sent, in milliseconds. */
  sentMillis: number | undefined = undefined
  durability: Durability | undefined = undefined
  /** Whether it may share a request with other commits (`joinedCommits.ts`). */
  isJoinable = false
  /** What the request tells the store about turns on hot keys (`CommitRequest`). */
  turn: CommitRequest["turn"] = undefined
  turnNumber: number | undefined = undefined
  /** What `Attempt.opened` was. If the engine's differs when the batch is built, the store is in a new epoch. */
  opened: object | undefined = undefined
  /**
   * The lineage that the commit continues. `undefined` if its snapshot could not be moved to the newest speculative
   * state. Other transactions can't read its writes then.
   */
  lineage: Lineage | undefined = undefined
  /** Set by `ForeignCommits.ts`, until the commit has its outcome. */
  channels: ReadonlySet<Channel> | undefined = undefined
  /** Whether the transaction has read unacknowledged writes. */
  isChained = false
  /**
   * Whether the commit certainly changes a cell, and so gets a version of its own. A commit that only counts, takes or
   * deletes cells that may be absent can change nothing. Its reply then has the version of another commit.
   */
  takesVersion: boolean
  /**
   * Sequence of its commit id, and its index in the batch. Set when the batch is built. A commit without writes has no
   * id, so its sequence stays -1.
   */
  sequence = -1
  batchIndex = -1
  status: "queued" | "sent" | "committed" | "failed" = "queued"
  /**
   * Whether another transaction has read this commit's writes. If this commit fails, that transaction must run again.
   */
  wasRead = false
  /** The version of the commit. 0 until the commit has taken effect. */
  version: Version = 0
  /**
   * The first version at which the store has this commit and all earlier ones of this process. It is higher than
   * `version` if the store has applied this commit ahead of an earlier batch. `Infinity` until the commit has taken
   * effect.
   */
  settledAt: Version = Infinity
  resolution: Resolution | undefined = undefined
  /**
   * The cells from which other transactions read this commit's writes. Their version is 0 until `resolve` sets the
   * commit's.
   */
  private cells: Array<{ readonly value: Value; version: Version }> | undefined = undefined
  private observer: Observer | undefined = undefined
  private others: Array<Observer> | undefined = undefined

  constructor(position: number, base: Version, journal: Journal, writes: ReadonlyArray<Write> = journal.writes()) {
    this.position = position
    this.base = base
    this.reads = journal.reads()
    this.ranges = journal.ranges ?? none
    this.writes = writes
    this.effects = writes
    this.bytes = bytesOf(writes)
    this.takesVersion = writes.some((write) => {
      if (write._tag !== "Delete") return write._tag === "Set" || write._tag === "Add" || write._tag === "Append"
      const entry = journal.find(write.key)
      return entry?.read === true && entry.base !== undefined
    })
  }

  get isResolved(): boolean {
    return this.resolution !== undefined
  }

  /**
   * Marks this commit as read by another transaction, and returns it for that transaction's `JournalEntry.dependsOn`.
   */
  asDependency(): this {
    this.wasRead = true
    return this
  }

  /** Returns a cell with a value that this commit will write. */
  cellOf(value: Value): Cell {
    const cell = makeCell(value, 0)
    if (this.cells === undefined) this.cells = [cell]
    else this.cells.push(cell)
    return cell
  }

  /** Calls `observer` when the outcome is known, or immediately if it already is. */
  observe(observer: Observer): void {
    if (this.resolution !== undefined) observer(this.resolution)
    else if (this.observer === undefined) this.observer = observer
    else (this.others ??= []).push(observer)
  }

  /** Removes an observer. */
  unobserve(observer: Observer): void {
    if (this.observer === observer) this.observer = undefined
    const index = this.others?.indexOf(observer) ?? -1
    if (index >= 0) this.others!.splice(index, 1)
  }

  /**
   * Records the outcome. `notifyObservers` notifies the observers later, when all outcomes of the batch are recorded.
   */
  resolve(resolution: Resolution): void {
    invariant(this.resolution === undefined, "a commit has one outcome")
    invariant(resolution._tag !== "Committed" || this.status === "sent", "only a commit that was sent takes effect")
    this.resolution = resolution
    this.reads = none
    this.ranges = none
    this.channels = undefined
    if (resolution._tag === "Committed") {
      this.status = "committed"
      this.version = resolution.version
      this.effects = resolveTakes(this.writes, resolution.taken)
      if (this.effects !== this.writes) this.bytes = bytesOf(this.effects)
      this.takesVersion ||= resolution.taken?.some((moved) => moved.length > 0) === true
      if (this.cells !== undefined) for (const cell of this.cells) cell.version = resolution.version
    } else this.status = "failed"
    this.cells = undefined
  }

  notifyObservers(): void {
    const { observer, others } = this
    this.observer = undefined
    this.others = undefined
    observer?.(this.resolution!)
    if (others !== undefined) for (const other of others) other(this.resolution!)
  }
}

/** Returns the pending commit whose write was read. `undefined` if the value came from the store. */
export const dependencyOf = (entry: JournalEntry): PendingCommit | undefined =>
  entry.dependsOn as PendingCommit | undefined

/** A key or range that an attempt read and a local commit overwrites. */
export type Overwritten = { readonly key: Key } | KeySpan

export const overwrittenBy = (where: Overwritten): OutdatedRead =>
  "key" in where
    ? conflictOn({ keys: [{ key: where.key, expected: 0, actual: undefined }], ranges: [] }, true)
    : conflictOn({ keys: [], ranges: [where] }, true)

/**
 * Returns the conditions that the store must check for a commit, or the conflict if a read is known to be invalid.
 * `earlier` has the commits before it in the batch that is being built.
 *
 * The transaction may have read from a commit that has no version yet. A batch is never sent while a batch that it has
 * read from is in flight. So that commit must be earlier in the same batch, and the condition names its index there
 * (`after`) instead of a version.
 */
export const checksOf = (
  pending: PendingCommit,
  earlier: ReadonlyArray<PendingCommit>
): Pick<CommitRequest, "reads" | "ranges"> | OutdatedRead => {
  const reads: Array<ReadCheck> = []
  for (let i = 0; i < pending.reads.length; i++) {
    const entry = pending.reads[i]!
    const { key } = entry
    const dependency = dependencyOf(entry)
    invariant(
      dependency === undefined || dependency.isResolved || earlier[dependency.batchIndex] === dependency,
      "a commit has read only from resolved commits, and from earlier ones of its batch"
    )
    if (dependency?.status === "sent") reads.push({ key, version: 0, after: dependency.batchIndex })
    else if (dependency?.status !== "failed") reads.push({ key, version: entry.base?.version ?? 0 })
    else return overwrittenBy({ key })
  }
  const ranges: Array<RangeCheck> = []
  for (let i = 0; i < pending.ranges.length; i++) {
    const range = pending.ranges[i]!
    const check = rangeCheckOf(pending, range, earlier.length)
    if (check === undefined) return conflictOn({ keys: [], ranges: [] }, true)
    ranges.push(check)
  }
  return { reads, ranges }
}

/**
 * Builds the condition for a range that a commit has read.
 *
 * While the commit's lineage is unbroken, the range was read at the lineage's version plus the earlier commits of this
 * batch, and the store can check exactly that. Other batches in flight don't write in the range.
 *
 * After a break, the store can only check a range that was read without pending writes. For any other range this
 * returns `undefined`, and the transaction runs again.
 */
const rangeCheckOf = (
  { base, isChained, lineage }: PendingCommit,
  { end, entries, isAssumed, isUnchanged, start }: RangeRead,
  batchIndex: number
): RangeCheck | undefined => {
  // The content of this range was assumed and never read, so it has no version. The check names a version that no store
  // has reached. That makes the store compare the entries, instead of looking at its recent commits.
  if (isAssumed) return { start, end, version: Number.MAX_SAFE_INTEGER, entries: entries.map(keyAndVersion) }
  const stored = isChained || isUnchanged !== undefined ? undefined : entries.map(keyAndVersion)
  if (lineage !== undefined && !lineage.isBroken) {
    return {
      start,
      end,
      version: lineage.version,
      after: batchIndex === 0 ? undefined : batchIndex - 1,
      entries: stored
    }
  }
  return isChained ? undefined : { start, end, version: base, entries: stored }
}

/**
 * Returns how many commits the next batch takes from the queue. A store may refuse a batch as too large although each
 * of its commits is small enough. So the writes of a batch of several commits stay within half of `requestBytes`. The
 * other half is for their read checks.
 */
export const nextBatchLength = (queue: ReadonlyArray<PendingCommit>, limits: Limits, max = Infinity): number => {
  const maxCommits = Math.min(queue.length, max, limits.batchRequests, Math.ceil(limits.outcomesPerClient / 4))
  let bytes = 0
  for (let count = 0; count < maxCommits; count++) {
    bytes += queue[count]!.bytes
    if (count > 0 && bytes > limits.requestBytes / 2) return count
  }
  return maxCommits
}

/** Whether a store has refused a batch as a whole because of one of its commits. Nothing of it was applied. */
export const isBatchRefused = ({ reason }: StoreError): boolean =>
  reason._tag === "Corrupt" || reason._tag === "LimitExceeded"

/** Returns the error for a commit without writes that got no response. */
export const unconfirmedReads = (cause: { readonly cause?: unknown }): StoreError =>
  unavailable("The store did not confirm that the data read is still current. Nothing was written. Try again.", cause)

/** Returns the error for a commit whose outcome is unknown. */
export const unknownCommit = (client: string, sequence: number, cause: { readonly cause?: unknown } = {}): StoreError =>
  commitUnknown(
    "The commit was sent, but its outcome is unknown. It took effect completely, or not at all, or still will. " +
      `Before you retry it, ask Store.outcome with the client "${client}" and the sequence ${sequence}.` +
      (StoreError.is(cause.cause) ? ` The last attempt to look it up failed with ${cause.cause.message}` : ""),
    { client, sequence, ...cause }
  )

/** Returns the error for a commit that finds `max` others in the queue. */
export const tooManyQueued = (max: number): StoreError =>
  overloaded(
    `${max} commits are already waiting for the store (maxQueuedRequests). Nothing was written. ` +
      "Run fewer transactions concurrently, or raise maxQueuedRequests.",
    { limit: "maxQueuedRequests", max }
  )

/**
 * Returns the deletions and sets that the takes of a commit have made. Takes are the last writes of a commit, so these
 * are the end of its `effects`.
 */
export const movesOf = ({ effects, writes }: PendingCommit): ReadonlyArray<Write> =>
  effects === writes ? none : effects.slice(writes.findIndex(({ _tag }) => _tag === "Take"))
