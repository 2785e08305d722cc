/**
 * The state machine of a store: holds all cells in memory and applies batches of commits. It is deterministic: the same
 * batches give the same replies and the same state.
 *
 * The in-memory store runs it. The file store keeps one as a cache of its rows. Raft replicates it.
 *
 * Law: `commit(batch)` has the same effect as `apply(this, batch)` followed by `install(delta)`. Common requests take a
 * faster path, with 0.1 µs for a read and a write. A test compares both on random histories.
 */
import type * as Commit from "../commits/Commit.ts"
import type { Key } from "../keys/Key.ts"
import * as Apply from "../commits/Apply.ts"
import { Cells } from "./Cells.ts"
import * as Limits from "../commits/Limits.ts"
import { Outcomes, type ClientState } from "./Outcomes.ts"
import { RecentCommits, defaultRecentBytes } from "./RecentCommits.ts"
import * as FastPath from "./FastPath.ts"
import * as Version from "../commits/Version.ts"

export interface Options {
  readonly limits?: Partial<Limits.Limits> | undefined
  /** The version to start from. A store that may have lost commits starts a new epoch: `Version.make(epoch, 0)`. */
  readonly version?: Version.Version | undefined
  /**
   * The maximum size of the keys and values in the recent commits, in bytes. Beyond it, the oldest commits are dropped.
   */
  readonly recentBytes?: number | undefined
}

/**
 * The state of a machine besides its cells: the deduplication records and the recent commits. Machines with equal
 * limits, cells and memories give the same replies to all further batches.
 */
export interface Memory {
  readonly version: Version.Version
  readonly versionWatermark: Version.Version
  /** The least recently used client first. */
  readonly clients: ReadonlyArray<ClientState>
  /** The recent commits in order. The last one is at `version`. */
  readonly commits: ReadonlyArray<Commit.CommitRecord>
}

/**
 * To check a range, `changed` looks through the commits since its version if there are at most this many. Otherwise it
 * looks through the cells of the range.
 */
const maxScannedCommits = 32

export class Machine implements Apply.View {
  readonly limits: Limits.Limits
  version: Version.Version
  readonly cells: Cells = new Cells()
  readonly outcomes: Outcomes
  recent: RecentCommits
  /** A listener may remove itself while the list is being called. So the array is replaced instead of changed. */
  private listeners: ReadonlyArray<(version: Version.Version) => void> = []
  private readonly epochListeners = new Set<() => void>()
  /** Version of the last commit that was reported to the listeners. */
  private lastReported: Version.Version = Version.none
  /** The version after the last batch. The log is trimmed by age only if the version has risen since. */
  private lastTrimmed: Version.Version = Version.none
  private isReporting = false
  private readonly recentBytes: number

  /** Throws `RangeError` if a limit is not a whole number of at least 1. */
  constructor(options: Options = {}) {
    this.limits = Limits.make(options.limits)
    this.version = options.version ?? Version.none
    this.outcomes = new Outcomes(this.limits)
    this.recentBytes = options.recentBytes ?? defaultRecentBytes
    this.recent = this.makeRecent()
  }

  get versionWatermark(): Version.Version {
    return this.outcomes.versionWatermark
  }

  /** The newest commit that will soon be dropped, because the recent commits are near their limit of bytes. */
  get expiring(): Version.Version | undefined {
    return this.recent.expiring
  }

  /** Number of present keys. */
  get size(): number {
    return this.cells.size
  }

  cell(key: Key): Commit.Cell | undefined {
    return this.cells.get(key)?.cell
  }

  entries(start: Key, end: Key, limit?: number): ReadonlyArray<Commit.Entry> {
    return this.cells.range({ start, end, limit })
  }

  range(range: Commit.Range): ReadonlyArray<Commit.Entry> {
    return this.cells.range(range)
  }

  /**
   * Whether a commit after `since` has changed a key in [start, end). `undefined` if some of these commits are
   * forgotten.
   *
   * It searches either the commits since then, or the cells of the range and the deletions since then, whichever is
   * cheaper. It doesn't know the number of cells beforehand, so it abandons the scan of the cells after as many cells
   * as there are commits.
   */
  changed(start: Key, end: Key, since: Version.Version): boolean | undefined {
    const { recent } = this
    if (!recent.remembers(since)) return undefined
    const commits = recent.countAfter(since)
    if (commits <= maxScannedCommits) return recent.changed(start, end, since)
    let left = commits
    let isWritten = false
    this.cells.forEach(start, end, (stored) => {
      isWritten = stored.changed > since
      return !isWritten && --left > 0
    })
    if (isWritten) return true
    return left > 0 ? recent.deleted(start, end, since) : recent.changed(start, end, since)
  }

  client(client: string): Apply.ClientView | undefined {
    return this.outcomes.client(client)
  }

  /** Applies a batch. */
  commit(batch: ReadonlyArray<Commit.CommitRequest>): ReadonlyArray<Commit.Reply> {
    if (batch.length > this.limits.batchRequests || !batch.every(FastPath.isSimple)) {
      const { delta, replies } = Apply.apply(this, batch)
      this.install(delta)
      return replies
    }
    const replies: Array<Commit.Reply> = []
    for (const request of batch) replies.push(FastPath.commit(this, request, batch, replies))
    this.endBatch()
    return replies
  }

  /** Applies one request. */
  commitOne(request: Commit.CommitRequest): Commit.Reply {
    if (!FastPath.isSimple(request)) return this.commit([request])[0]!
    const reply = FastPath.commit(this, request, none, none)
    this.endBatch()
    return reply
  }

  /**
   * Applies the result of `apply`, which must have run on this machine's current state. For stores that write the delta
   * to disk first.
   */
  install(delta: Apply.Delta): void {
    for (const { atMillis, changes, id, version } of delta.commits) {
      this.version = version
      for (const { after, key } of changes) this.cells.setValue(key, this.cells.get(key), after?.value, version)
      this.recent.push(id, atMillis, changes)
    }
    for (const { committed, id, resolvedBelow, tookNumber, version } of delta.outcomes) {
      this.outcomes.record(id.client, id.sequence, resolvedBelow, committed, version, tookNumber)
    }
    this.endBatch()
  }

  /** Cost: O(recent commits + outcomes of all clients). */
  get memory(): Memory {
    const { outcomes, recent, version } = this
    const commits = Array.from({ length: version - recent.lowWatermark }, (_, i) =>
      recent.record(recent.lowWatermark + 1 + i)
    )
    return { version, versionWatermark: outcomes.versionWatermark, clients: outcomes.states, commits }
  }

  /** Restores the `Memory` of another machine. This machine must be new, and have that machine's limits and cells. */
  remember({ commits, versionWatermark, clients, version }: Memory): void {
    this.version = version - commits.length
    this.recent = this.makeRecent()
    for (const { atMillis, changes, id } of commits) this.recent.push(id, atMillis, changes)
    this.version = version
    this.lastTrimmed = version
    this.outcomes.versionWatermark = versionWatermark
    for (const client of clients) this.outcomes.restore(client)
  }

  /** Returns the outcome of an id. If it was never seen, it is rejected from now on. */
  outcome(id: Commit.CommitId): Commit.Outcome {
    return outcomeOf(this.commitOne(sealRequest(id, Version.none)))
  }

  /** Whether every commit after `since` is kept. */
  remembers(since: Version.Version): boolean {
    return this.recent.remembers(since)
  }

  /** Returns the changes of a commit that is still kept. */
  changesOf(version: Version.Version): ReadonlyArray<Commit.KeyChange> {
    return this.recent.changes(version)
  }

  recentKeys(from: Version.Version, to: Version.Version): ReadonlyArray<ReadonlyArray<Key>> {
    return this.recent.recentKeys(from, to)
  }

  /** Lists the keys that were changed after `since`, if they are still known (`RecentCommits.changedKeys`). */
  changedKeys(since: Version.Version): ReadonlyArray<Key> | "unknown" {
    return this.recent.changedKeys(since)
  }

  /** Returns a commit that is still kept. */
  record(version: Version.Version): Commit.CommitRecord {
    return this.recent.record(version)
  }

  /** Calls `listener` after each commit, in order. Returns a function that removes it. */
  watch(listener: (record: Commit.CommitRecord) => void): () => void {
    return this.listen((version) => listener(this.recent.record(version)))
  }

  watchKeys(listener: (version: Version.Version, keys: ReadonlyArray<Key>) => void): () => void {
    return this.listen((version) => listener(version, this.recent.keysOf(version)))
  }

  private listen(listener: (version: Version.Version) => void): () => void {
    if (this.listeners.length === 0) this.lastReported = this.version
    this.listeners = [...this.listeners, listener]
    return () => void (this.listeners = this.listeners.filter((each) => each !== listener))
  }

  /**
   * Starts a new epoch, because commits may have been lost. Refuses requests based on the old one, and forgets the
   * recent commits.
   */
  raiseEpoch(version: Version.Version = Version.nextEpoch(this.version)): void {
    if (Version.epochOf(version) <= Version.epochOf(this.version)) {
      throw new RangeError(`epoch ${Version.epochOf(version)} is not above ${Version.epochOf(this.version)}`)
    }
    this.version = version
    this.lastReported = version
    this.recent = this.makeRecent()
    for (const listener of this.epochListeners) listener()
  }

  watchEpoch(listener: () => void): () => void {
    this.epochListeners.add(listener)
    return () => void this.epochListeners.delete(listener)
  }

  /** Reports new commits to the listeners. Keeps the order even if a listener commits. */
  private reportCommits(): void {
    this.isReporting = true
    try {
      while (this.lastReported < this.version && this.listeners.length > 0) {
        const version = ++this.lastReported
        for (const listener of this.listeners) listener(version)
      }
    } finally {
      this.isReporting = false
    }
  }

  private makeRecent(): RecentCommits {
    const { batchRequests, recentCommits, recentMillis } = this.limits
    return new RecentCommits(this.version, recentCommits, batchRequests, this.recentBytes, recentMillis)
  }

  /** Reports the batch's commits to the listeners, and forgets what exceeds the limits. */
  private endBatch(): void {
    this.outcomes.trim(this.version)
    this.cells.removeAbsentKeys()
    // This batch was committed by a listener, in the middle of a report. Other listeners still need the commit that is
    // being reported, so nothing is trimmed now. The running report will also cover this batch.
    if (this.isReporting) return
    this.reportCommits()
    this.recent.trim()
    if (this.version > this.lastTrimmed) this.recent.trimByAge()
    this.lastTrimmed = this.version
  }
}

const none: ReadonlyArray<never> = []

/**
 * Makes a request that settles the outcome of an id without writing: if the id is unknown, it is rejected from then on.
 * `base` is that of the original request, or `Version.none` if that is not known. The store needs it if it has
 * forgotten some clients, and does not know this one. Without a base it can't rule out that it has seen the id before,
 * and returns `TooOld`.
 */
export const sealRequest = (id: Commit.CommitId, base: Version.Version): Commit.CommitRequest => ({
  id,
  resolvedBelow: 0,
  base,
  atMillis: 0,
  reads: [],
  ranges: [],
  writes: [],
  seal: true
})

/** Returns the outcome that the reply to a `sealRequest` shows. */
export const outcomeOf = (reply: Commit.Reply | undefined): Commit.Outcome => {
  if (reply?._tag === "Committed") return { _tag: "Committed", version: reply.version }
  return reply?._tag === "Conflict" ? { _tag: "Rejected" } : { _tag: "Forgotten" }
}
