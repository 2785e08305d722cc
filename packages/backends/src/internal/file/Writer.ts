/**
 * Queues the commits of this process, and writes them to the store's file under the writer lease (`WriterQueue.ts`).
 * Commits that are in the queue by then share one SQLite transaction. Other work of the process can run between two
 * transactions.
 *
 * SQLite's own busy handler would block the event loop and can starve. So this waits for the file's lock with a timer,
 * and processes queue for the lease.
 */
import { randomInt } from "node:crypto"
import { performance } from "node:perf_hooks"
import * as Effect from "effect/Effect"
import type { CommitRequest, Reply } from "@weft/domain/core/commits/Commit"
import { epochOf, type Version } from "@weft/domain/core/commits/Version"
import { type Wanted, WaitingStreams } from "@weft/domain/core/machine/WaitingStreams"
import { commitUnknown, overloaded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { FileStore } from "./FileStore.ts"
import * as SqliteError from "./sqliteError.ts"
import { WriterQueue } from "./WriterQueue.ts"
import { ProcessSignals } from "./ProcessSignals.ts"

/** Time between two attempts to lock the file, in milliseconds. */
export const lockRetryMillis = 1

/** If commits wait for the file's lock for this long, a warning is logged once. In milliseconds. */
export const lockWarnMillis = 1000

/** Another process counts as active for this long after it was last noticed, in milliseconds. */
const foreignActiveMillis = 250

/**
 * The lease is given up after this many iterations of the event loop without a commit. A retried transaction needs
 * fewer iterations to commit again, even on a slow disk, where `GroupCommit.ts` waits 24 iterations before each batch.
 */
const maxIdleIterations = 40

/** Maximum number of requests in one transaction. It limits how long the event loop is blocked. */
const requestsPerTransaction = 2048

/** Maximum number of batches that wait to be written. The next one fails with `Overloaded`. */
export const maxWaitingBatches = 65_536

type Respond = (reply: Effect.Effect<ReadonlyArray<Reply>, StoreError>) => void

interface QueuedBatch {
  readonly requests: ReadonlyArray<CommitRequest>
  readonly respond: Respond
  /** Whether it needs a transaction of its own, because one with others has failed. */
  readonly isAlone?: boolean
}

export class Writer {
  /** The reason why the store has stopped, once it has. */
  stopReason: StoreError | undefined
  readonly store: FileStore
  private readonly signals: ProcessSignals
  private queue: Array<QueuedBatch> = []
  /** Set from one write to the next iteration of the event loop, so that other work can run in between. */
  private yieldHandle: NodeJS.Immediate | undefined
  private isScheduled = false
  private timer: NodeJS.Timeout | undefined
  private readonly waiters = new WaitingStreams()
  /** The store's version when the waiters were last woken. */
  private wokenAt: Version = -1
  private readonly writers: WriterQueue
  private isWatchingForIdle = false
  private idleIterations = 0
  /** When another process was last noticed, by its commit or its lock, and `FileStore.foreignBatches` at that time. */
  private othersSeenAt = -Infinity
  private foreignBatchesSeen = 0

  /** When this process first found the file locked, or 0, and whether it has logged a warning. */
  private lockedSince = 0
  private hasWarned = false
  private readonly warn: (message: string) => void
  /** A monotonic clock, in milliseconds. */
  private readonly now: () => number

  constructor(store: FileStore, pollMillis: number, warn: (message: string) => void, now = () => performance.now()) {
    this.store = store
    this.warn = warn
    this.now = now
    this.signals = new ProcessSignals(store.database.path, pollMillis, {
      changed: () => this.catchUp(),
      leaseFreed: () => this.leaseFreed()
    })
    this.writers = new WriterQueue(this.signals, randomInt(1, 2 ** 32))
  }

  /**
   * Whether the read cache is probably current: this process has the lease, or no other process was active lately. Otherwise
   * a transaction that starts from the read cache would probably conflict.
   */
  get isCurrent(): boolean {
    return (
      this.stopReason === undefined &&
      (this.writers.hasLockedFile || this.now() - this.othersSeenAt > foreignActiveMillis)
    )
  }

  /** Whether this process has the writer lease. */
  get hasLease(): boolean {
    return this.writers.hasLockedFile
  }

  /** Queues a batch. If the caller is interrupted, the batch may still take effect. */
  readonly commit = (requests: ReadonlyArray<CommitRequest>): Effect.Effect<ReadonlyArray<Reply>, StoreError> =>
    Effect.callback((resume) => {
      if (this.stopReason !== undefined) return resume(Effect.fail(this.stopReason))
      if (this.queue.length >= maxWaitingBatches) return resume(Effect.fail(queueFull(this.store.database.path)))
      this.queue.push({ requests, respond: resume })
      this.schedule()
    })

  /** Begins the epoch after that of `above`, unless the store is in a later one. Throws if the file is locked. */
  raiseEpoch(above: Version): void {
    if (this.stopReason !== undefined) throw this.stopReason
    const { store } = this
    const isNeeded = (): boolean => {
      store.refresh()
      return epochOf(store.version) <= epochOf(above)
    }
    store.raiseEpoch(isNeeded, above)
    this.signals.signalCommit()
    this.wakeWaiters()
  }

  /** Waits for a commit after `from` that matches `wanted`. Returns the version from which to continue. */
  waitForChange(from: Version, wanted: Wanted): Effect.Effect<Version> {
    return Effect.callback((resume) => {
      if (this.store.version !== from || this.stopReason !== undefined) return resume(Effect.succeed(from))
      const remove = this.waiters.add(from, wanted, (next) => resume(Effect.succeed(next)))
      if (this.waiters.size === 1 && this.signals.awaitChange()) this.catchUp()
      return Effect.sync(() => {
        remove()
        this.stopWaitingIfIdle()
      })
    })
  }

  private stopWaitingIfIdle(): void {
    if (this.waiters.size === 0) this.signals.stopAwaiting()
  }

  /** Explains a failed read. */
  readFailed(error: unknown): StoreError {
    return SqliteError.toStoreError(this.store.database.path, "be read", error)
  }

  /** Writes the queued commits, then closes the file. */
  async close(): Promise<void> {
    while (this.queue.length > 0 && this.stopReason === undefined) await new Promise((go) => setImmediate(go))
    const isHealthy = this.stopReason === undefined
    this.stop(SqliteError.stoppedError(this.store.database.path, "it was closed"))
    this.writers.close()
    this.signals.close()
    if (isHealthy) this.store.close()
    else this.store.database.close()
  }

  /** Writes the queued commits when the running code has ended, or in the next iteration of the event loop after a write. */
  private schedule(): void {
    // While this process waits for the lease, the timer will also write the new commits.
    if (this.timer !== undefined || this.yieldHandle !== undefined || this.isScheduled) return
    this.isScheduled = true
    queueMicrotask(() => {
      this.isScheduled = false
      if (this.timer === undefined) this.writeNext()
    })
  }

  private yieldToEventLoop(): void {
    this.yieldHandle ??= setImmediate(() => {
      this.yieldHandle = undefined
      if (this.timer === undefined) this.writeNext()
    })
  }

  private writeAfter(millis: number): void {
    this.timer ??= setTimeout(() => {
      this.timer = undefined
      this.writeNext()
    }, millis)
  }

  /**
   * Does the next piece of work: a checkpoint if one is due, or else one transaction with the queued batches. If
   * another process has the writer lease, it sets a timer instead.
   */
  private writeNext(): void {
    if (this.stopReason !== undefined) return
    if (this.queue.length > 0 || this.store.database.isCheckpointDue) this.yieldToEventLoop()
    if (this.store.database.isCheckpointDue) {
      this.checkpoint()
      return this.scheduleNext()
    }
    if (this.queue.length === 0) return
    const before = this.now()
    const millis = this.writers.millisToWait(before, before - this.othersSeenAt < foreignActiveMillis)
    if (this.signals.hasSyncFailed) return this.stop(syncFailedElsewhere(this.store.database.path))
    if (millis > 0) {
      this.signals.awaitLease()
      this.writeAfter(millis)
      // Reading the new commits now saves time when the lease comes. With a rollback journal, readers would delay the
      // writer.
      if (this.store.database.journal === "wal") this.catchUp()
      return
    }
    if (!this.store.database.files.areInPlace()) return this.stop(fileRemoved(this.store.database.path))
    const batches = this.takeBatches()
    // Counts the log rows that this process has written, to see below whether this transaction has added one.
    const ownBefore = this.store.seq - this.store.foreignBatches
    let replies: ReadonlyArray<ReadonlyArray<Reply>>
    try {
      replies = this.store.commit(batches.map(({ requests }) => requests))
    } catch (error) {
      return this.handleFailure(batches, error)
    }
    this.signals.signalCommit()
    this.lockedSince = 0
    const now = this.now()
    this.noticeOthers(now)
    this.writers.recordLock(now, this.store.seq - this.store.foreignBatches > ownBefore)
    for (let i = 0; i < batches.length; i++) batches[i]!.respond(Effect.succeed(replies[i]!))
    this.wakeWaiters()
    this.scheduleNext()
  }

  private scheduleNext(): void {
    if (this.queue.length > 0 || this.store.database.isCheckpointDue) this.schedule()
    else this.watchForIdle()
  }

  /** Another process has passed the lease on. If this one waits, it checks whether it is next. */
  private leaseFreed(): void {
    if (this.timer === undefined || this.queue.length === 0) return
    clearTimeout(this.timer)
    this.timer = undefined
    this.writeNext()
  }

  /** Gives up the lease if no commit arrives for `maxIdleIterations` of the event loop. */
  private watchForIdle(): void {
    // A batch may be queued and written between two checks below, so each write restarts the count.
    this.idleIterations = 0
    if (!this.writers.hasLease || this.isWatchingForIdle) return
    this.isWatchingForIdle = true
    const next = (): void => {
      if (this.stopReason !== undefined || !this.writers.hasLease) return void (this.isWatchingForIdle = false)
      this.idleIterations = this.queue.length > 0 ? 0 : this.idleIterations + 1
      if (this.idleIterations < maxIdleIterations) return void setImmediate(next)
      this.isWatchingForIdle = false
      this.writers.endLease()
    }
    setImmediate(next)
  }

  /** Runs between commits, so no commit waits for it. Acknowledged commits are safe whatever happens here. */
  private checkpoint(): void {
    const { database } = this.store
    this.signals.refresh()
    if (this.signals.hasSyncFailed) return this.stop(syncFailedElsewhere(database.path))
    try {
      database.checkpoint()
    } catch (error) {
      // Another process is doing it, or the disk is full. The log grows until the next attempt.
      if (SqliteError.severityOf(error) !== "fatal") return
      const why = error instanceof Error ? error.message : String(error)
      this.stop(SqliteError.stoppedError(database.path, `a checkpoint of its write-ahead log failed (${why})`))
    }
  }

  /**
   * Takes the batches of the next transaction from the queue: at least one, and at most `requestsPerTransaction`
   * requests.
   */
  private takeBatches(): ReadonlyArray<QueuedBatch> {
    let requests = 0
    let count = 0
    for (const { isAlone, requests: more } of this.queue) {
      if (count > 0 && (isAlone === true || requests + more.length > requestsPerTransaction)) break
      requests += more.length
      count++
    }
    return this.queue.splice(0, count)
  }

  /**
   * Deals with a transaction that has thrown. A busy file is tried again. A refusal fails the batches. Any other error
   * stops the store.
   */
  private handleFailure(batches: ReadonlyArray<QueuedBatch>, error: unknown): void {
    const { database } = this.store
    const severity = SqliteError.severityOf(error)
    try {
      database.rollback()
    } catch (second) {
      return this.stopWithUnknownOutcome(batches, second)
    }
    if (severity === "busy") {
      this.queue.unshift(...batches)
      this.othersSeenAt = this.now()
      this.writers.recordLockBusy()
      this.warnOfLongWait(this.othersSeenAt)
      return this.writeAfter(lockRetryMillis)
    }
    if (severity === "fatal") return this.stopWithUnknownOutcome(batches, error)
    const refusal = SqliteError.toStoreError(database.path, "commit", error)
    // If the error is a `StoreError` already, the store has refused one particular batch, for example because it reads
    // a corrupted cell. The other batches must not fail with it, so each is tried again alone.
    if (refusal === error && batches.length > 1)
      this.queue.unshift(...batches.map((batch) => ({ ...batch, isAlone: true })))
    else for (const { respond } of batches) respond(Effect.fail(refusal))
    this.scheduleNext()
  }

  private warnOfLongWait(now: number): void {
    if (this.lockedSince === 0) {
      this.lockedSince = now
      this.hasWarned = false
    }
    if (this.hasWarned || now - this.lockedSince < lockWarnMillis) return
    this.hasWarned = true
    this.warn(
      `${this.queue.length} commits on the store in ${this.store.database.path} have waited ${lockWarnMillis} ms for another process that holds the file's lock. They keep waiting. Check whether the disk of that process responds.`
    )
  }

  /** Stops the store after a write that may or may not have reached the disk. Its commits fail with `CommitUnknown`. */
  private stopWithUnknownOutcome(batches: ReadonlyArray<QueuedBatch>, error: unknown): void {
    const why = error instanceof Error ? error.message : String(error)
    for (const { respond, requests } of batches) {
      const id = requests.find((request) => request.id !== undefined)?.id
      const failure =
        id === undefined
          ? SqliteError.toStoreError(this.store.database.path, "commit", error)
          : commitUnknown(
              `The store in ${this.store.database.path} failed during a commit: ${why}. The commit may or may not have taken effect. Open the store again and ask for its outcome.`,
              { client: id.client, sequence: id.sequence }
            )
      respond(Effect.fail(failure))
    }
    this.stop(SqliteError.stoppedError(this.store.database.path, why))
  }

  private stop(why: StoreError): void {
    this.stopReason ??= why
    for (const { respond } of this.queue.splice(0)) respond(Effect.fail(this.stopReason))
    this.wakeWaiters()
  }

  private noticeOthers(now: number): void {
    if (this.store.foreignBatches === this.foreignBatchesSeen) return
    this.foreignBatchesSeen = this.store.foreignBatches
    this.othersSeenAt = now
  }

  /** Applies the commits of other processes and wakes everything that waits for a change. */
  private catchUp(): void {
    if (this.stopReason !== undefined) return
    const { database } = this.store
    if (!database.files.areInPlace()) return this.stop(fileRemoved(database.path))
    this.signals.refresh()
    if (this.signals.hasSyncFailed) return this.stop(syncFailedElsewhere(database.path))
    try {
      if (database.lastSeq() !== this.store.seq) {
        database.begin()
        try {
          this.store.refresh()
        } finally {
          database.rollback()
        }
      }
    } catch (error) {
      if (SqliteError.isBusy(error)) return
      const why = error instanceof Error ? error.message : String(error)
      const what = `it cannot read the commits of other processes (${why})`
      return this.stop(SqliteError.stoppedError(database.path, what, "Run an integrity check."))
    }
    this.noticeOthers(this.now())
    // Compares with `wokenAt`, because a read may have applied the new commits already, without waking the waiters.
    if (this.store.version !== this.wokenAt) this.wakeWaiters()
  }

  private wakeWaiters(): void {
    this.wokenAt = this.store.version
    if (this.stopReason === undefined) this.waiters.notify(this.store.recent)
    else this.waiters.wakeAll()
    this.stopWaitingIfIdle()
  }
}

const fileRemoved = (path: string): StoreError =>
  SqliteError.stoppedError(path, "its file was removed or replaced", "Acknowledged commits are in the old file.")

const syncFailedElsewhere = (path: string): StoreError =>
  SqliteError.stoppedError(
    path,
    "a sync of the file failed in another process",
    "Acknowledged commits are safe, but releases of locks that were not synced yet may be lost."
  )

const queueFull = (path: string): StoreError =>
  overloaded(
    `Too many commits are waiting to be written to the store in ${path} (maxWaitingBatches is ${maxWaitingBatches}, in batches). This one was not written. Try again later.`,
    { limit: "maxWaitingBatches", max: maxWaitingBatches }
  )
