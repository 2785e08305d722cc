/**
 * Simulates the disk of a Raft node, with a speed and faults that the simulation controls.
 *
 * A separate mirror records what the storage has reported as durable (term, vote, and the term of every entry). The
 * rule "no vote and no acknowledgement before it is durable" is checked against it. So a node that answers too early is
 * found even if the write succeeds a moment later.
 */
import { Result } from "effect"
import type { HardState, Index, PersistWork, Restored, Term } from "../../../src/core/Types.ts"
import { type Done, type LogStorage, succeeded } from "../../../src/LogStorage.ts"
import { MemoryDisk } from "../../../src/MemoryLogStorage.ts"
import { splitCorruption, roundTripMeta, roundTripWork } from "./roundTrip.ts"
import type { EventQueue } from "./EventQueue.ts"
import type { SeededRandom } from "./Random.ts"
import type { Tally } from "./Tally.ts"

/** Speed of a disk: the range for the duration of one sync, and the bytes that add one microsecond to it. */
export interface DiskOptions {
  readonly syncMinMicros: number
  readonly syncMaxMicros: number
  readonly bytesPerMicro: number
  /** Probability that a chunk of a received snapshot is lost. */
  readonly chunksLost: number
}

/** The durable state of a node, as reported by its storage. */
export class DurableMirror {
  hardState: HardState = { term: 0, vote: undefined, commit: 0, recoverTo: 0 }
  /** Last index covered by a durable snapshot. */
  snapshotIndex: Index = 0
  lastIndex: Index = 0
  /** Terms of durable entries by index. Outdated above `lastIndex`. */
  private readonly terms: Array<Term> = []
  /** Terms of entries that were durable but have been unreadable since the last opening. */
  private readonly lostTerms = new Map<Index, Term>()

  reset({ corrupted, entries, hardState, snapshot, tail }: Restored): void {
    // If even the last entry's term is unknown, `lastIndex` decreases. Entries lost earlier stay lost.
    const lost = new Map(this.lostTerms)
    for (let index = 1; index <= this.lastIndex; index++) {
      const term = this.terms[index]
      if (term !== undefined) lost.set(index, term)
    }
    this.lostTerms.clear()
    for (const [index, term] of lost) {
      if (corrupted.some(({ from, to }) => from <= index && index <= to)) this.lostTerms.set(index, term)
    }
    this.hardState = hardState
    this.snapshotIndex = snapshot?.index ?? 0
    this.lastIndex = Math.max(this.snapshotIndex, tail?.index ?? 0)
    for (const entry of entries) {
      this.terms[entry.index] = entry.term
      if (entry.index > this.lastIndex) this.lastIndex = entry.index
    }
  }

  recordWrite({ entries, hardState, truncateFrom }: PersistWork): void {
    if (hardState !== undefined) this.hardState = hardState
    if (truncateFrom > 0) {
      this.lastIndex = Math.min(this.lastIndex, truncateFrom - 1)
      for (const index of this.lostTerms.keys()) if (index >= truncateFrom) this.lostTerms.delete(index)
    }
    for (const { index, term } of entries) {
      this.terms[index] = term
      this.lostTerms.delete(index)
      if (index > this.lastIndex) this.lastIndex = index
    }
  }

  recordSnapshot(index: Index, keepLog: boolean): void {
    if (index > this.snapshotIndex) this.snapshotIndex = index
    if (!keepLog || index > this.lastIndex) this.lastIndex = index
  }

  /** Term of an entry that was lost to corruption, if known. */
  lost(index: Index): Term | undefined {
    return this.lostTerms.size === 0 ? undefined : this.lostTerms.get(index)
  }

  /** True if the entry of this index and term is durable, on its own or in a snapshot. */
  holds(index: Index, term: Term): boolean {
    return index <= this.snapshotIndex || (index <= this.lastIndex && this.terms[index] === term)
  }
}

export class SimDisk {
  readonly memory: MemoryDisk
  mirror = new DurableMirror()
  private readonly events: EventQueue
  private readonly random: SeededRandom
  private readonly tally: Tally
  /** Store entries and snapshot descriptions as bytes. */
  private readonly asBytes: boolean
  private options: DiskOptions
  private slowFactor = 1
  private hungUntil = 0
  private syncing = false
  /** Increases with each crash, so that the end of an old sync is not counted for the new process. */
  private processNumber = 0
  /** Ends the current sync. */
  private release: (() => void) | undefined
  private inFlight = 0
  private backup: unknown
  private failing: "sync" | "full" = "sync"

  constructor(
    name: string,
    events: EventQueue,
    random: SeededRandom,
    tally: Tally,
    options: DiskOptions,
    asBytes = false
  ) {
    this.events = events
    this.random = random
    this.tally = tally
    this.asBytes = asBytes
    this.options = options
    this.memory = new MemoryDisk(name, { sync: "manual" })
  }

  /** Opens the disk for a new process of its node. Throws `LogStorageError`. */
  open(): LogStorage {
    const handle = this.memory.open()
    this.mirror.reset(handle.restored)
    return this.wrap(handle)
  }

  /** Wraps the handle: schedules a sync after every call, and records successes in the mirror. */
  private wrap(handle: LogStorage): LogStorage {
    const { asBytes, mirror } = this
    const after = <A>(done: Done<A>, success: () => void): Done<A> => {
      this.scheduleSync()
      return (result) => {
        if (Result.isSuccess(result)) success()
        done(result)
      }
    }
    const nothing = (): void => {}
    return {
      name: handle.name,
      durable: handle.durable,
      restored: splitCorruption(handle.restored, this.random),
      limits: handle.limits,
      persist: (works, done) =>
        handle.persist(
          asBytes ? works.map(roundTripWork) : works,
          after(done, () => works.forEach((work) => mirror.recordWrite(work)))
        ),
      storeChunk: (stage, chunk, done) => {
        // A chunk of a received snapshot need not be durable, so it may be lost before the install.
        if (stage === "arrived" && this.random.chance(this.options.chunksLost)) {
          this.tally.add("snapshotChunksLost")
          return done(succeeded)
        }
        handle.storeChunk(stage, chunk, after(done, nothing))
      },
      install: (install, done) =>
        handle.install(
          install,
          after(done, () => mirror.recordSnapshot(install.meta.index, install.keepLog))
        ),
      adopt: (meta, done) =>
        handle.adopt(
          asBytes ? roundTripMeta(meta) : meta,
          after(done, () => mirror.recordSnapshot(meta.index, true))
        ),
      readChunk: (request, done) => handle.readChunk(request, after(done, nothing)),
      readEntries: (range, done) => handle.readEntries(range, after(done, nothing)),
      close: (done) => handle.close(after(done, nothing))
    }
  }

  /** Starts a sync unless one is running. Calls that arrive meanwhile are included in the next one (group commit). */
  private scheduleSync(): void {
    if (this.syncing) return
    this.syncing = true
    const processNumber = this.processNumber
    // Wait until everything due now has run, so that all calls of a cycle share one sync.
    this.events.after(0, () => {
      if (processNumber === this.processNumber) this.startSync()
    })
  }

  private startSync(): void {
    const { bytesPerMicro, syncMaxMicros, syncMinMicros } = this.options
    this.inFlight = this.memory.pending
    let micros = this.random.between(syncMinMicros, syncMaxMicros) * this.slowFactor
    micros += this.memory.pendingBytes / bytesPerMicro
    if (this.slowFactor > 1) this.tally.add("diskSlow")
    const processNumber = this.processNumber
    let isFinished = false
    const finish = (): void => {
      if (isFinished || processNumber !== this.processNumber) return
      if (this.hungUntil > this.events.now) {
        this.tally.add("diskHung")
        return this.events.at(this.hungUntil, finish)
      }
      isFinished = true
      this.release = undefined
      this.syncing = false
      const count = this.inFlight
      this.inFlight = 0
      this.memory.sync(count)
      if (this.memory.pending > 0) this.scheduleSync()
    }
    this.release = finish
    this.events.after(micros, finish)
  }

  /** Number of calls that a crash may lose. */
  get pending(): number {
    return this.memory.pending
  }

  /**
   * Crashes the process. Synced data remains. Of the calls in flight, a random prefix reached the disk, like after a
   * partial write whose tail is removed when the log is opened again.
   */
  crash(): void {
    const pending = this.memory.pending
    const keep = this.random.below(pending + 1)
    if (pending > 0) {
      this.tally.add("crashInWrite")
      if (keep === 0) this.tally.add("writesLost")
      else if (keep < pending) this.tally.add("writeTorn")
    }
    this.abandonSync()
    this.memory.crash(keep)
  }

  private abandonSync(): void {
    this.processNumber++
    this.release = undefined
    this.syncing = false
    this.inFlight = 0
  }

  /** Makes syncs take `factor` times longer; 1 is normal. */
  slow(factor: number): void {
    this.slowFactor = factor
  }

  /** Lets no sync end before this time. */
  hang(untilMicros: number): void {
    this.hungUntil = untilMicros
  }

  /** Makes the next call fail permanently (fsyncgate): a failed sync, or no space left. */
  failNext(kind: "sync" | "full"): void {
    this.failing = kind
    this.memory.failNext(kind)
  }

  /** Counts a failure that the node has noticed. */
  countFailure(): void {
    this.tally.add(this.failing === "full" ? "diskFull" : "diskSyncFailed")
  }

  /** Ends slowness and hangs. A hanging sync ends soon. */
  heal(): void {
    this.slowFactor = 1
    this.hungUntil = 0
    this.release?.()
    this.options = { ...this.options, chunksLost: 0, syncMaxMicros: Math.min(this.options.syncMaxMicros, 10_000) }
  }

  /** Copies the durable state for `rollBack`. */
  keepBackup(): void {
    this.backup = this.memory.image()
  }

  /** Restores the last backup. The node must be down. Returns false if there is no backup. */
  rollBack(): boolean {
    if (this.backup === undefined) return false
    this.abandonSync()
    this.memory.restoreImage(this.backup)
    return true
  }

  /** Replaces the disk by an empty one. The node must be down. */
  wipe(): void {
    this.abandonSync()
    // The old disk's acknowledgements remain valid for the name that the node had.
    this.mirror = new DurableMirror()
    this.memory.wipe()
    this.backup = undefined
  }
}
