/**
 * Prevents starvation across processes. A transaction that keeps losing to other processes writes a *priority cell*,
 * which lists the keys and ranges that it needs. Other processes delay the commits that overlap them. If two cells
 * overlap, the cell that was written first goes first. This affects fairness, never correctness. Behind a server,
 * priority holds only between the processes of one user.
 *
 * Measured in simulated time, with a store that is 1 ms away: a long transaction beside a busy writer in another
 * process commits after 193 ms. Without shared priority, it does not commit within 3 s.
 *
 * The cell of a dead process must not block the others for ever. So the owner renews its cell, and another process
 * removes a cell that has not changed for `priorityLeaseMillis` and two commits of its owner, by its own clock. That
 * removal conflicts with a renewal in the meantime.
 *
 * An engine looks for cells only after another process has committed, so a process that is alone never pays for them.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { closedError } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { Cell, Entry } from "../../core/commits/Commit.ts"
import { fromValue, priorityPrefixOf, type Footprint } from "../../core/commits/Footprint.ts"
import { Journal } from "../../core/commits/Journal.ts"
import type { Version } from "../../core/commits/Version.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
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

/** An attempt is slow from this time on: only a few of them fit into `maxPriorityMillis`. */
export const slowMillisOf = ({ options }: StoreClient): number => options.maxPriorityMillis / 10

/** Interval between two reads of the cells while there are any, in milliseconds. */
const pollMillis = 5

/** How often the engine tries to remove its own cell. A removal conflicts if a last renewal was still in flight. */
const maxRemovals = 4

export class SharedPriority {
  private readonly engine: Engine
  private readonly localPriority: LocalPriority
  /** Commits a journal. Returns the version of the commit, or `undefined` after a conflict. */
  private readonly commit: (journal: Journal) => Effect.Effect<Version | undefined, StoreError>
  private readonly cells: { readonly start: Key; readonly end: Key }
  private seen = new Map<Key, SeenCell>()
  /** The store's version when the cells were last read. */
  private lastReadVersion: Version = -1
  private watching = false
  /** When `refreshAfter` has last read the cells, by the monotonic clock. */
  private refreshedMillis = -Infinity
  /** Cells of this engine that are in use. */
  private readonly own = new Set<Key>()
  /** Cells of this engine that are being removed. */
  private readonly beingRemoved = new Set<Key>()

  constructor(engine: Engine, localPriority: LocalPriority, commit: SharedPriority["commit"]) {
    this.engine = engine
    this.localPriority = localPriority
    this.commit = commit
    const start = priorityPrefixOf(engine.user)
    this.cells = { start, end: prefixEnd(start) }
  }

  /** For stores in memory: reads the cells if another engine has committed since the last time. */
  refreshSync(): void {
    const { engine } = this
    const sync = engine.sync!
    const version = sync.version
    if (version === engine.lastVersion || version === this.lastReadVersion) return
    this.lastReadVersion = version
    const entries = sync.range(this.cells)
    if (entries.length > 0 || this.seen.size > 0) this.updateSeen(entries, engine.clock.monotonicTimeNanosUnsafe())
  }

  /** For other stores: called when another process has committed. Watches the cells, unless it already does. */
  startWatching(): void {
    if (this.watching) return
    // The reply that has shown the foreign commit has also updated the read cache. If the cache knows that there are no
    // priority cells, the store needn't be asked.
    if (this.seen.size === 0 && this.engine.backend.readCache?.range(this.cells)?.length === 0) return
    this.watching = true
    this.engine.fork(this.watch)
  }

  /**
   * The commit of a slow attempt may be the first one of its process for long, and defeat a priority that it does not know.
   * So this returns a read of the cells, if an attempt has made its first read long ago.
   */
  refreshAfter(firstReadMillis: number | undefined): Effect.Effect<void, StoreError> | undefined {
    const { engine } = this
    if (firstReadMillis === undefined || this.watching) return undefined
    if (monotonicMillis(engine.clock) - Math.max(firstReadMillis, this.refreshedMillis) <= slowMillisOf(engine))
      return undefined
    return Effect.map(this.readCells, () => void (this.refreshedMillis = monotonicMillis(engine.clock)))
  }

  /** Reads the cells again and again while there are any, and removes those that are overdue. */
  private readonly watch: Effect.Effect<void> = Effect.suspend(() =>
    Effect.matchEffect(this.readCells, {
      onSuccess: (): Effect.Effect<void> => {
        if (this.seen.size > 0) return Effect.flatMap(Effect.sleep(pollMillis), () => this.watch)
        this.watching = false
        return Effect.void
      },
      onFailure: (): Effect.Effect<void> => {
        this.seen.clear()
        this.publishFootprints()
        this.watching = false
        return Effect.void
      }
    })
  )

  private readonly readCells: Effect.Effect<void, StoreError> = Effect.suspend(() =>
    Effect.flatMap(this.engine.backend.read({ keys: [], ranges: [this.cells] }), (reply) => {
      // A transaction that has waited for another process must not begin with what its own process wrote before.
      this.engine.groupCommit?.noticeVersion(reply.version)
      const now = this.engine.clock.monotonicTimeNanosUnsafe()
      this.updateSeen(reply.ranges[0]!, now)
      const overdue = [...this.seen.values()].filter((seen) => Number(now - seen.sinceNanos) / 1e6 > this.leaseOf(seen))
      return Effect.forEach(overdue, (other) => this.remove(other.key, other.cell), { discard: true })
    })
  )

  /** Each renewal takes a commit. Without time for that, a process on a slow link would lose each priority, and starve. */
  private leaseOf({ commitMillis }: SeenCell): number {
    const { maxPriorityMillis, priorityLeaseMillis } = this.engine.options
    return priorityLeaseMillis + Math.min(2 * commitMillis, maxPriorityMillis)
  }

  private updateSeen(entries: ReadonlyArray<Entry>, now: bigint): void {
    const seen = new Map<Key, SeenCell>()
    for (const { cell, key } of entries) {
      const before = this.seen.get(key)
      if (before?.cell.version === cell.version) seen.set(key, before)
      else {
        const content = fromValue(cell.value)
        if (content !== undefined) seen.set(key, { key, cell, ...content, sinceNanos: now })
      }
    }
    this.seen = seen
    this.publishFootprints()
    if (seen.size > 0) this.startWatching()
  }

  private publishFootprints(): void {
    const foreign = [...this.seen.values()].filter(({ client }) => client !== this.engine.clientId)
    this.localPriority.setForeign(foreign.map(({ footprint, key }) => ({ reads: footprint, sharedKey: key })))
  }

  /**
   * Writes a priority cell, and waits until no earlier cell has a `contested` key. Returns the cell's key, for `release`.
   * A user who may only read can't write the cell, and gets `undefined` and no priority.
   */
  acquire(footprint: Footprint, contested: Footprint = footprint): Effect.Effect<Key | undefined, StoreError> {
    const { clientId, groupCommit } = this.engine
    return Effect.matchEffect(this.write(footprint.toValue(clientId, Math.floor(groupCommit?.batchMillis ?? 0))), {
      onSuccess: (key) =>
        Effect.onError(this.waitForEarlier(key, contested), () => Effect.sync(() => this.release(key))),
      onFailure: (error) => (error.reason._tag === "Denied" ? Effect.undefined : Effect.fail(error))
    })
  }

  /**
   * Writes a priority cell. If the caller is interrupted while the commit is in flight, the cell would block others
   * until its lease ends. So the commit runs in a fiber of the engine, which removes the cell if the caller is gone.
   */
  private write(value: Value): Effect.Effect<Key, StoreError> {
    return Effect.callback((resume) => {
      if (this.engine.isClosed) return resume(Exit.fail(closedError()))
      let isAbandoned = false
      let written: Key | undefined
      const writing = Effect.gen({ self: this }, function* () {
        const journal = new Journal()
        const prefix = this.cells.start
        journal.append(prefix + placeholderStamp(0), { prefix, index: 0, suffix: "" }, value)
        // This commit reads nothing, so the store rejects it only if a new epoch has begun. The second try uses the new
        // epoch.
        const version = (yield* this.commit(journal)) ?? (yield* this.commit(journal)) ?? 0
        const key = (written = prefix + stampBytes(version, 0))
        this.own.add(key)
        this.engine.fork(this.renew(key, { value, version }))
        if (isAbandoned) this.release(key)
        return key
      })
      // Only closing the store interrupts the engine's fibers, so the caller gets that error.
      const end = (exit: Exit.Exit<Key, StoreError>) =>
        Effect.sync(() => resume(Exit.hasInterrupts(exit) ? Exit.fail(closedError()) : exit))
      this.engine.fork(Effect.onExit(writing, end), true)
      return Effect.sync(() => {
        isAbandoned = true
        // The fiber of a handler may be resumed, and then be interrupted before it goes on (`Turns.ts`).
        if (written !== undefined) this.release(written)
      })
    })
  }

  private waitForEarlier(key: Key, contested: Footprint): Effect.Effect<Key, StoreError> {
    return Effect.gen({ self: this }, function* () {
      while (true) {
        yield* this.readCells
        const earlier = [...this.seen.values()].some(
          (other) => other.key < key && contested.overlapsFootprint(other.footprint)
        )
        if (!earlier || !this.own.has(key)) return key
        yield* Effect.sleep(pollMillis)
      }
    })
  }

  /** Renews a cell, which shows other processes that its owner is alive. */
  private renew(key: Key, cell: Cell): Effect.Effect<void, StoreError> {
    return Effect.flatMap(Effect.sleep(this.engine.options.priorityLeaseMillis / 4), () => {
      if (!this.own.has(key)) return Effect.void
      const journal = new Journal()
      journal.addRead(key, cell)
      journal.set(key, cell.value)
      return Effect.flatMap(this.commit(journal), (version) => {
        if (version !== undefined) return this.renew(key, { value: cell.value, version })
        this.own.delete(key)
        return Effect.void
      })
    })
  }

  /**
   * Removes a priority cell of this engine in the background, so that the transaction returns without waiting for that
   * commit.
   */
  release(key: Key): void {
    this.own.delete(key)
    this.beingRemoved.add(key)
    this.engine.fork(this.removeOwn(key, maxRemovals))
  }

  /** Removes all own cells before the store closes. Otherwise other processes would wait for `priorityLeaseMillis`. */
  readonly close: Effect.Effect<void> = Effect.suspend(() => {
    const { grace, options } = this.engine
    const removals = Effect.forEach([...this.own, ...this.beingRemoved], (key) => this.removeOwn(key, maxRemovals))
    return Effect.ignore(grace.waitUnlessDown(Effect.timeoutOption(removals, options.priorityLeaseMillis)))
  })

  private removeOwn(key: Key, left: number): Effect.Effect<void, StoreError> {
    return Effect.flatMap(this.engine.backend.read({ keys: [key], ranges: [] }), ({ cells: [cell] }) => {
      if (cell === undefined || left === 0) return Effect.sync(() => void this.beingRemoved.delete(key))
      return Effect.andThen(this.remove(key, cell), this.removeOwn(key, left - 1))
    })
  }

  private remove(key: Key, cell: Cell): Effect.Effect<void> {
    const journal = new Journal()
    journal.addRead(key, cell)
    journal.delete(key)
    return Effect.ignore(this.commit(journal))
  }
}
