/**
 * Keeps versions of a store readable for transactions, scans and exports, without the store knowing. A reader gets the
 * present cells, and an `UndoLog` undoes what was committed since its version. So writers pay nothing, and a snapshot
 * outlives the log of its store. docs/internals/READS.md has the whole picture.
 *
 * All snapshots of a process share that log, and the one stream of changes that fills it. The stream runs only while a
 * snapshot is open. A store in memory needs none, because it reports each commit immediately.
 *
 * The stream has only old values, and only of the collections that the snapshots read. So a snapshot tracks key ranges
 * (`TrackedRanges.ts`): one for each collection that it has read, and the *reserve*, the range of all keys for what it
 * may read later. The stream *serves* or *follows* a range if it delivers all changes in that range. When a snapshot
 * reads a further collection, the stream restarts at the snapshot's version. That works only while the store's log
 * still has that version. So before the store truncates its log, the stream begins to follow the reserve, too.
 *
 * In simulated time, with 200 concurrent transfers a second: a report over 1,500 accounts delays a write by 3
 * ms. With priority instead of a snapshot, it would be 2,675 ms.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as FiberSet from "effect/FiberSet"
import * as Option from "effect/Option"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { Backend, SyncLane } from "../../backend/Backend.ts"
import { closedError, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { inBackground } from "../../backend/time/timers.ts"
import type { Cell, Change, CommitRecord, Gap, Range } from "../../core/commits/Commit.ts"
import { epochOf, type Version } from "../../core/commits/Version.ts"
import { keysOfCollection, UndoLog } from "../../core/machine/UndoLog.ts"
import { Value } from "../../core/values/Value.ts"
import { defaultSnapshotBytes } from "../client/StoreClient.ts"
import { FollowedChanges } from "./FollowedChanges.ts"
import { HeldVersion, type Interest, type Owner } from "./HeldVersion.ts"
import type { TrackedRange } from "./TrackedRanges.ts"
import { lostAtLimit, lostInEpoch, lostInGap, type SnapshotLoss } from "./snapshotErrors.ts"

/**
 * A short reader seldom needs the stream of changes, so the stream does not start immediately. But for a long reader,
 * it must start before the store truncates its log past the reader's version. So it starts when a read needs it, or
 * when a range has been open for one to two of these intervals, in milliseconds.
 */
const checkMillis = 50

/** The stream drops ranges this long after their last snapshot has ended. Until then, the next one can join it. */
const lingerMillis = 1000

export interface PastOptions {
  readonly backend: Backend["Service"]
  readonly changes: Backend["Service"]["changes"]
  /** Starts a fiber that ends when the store closes. */
  readonly fork: (effect: Effect.Effect<unknown>) => Fiber.Fiber<unknown>
  readonly maxBytes: number
  readonly onOpen?: (name: Interest["name"]) => HeldVersion["onEnd"]
}

/**
 * Copies a cell for the undo log. The bytes of a value may be a view into the buffer of a whole response. Without the
 * copy, the log would keep that buffer alive, and count only the value.
 */
const copyOf = ({ value, version }: Cell): Cell => ({ value: new Value(new Uint8Array(value.bytes)), version })

export class Past implements Owner {
  /** For a reader that has a backend, but no engine. Its stream ends with the scope. */
  static readonly make = (backend: Backend["Service"]): Effect.Effect<Past, never, Scope.Scope> =>
    Effect.map(
      FiberSet.makeRuntime<never, unknown, never>(),
      (fork) => new Past({ backend, changes: backend.changes, fork, maxBytes: defaultSnapshotBytes })
    )

  readonly log: UndoLog<HeldVersion>
  private readonly options: PastOptions
  private readonly sync: SyncLane | undefined
  /**
   * For a store in memory: the version of the last commit in the undo log, and the function that stops watching the
   * store.
   */
  private watched: { version: Version; readonly stop: () => void } | undefined = undefined
  /** For other stores: what the stream has brought so far. */
  private followed: FollowedChanges | undefined = undefined
  /** The fiber of the latest stream, which may still be ending. */
  private fiber: Fiber.Fiber<unknown> | undefined = undefined
  /** The ranges that wait for the stream to serve them, and whether `checkWaiting` has seen them. */
  private readonly unfollowed = new Map<TrackedRange, boolean>()
  private isChecking = false
  private isLingering = false
  /** The store may soon truncate its log up to this version. */
  private expiring: Version = -1
  /** Each wakes a read that waits for the stream, if the read can continue. */
  private readonly waiters = new Set<() => void>()

  constructor(options: PastOptions) {
    this.options = options
    this.sync = options.backend.sync
    this.log = new UndoLog(options.maxBytes, this.sync === undefined ? copyOf : undefined)
  }

  get mayLag(): boolean {
    return this.options.backend.capabilities.reads === "local"
  }

  /**
   * Holds a version that the store has had. If the store's log no longer has the commits since, the snapshot is soon
   * lost.
   */
  open(version: Version, interest: Interest): HeldVersion {
    const snapshot = new HeldVersion(this, version, interest)
    snapshot.onEnd = this.options.onOpen?.(interest.name)
    if (this.sync === undefined) this.openFollowing(snapshot)
    else this.openInMemory(snapshot, this.sync)
    return snapshot
  }

  close(snapshot: HeldVersion, loss?: SnapshotLoss): void {
    if (!this.log.snapshots.has(snapshot)) return
    // The snapshot gets a `loss` even if it ends normally. A fiber that has outlived its transaction may still read
    // from it, and must get an error.
    snapshot.loss = loss ?? hasEnded
    snapshot.onEnd?.(loss?.error)
    this.log.close(snapshot)
    for (const tracked of snapshot.trackedRanges.live) this.unfollowed.delete(tracked)
    if (this.log.snapshots.size === 0) this.stop()
    else if (this.followed !== undefined) this.narrowLater()
    for (const wake of this.waiters) wake()
  }

  awaitChanges(
    snapshot: HeldVersion,
    trackedRanges: ReadonlyArray<TrackedRange>,
    version: Version
  ): Effect.Effect<void> {
    return Effect.callback((resume) => {
      if (this.sync !== undefined) this.catchUp(snapshot)
      else if (trackedRanges.some((tracked) => this.unfollowed.has(tracked))) this.restartStream()
      const isOver = () =>
        snapshot.loss !== undefined ||
        trackedRanges.some(({ loss }) => loss !== undefined) ||
        trackedRanges.every(({ knownUpTo }) => knownUpTo >= version)
      if (isOver()) return resume(Effect.void)
      // The reader yields, so that it does not run in the middle of a method of this class.
      const wake = () => isOver() && this.waiters.delete(wake) && resume(Effect.yieldNow)
      this.waiters.add(wake)
      return Effect.sync(() => void this.waiters.delete(wake))
    })
  }

  /** Adds a commit to the undo log. If the log is too large then, some snapshots lose all or part of their keys. */
  private add(record: CommitRecord): void {
    this.log.add(record)
    this.log.trim((snapshot, unread) => {
      const loss = lostAtLimit(this.log.bytes, this.options.maxBytes)
      if (unread === undefined) this.close(snapshot, loss)
      else this.loseRange(snapshot, unread, loss)
    })
  }

  private loseRange(snapshot: HeldVersion, range: Range, loss: SnapshotLoss, after?: Version): void {
    snapshot.trackedRanges.loseRange(range, loss, after)
    if (snapshot.trackedRanges.live.length === 0) this.close(snapshot, loss)
  }

  private closeAll(loss: SnapshotLoss): void {
    for (const snapshot of this.log.snapshots) this.close(snapshot, loss)
  }

  private stop(): void {
    this.watched?.stop()
    this.watched = this.followed = undefined
    this.fiber?.interruptUnsafe()
  }

  // A store in memory ------------------------------------------------------------------------------------------------

  private openInMemory(snapshot: HeldVersion, sync: SyncLane): void {
    if (!sync.remembers(snapshot.version)) {
      snapshot.loss = epochOf(snapshot.version) === epochOf(sync.version) ? lostInGap() : lostInEpoch()
      return
    }
    this.addNewCommits(sync)
    this.log.open(snapshot)
    this.watched ??= { version: sync.version, stop: sync.watch(() => this.addNewCommits(sync)) }
    // Go back to the snapshot's version, so that `catchUp` adds all commits since then to the undo log.
    this.watched.version = snapshot.version
    this.catchUp(snapshot)
  }

  /**
   * For a store in memory: adds all commits up to the present to the undo log. A reader calls this although the log
   * watches the store, because an earlier watcher of a commit may have resumed the reader before the log's watcher was
   * called.
   */
  catchUp(snapshot: HeldVersion): void {
    this.addNewCommits(this.sync!)
    for (const tracked of snapshot.trackedRanges.live) tracked.knownUpTo = this.sync!.version
  }

  private addNewCommits(sync: SyncLane): void {
    const { watched } = this
    if (watched === undefined) return
    if (!sync.remembers(watched.version)) return this.closeAll(lostInEpoch())
    while (watched.version < sync.version) this.add(sync.record(++watched.version))
  }

  // The stream of changes --------------------------------------------------------------------------------------------

  private openFollowing(snapshot: HeldVersion): void {
    this.log.open(snapshot)
    for (const tracked of snapshot.trackedRanges.live) this.tryToJoin(tracked)
    const unserved = this.rangesToServe(snapshot).filter((tracked) => !tracked.isFollowed)
    if (snapshot.interest.followsFromStart === true && unserved.length > 0) this.restartStream()
    else for (const tracked of unserved) this.serve(tracked)
  }

  serve(tracked: TrackedRange): void {
    if (this.sync !== undefined || this.tryToJoin(tracked)) return
    this.unfollowed.set(tracked, false)
    if (this.isChecking) return
    this.isChecking = true
    this.options.fork(inBackground(Effect.repeat(Effect.sleep(checkMillis), { while: () => this.checkWaiting() })))
  }

  /** Returns whether the running stream serves a range from now on. */
  private tryToJoin(tracked: TrackedRange): boolean {
    if (tracked.isFollowed) return true
    const { followed } = this
    const missed = followed?.missedBy(tracked)
    if (missed === undefined) return false
    tracked.isFollowed = true
    tracked.knownUpTo = Math.max(tracked.knownUpTo, followed!.version)
    for (const record of missed) this.add(record)
    return true
  }

  /**
   * Returns the ranges that the stream must serve. The reserve is usually left out, because the stream can still catch
   * up on any collection from the store's own log. It is included once that log may soon be truncated past the
   * snapshot's version.
   */
  private rangesToServe({ interest, trackedRanges, version }: HeldVersion): ReadonlyArray<TrackedRange> {
    return version < this.expiring || interest.followsFromStart === true || trackedRanges.read.length === 0
      ? trackedRanges.live
      : trackedRanges.read
  }

  private get wanted(): ReadonlyArray<TrackedRange> {
    return [...this.log.snapshots].flatMap((snapshot) => this.rangesToServe(snapshot))
  }

  /**
   * Runs every `checkMillis` while ranges wait for the stream. Restarts the stream if a range has been waiting since
   * the previous call. Returns whether ranges still wait.
   */
  private checkWaiting(): boolean {
    if ([...this.unfollowed.values()].includes(true)) this.restartStream()
    for (const tracked of this.unfollowed.keys()) this.unfollowed.set(tracked, true)
    return (this.isChecking = this.unfollowed.size > 0)
  }

  /**
   * Restarts the stream after `lingerMillis`, if it then follows ranges that no open snapshot needs. As long as
   * snapshots overlap in time, the stream never stops, and would otherwise keep every range that it has ever served.
   */
  private narrowLater(): void {
    if (this.isLingering) return
    this.isLingering = true
    const narrow = Effect.sync(() => {
      this.isLingering = false
      if (this.followed?.isWiderThan(this.wanted) === true) this.restartStream()
    })
    this.options.fork(inBackground(Effect.delay(narrow, lingerMillis)))
  }

  /** Replaces the stream by one that serves all open snapshots. */
  private restartStream(): void {
    const last = this.fiber
    this.stop()
    this.unfollowed.clear()
    if (this.log.snapshots.size === 0) return
    const followed = (this.followed = new FollowedChanges(this.wanted))
    for (const { trackedRanges } of this.log.snapshots)
      for (const tracked of trackedRanges.live) tracked.isFollowed = followed.missedBy(tracked) !== undefined
    const { ranges, version: from } = followed
    const changes = this.options.changes({ from, ranges, values: "before", progress: true, onlyReadable: true })
    const run = Stream.runForEachArray(changes, (all) => Effect.sync(() => this.receive(followed, all)))
    const end = (cause: Cause.Cause<StoreError>) =>
      Effect.sync(() => this.followed === followed && this.closeAll({ error: errorOf(cause) }))
    // A server limits how many streams a client may have. So the new stream starts only after the previous one has
    // ended.
    const steps = [Effect.yieldNow, last === undefined ? Effect.void : Fiber.await(last), run]
    const untilEnded = Effect.andThen(Effect.all(steps), Effect.failCause(Cause.empty))
    this.fiber = this.options.fork(Effect.exit(Effect.onError(untilEnded, end)))
  }

  /**
   * Adds the stream's changes to the undo log, and wakes the reads that wait for them. Restarts the stream after a gap,
   * or if it must follow more keys.
   */
  private receive(followed: FollowedChanges, changes: ReadonlyArray<Change>): void {
    let gap: Gap | undefined
    for (const change of changes) {
      if (this.followed !== followed) return
      if (change._tag === "Gap" && change.collections === undefined) {
        gap = change
        break
      }
      followed.add(change)
      if (change._tag === "Commit") this.add(change)
      else if (change._tag === "Gap") this.loseCollections(change)
      else this.expiring = Math.max(this.expiring, change.expiring ?? -1)
    }
    if (this.followed !== followed) return
    const halfOfLog = Math.ceil(this.options.backend.capabilities.limits.recentCommits / 2)
    this.expiring = Math.max(this.expiring, followed.version - halfOfLog + 1)
    let isTooNarrow = false
    for (const { trackedRanges, version } of this.log.snapshots)
      for (const tracked of trackedRanges.live) {
        if (tracked.isFollowed) tracked.knownUpTo = Math.max(tracked.knownUpTo, followed.version)
        else isTooNarrow ||= version < this.expiring
      }
    if (gap !== undefined) this.loseAfter(followed.version, gap.reason === "epoch" ? lostInEpoch() : lostInGap())
    if (gap !== undefined || isTooNarrow) this.restartStream()
    for (const wake of this.waiters) wake()
  }

  private loseCollections({ collections = [], from }: Gap): void {
    const loss = lostInGap()
    for (const snapshot of this.log.snapshots)
      for (const collection of collections) this.loseRange(snapshot, keysOfCollection(collection), loss, from)
  }

  /**
   * Called when the commits after `version` are missing. Only the ranges that have not got past `version` are lost. A
   * newer snapshot may need none of these commits, and an earlier stream may have brought them for some range.
   */
  private loseAfter(version: Version, loss: SnapshotLoss): void {
    for (const snapshot of this.log.snapshots) {
      snapshot.trackedRanges.loseAfter(version, loss)
      if (snapshot.trackedRanges.live.length === 0) this.close(snapshot, loss)
    }
  }
}

const hasEnded: SnapshotLoss = {
  get error() {
    return unavailable("This read belongs to a snapshot that has ended. Nothing was written.", { code: "SnapshotLost" })
  }
}

const errorOf = (cause: Cause.Cause<StoreError>): StoreError =>
  Option.getOrElse(Cause.findErrorOption(cause), () =>
    Cause.hasInterrupts(cause)
      ? closedError()
      : unavailable(`This read lost its snapshot, because the change stream ended. ${Cause.pretty(cause)}`, {
          code: "SnapshotLost"
        })
  )
