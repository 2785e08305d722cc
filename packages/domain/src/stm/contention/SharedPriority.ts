/**
 * Prevents starvation across processes. A transaction that keeps conflicting with other processes writes a
 * *priority cell*, which lists the keys and ranges that it needs. Other processes delay the commits that overlap them.
 * If two cells overlap, the cell that was written first goes first. This affects fairness, never correctness. Behind a
 * server, priority holds only between the processes of one user.
 *
 * A cell may also stand for a turn of a whole process (`Turn.ts`). Writers of its keys then wait for a turn.
 *
 * Measured in simulated time, with a store that is 1 ms away: a long transaction that competes with a busy writer in
 * another process commits after 193 ms. Without shared priority, it does not commit within 3 s.
 *
 * The cell of a dead process must not block the others forever. So the owner renews its cell. Another process removes a
 * cell that, by its own clock, has not changed for `priorityLease` plus the time of two commits of the owner. That
 * removal conflicts with a renewal in the meantime.
 *
 * An engine looks for cells only after another process has committed, and its own priority is no reason to poll them. So
 * a process that is alone pays only for writing and renewing its own cells.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { tracedCall } from "../client/storeSpans.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Cell, Entry, Range, ReadReply, ReadRequest, Write } from "../../core/commits/Commit.ts"
import { fromValue, priorityPrefixOf, type Footprint } from "../../core/commits/Footprint.ts"
import { Journal } from "../../core/commits/Journal.ts"
import { noReads, type Reads } from "../../core/commits/Reads.ts"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, type KeySpan, prefixEnd } from "../../core/keys/Key.ts"
import { placeholderStamp, stampBytes } from "../../core/keys/KeyCodec.ts"
import type { Value } from "../../core/values/Value.ts"
import type { StoreClient } from "../client/StoreClient.ts"
import type { LocalPriority } from "./LocalPriority.ts"

interface SeenCell {
  readonly key: Key
  readonly cell: Cell
  readonly client: string
  /** How long a commit of that client takes. */
  readonly commitMillis: number
  readonly footprint: Footprint
  /** When this engine first saw this version of the cell, by its monotonic clock. */
  readonly sinceNanos: bigint
}

interface Engine extends StoreClient {
  readonly groupCommit: { readonly batchMillis: number; noticeVersion(version: Version): void } | undefined
}

/** An attempt that takes at least this long is slow: only a few such attempts fit into `maxPriorityTime`. */
export const slowMillisOf = ({ options }: StoreClient): number => options.maxPriorityMillis / 10

/** Interval between two polls of the cells, in milliseconds. */
const pollMillis = 5

export class SharedPriority {
  private readonly engine: Engine
  private readonly localPriority: LocalPriority
  /** Commits a journal. Returns the version of the commit, or `undefined` after a conflict. */
  private readonly commit: (journal: Journal) => Effect.Effect<Version | undefined, StoreError>
  private readonly cellRange: KeySpan
  private seenCells = new Map<Key, SeenCell>()
  /** Like `seenCells`, but a failed read does not empty it. Otherwise no cell would become overdue on a lossy link. */
  private lastSeenCells = this.seenCells
  /** The turns that other processes have or want by a cell. */
  private foreignTurns: ReadonlyArray<Footprint> = []
  /** The store's version when the cells were last read. */
  private lastReadVersion: Version = -1
  /**
   * Whether the last read has found a cell of another process, or one that this engine has failed to remove. An own turn
   * counts, too. It shows that other processes compete, and a member that outlasts it must know of their cells.
   */
  private needsPolls = false
  private watching = false
  /** When `refreshAfter` has last read the cells, by the monotonic clock. */
  private refreshedMillis = -Infinity
  /** The cells of this engine. */
  private readonly ownCells = new Map<Key, "inUse" | "beingRemoved">()

  constructor(engine: Engine, localPriority: LocalPriority, commit: SharedPriority["commit"]) {
    this.engine = engine
    this.localPriority = localPriority
    this.commit = commit
    const start = priorityPrefixOf(engine.user)
    this.cellRange = { start, end: prefixEnd(start) }
  }

  /** For stores in memory: reads the cells if another engine has committed since the last time. */
  refreshSync(): void {
    const { engine } = this
    const sync = engine.sync!
    const version = sync.version
    if (version === engine.lastVersion || version === this.lastReadVersion) return
    this.lastReadVersion = version
    const entries = sync.range(this.cellRange)
    if (entries.length > 0 || this.seenCells.size > 0) this.updateSeen(entries, engine.clock.monotonicTimeNanosUnsafe())
  }

  /** For other stores: called when another process has committed. Watches the cells, unless it already does. */
  startWatching(): void {
    if (this.watching) return
    // The reply that has shown the foreign commit has also updated the read cache. If the cache knows that there are no
    // cells to watch, the store needn't be asked.
    const { readCache } = this.engine.backend
    if (!this.needsPolls && readCache?.range(this.cellRange)?.every(({ key }) => this.ownCells.has(key)) === true)
      return
    this.watching = true
    this.engine.fork(this.watch)
  }

  /**
   * Returns a read of the priority cells that a slow attempt must make before it commits, or `undefined` if none is
   * needed.
   *
   * A process learns of new cells from the responses to its commits. While a slow attempt runs, the process may commit
   * nothing else. The attempt's commit could then invalidate the reads of a transaction whose priority the process has
   * not seen yet.
   */
  refreshAfter(firstReadMillis: number | undefined): Effect.Effect<void, StoreError> | undefined {
    const { engine } = this
    if (firstReadMillis === undefined || this.watching) return undefined
    if (monotonicMillis(engine.clock) - Math.max(firstReadMillis, this.refreshedMillis) <= slowMillisOf(engine))
      return undefined
    return Effect.map(this.readCells(), () => void (this.refreshedMillis = monotonicMillis(engine.clock)))
  }

  /** Polls the cells as long as needed, and removes those that are overdue. */
  private readonly watch: Effect.Effect<void> = Effect.suspend(() =>
    Effect.matchEffect(this.readCells(), {
      onSuccess: (): Effect.Effect<void> => {
        if (this.needsPolls) return Effect.flatMap(Effect.sleep(pollMillis), () => this.watch)
        this.watching = false
        return Effect.void
      },
      onFailure: (): Effect.Effect<void> => {
        this.seenCells = new Map()
        this.publishFootprints()
        this.watching = false
        return Effect.void
      }
    })
  )

  /**
   * Reads the priority cells, and removes those that are overdue. The same round trip also performs the reads of
   * `request`.
   */
  readCells(request: ReadRequest = noReads): Effect.Effect<ReadReply, StoreError> {
    const before = this.lastReadVersion
    const { backend } = this.engine
    const read = backend.read({ ...request, ranges: [this.cellRange, ...request.ranges] })
    return Effect.tap(tracedCall(read, backend, "read"), (reply) => {
      // The response to a later call has come first.
      if (this.lastReadVersion > Math.max(before, reply.version)) return Effect.void
      this.lastReadVersion = reply.version
      // Tell the engine that the store has moved on. Otherwise a transaction that has waited for another process would
      // begin with the outdated state after this process's last commit.
      this.engine.groupCommit?.noticeVersion(reply.version)
      const now = this.engine.clock.monotonicTimeNanosUnsafe()
      this.updateSeen(reply.ranges[0]!, now)
      const overdue = [...this.seenCells.values()].filter(
        (seenCells) => Number(now - seenCells.sinceNanos) / 1e6 > this.leaseOf(seenCells)
      )
      return Effect.forEach(overdue, (other) => this.remove(other.key, other.cell), { discard: true })
    })
  }

  /**
   * Returns how long a cell may stay unchanged before others remove it. Each renewal takes a commit of the owner. If
   * the lease did not allow for that time, a process on a slow link would lose each priority, and starve.
   */
  private leaseOf({ commitMillis }: SeenCell): number {
    const { maxPriorityMillis, priorityLeaseMillis } = this.engine.options
    return priorityLeaseMillis + Math.min(2 * commitMillis, maxPriorityMillis)
  }

  private updateSeen(entries: ReadonlyArray<Entry>, now: bigint): void {
    const seenCells = new Map<Key, SeenCell>()
    for (const { cell, key } of entries) {
      const before = this.lastSeenCells.get(key)
      if (before?.cell.version === cell.version) seenCells.set(key, before)
      else {
        const content = fromValue(cell.value)
        if (content !== undefined) seenCells.set(key, { key, cell, ...content, sinceNanos: now })
      }
    }
    this.seenCells = this.lastSeenCells = seenCells
    this.publishFootprints()
    if (this.needsPolls) this.startWatching()
  }

  private publishFootprints(): void {
    this.needsPolls = [...this.seenCells.values()].some(
      ({ footprint, key }) => footprint.isTurn || !this.ownCells.has(key)
    )
    const foreign = [...this.seenCells.values()].filter(({ client }) => client !== this.engine.clientId)
    const priorities = foreign.filter(({ footprint }) => !footprint.isTurn)
    this.foreignTurns = foreign.map(({ footprint }) => footprint).filter(({ isTurn }) => isTurn)
    this.localPriority.setForeign(priorities.map(({ footprint, key }) => ({ reads: footprint, sharedKey: key })))
  }

  /**
   * Returns a hot range that contains one of the writes, and for which another process's priority cell holds or
   * requests a turn.
   */
  takenRangeOf(writes: ReadonlyArray<Write>): Range | undefined {
    if (this.foreignTurns.length === 0) return undefined
    return this.foreignTurns.find((turn) => turn.rangeWith(writes))?.rangeWith(writes)
  }

  /**
   * Whether another process's priority cell holds or requests a turn that overlaps `footprint`. The cell that was seen
   * last may have been removed meanwhile. So before it returns true, this reads the cells again.
   */
  isWanted(footprint: Footprint): Effect.Effect<boolean, StoreError> {
    const overlaps = () => this.foreignTurns.some((turn) => turn.overlapsFootprint(footprint))
    return overlaps() ? Effect.map(this.readCells(), overlaps) : Effect.succeed(false)
  }

  /**
   * Writes a priority cell, and waits until no earlier cell has a `contested` key. Then sets the `sharedKey` of `holder`,
   * which must `release` it. A returned key could be lost to an interruption, and its cell would be renewed forever. A
   * user who may only read can't write the cell, and gets no priority.
   */
  acquire(
    holder: { sharedKey?: Key | undefined },
    footprint: Footprint,
    contested: Footprint = footprint,
    reads: Reads = noReads
  ): Effect.Effect<void, StoreError> {
    const { clientId, groupCommit } = this.engine
    const value = footprint.toValue(clientId, Math.floor(groupCommit?.batchMillis ?? 0))
    return Effect.suspend(() => {
      let hasEnded = false
      let written: Key | undefined
      const writing = this.write(value, (key) => (hasEnded ? this.release(key) : (written = key)))
      const acquired = Effect.matchEffect(writing, {
        onSuccess: (key) => Effect.map(this.waitForEarlier(key, contested, reads), () => void (holder.sharedKey = key)),
        onFailure: (error) => (error.reason._tag === "Denied" ? Effect.void : Effect.fail(error))
      })
      return Effect.onExitPrimitive(acquired, () => {
        hasEnded = true
        if (written !== undefined && written !== holder.sharedKey) this.release(written)
        return undefined
      })
    })
  }

  /**
   * Writes a priority cell. If the caller is interrupted while the commit is in flight, the cell would block others
   * until its lease ends. So the commit runs in a fiber of the engine, which calls `onWritten` even if the caller is gone.
   */
  private write(value: Value, onWritten: (key: Key) => void): Effect.Effect<Key, StoreError> {
    return Effect.callback((resume) => {
      if (this.engine.isClosed) return resume(Exit.fail(this.engine.closedError()))
      const writing = Effect.gen({ self: this }, function* () {
        const journal = new Journal()
        const prefix = this.cellRange.start
        journal.append(prefix + placeholderStamp(0), { prefix, index: 0, suffix: "" }, value)
        // This commit reads nothing, so the store rejects it only if a new epoch has begun. The second try uses the new
        // epoch.
        const version = (yield* this.commit(journal)) ?? (yield* this.commit(journal)) ?? 0
        const key = prefix + stampBytes(version, 0)
        this.ownCells.set(key, "inUse")
        this.engine.fork(this.renew(key, { value, version }))
        onWritten(key)
        return key
      })
      // Only closing the store interrupts the engine's fibers, so the caller gets that error.
      const end = (exit: Exit.Exit<Key, StoreError>) =>
        Effect.sync(() => resume(Exit.hasInterrupts(exit) ? Exit.fail(this.engine.closedError()) : exit))
      this.engine.fork(Effect.onExit(writing, end), true)
    })
  }

  /**
   * Polls until no earlier cell overlaps `contested`. After the holder has released its cell, no process makes progress
   * until the next owner notices that it is first. So an owner near the front of the queue polls without a pause at
   * first, and an owner further back relies on the polls of `watch`. Behind a cell that this engine still uses, it
   * needs no polls.
   */
  private waitForEarlier(key: Key, contested: Footprint, reads: Reads): Effect.Effect<void, StoreError> {
    const earlier = () =>
      [...this.seenCells.values()].filter((other) => other.key < key && contested.overlapsFootprint(other.footprint))
    const isBehindOwn = () => earlier().some((other) => this.ownCells.get(other.key) === "inUse")
    return Effect.gen({ self: this }, function* () {
      for (let polls = 0; ; polls++) {
        // The first poll brings all of `reads` into the read cache. Each later poll keeps that cache up to date, so it
        // asks only for the contested keys again.
        yield* this.readCells(
          polls === 0 ? reads : { ...reads, keys: reads.keys.filter((each) => contested.has(each)) }
        )
        if (earlier().length === 0 || this.ownCells.get(key) !== "inUse") return
        yield* Effect.sleep(Math.min(Math.floor(polls / pollMillis), pollMillis))
        while (isBehindOwn() || (earlier().length > 2 && this.watching)) yield* Effect.sleep(pollMillis)
      }
    })
  }

  /** Renews a cell, which shows other processes that its owner is alive. */
  private renew(key: Key, cell: Cell): Effect.Effect<void, StoreError> {
    return Effect.flatMap(Effect.sleep(this.engine.options.priorityLeaseMillis / 4), () => {
      if (this.ownCells.get(key) !== "inUse") return Effect.void
      const journal = new Journal()
      journal.addRead(key, cell)
      journal.set(key, cell.value)
      return Effect.flatMap(this.commit(journal), (version) => {
        if (version !== undefined) return this.renew(key, { value: cell.value, version })
        this.ownCells.delete(key)
        return Effect.void
      })
    })
  }

  /** Removes a cell of this engine in the background, so that the transaction need not wait for that commit. */
  release(key: Key): void {
    this.ownCells.set(key, "beingRemoved")
    this.engine.fork(this.remove(key), true)
  }

  /** Removes all own cells before the store closes. Otherwise other processes would wait for `priorityLease`. */
  readonly close: Effect.Effect<void> = Effect.suspend(() => {
    const { grace, options } = this.engine
    const removals = Effect.forEach([...this.ownCells.keys()], (key) => this.remove(key))
    return Effect.ignore(grace.waitUnlessDown(Effect.timeoutOption(removals, options.priorityLeaseMillis)))
  })

  /**
   * Removes a cell. `overdue` is given for the cell of a process that seems dead. It goes into the read set, so that
   * the removal conflicts if the owner has renewed the cell meanwhile. The removal of an own cell reads nothing, so it
   * can share a batch with the commits that the cell has protected.
   */
  private remove(key: Key, overdue?: Cell): Effect.Effect<void> {
    const journal = new Journal()
    if (overdue !== undefined) journal.addRead(key, overdue)
    journal.delete(key)
    return Effect.map(
      Effect.orElseSucceed(this.commit(journal), () => undefined),
      (version) => {
        if (overdue !== undefined) return
        this.ownCells.delete(key)
        // The cell may still exist. The polls remove it once it is overdue.
        if (version === undefined) this.startWatching()
      }
    )
  }
}
