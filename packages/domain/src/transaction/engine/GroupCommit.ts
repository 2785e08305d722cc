/**
 * Sends commits to stores that answer asynchronously, many in one batch. Commits that arrive while a batch is in flight
 * form the next batch. If a reply is lost, the same requests are sent again with the same ids before anything else.
 *
 * - A new commit may have read something that an earlier commit of this process overwrites. The store would reject the
 *   new commit, so `enqueue` rejects it at once. It is never sent, and no transaction sees its writes.
 * - A notified transaction goes on at once, and may look at other commits of its batch. So all outcomes of a batch are
 *   recorded before any transaction is notified.
 * - `CommitUnknown` is reported only after the engine has tried to learn the outcome for `commitGraceMillis`.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import type { CommitRequest, Reply, Write } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import type { Version } from "../../core/commits/Version.ts"
import { closedError } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import type { AttemptState } from "./AttemptState.ts"
import { CommitThrottle } from "./CommitThrottle.ts"
import { SpeculativeReads } from "./SpeculativeReads.ts"
import { refusedError } from "./commitSync.ts"
import {
  checksOf,
  dependencyOf,
  isBatchRefused,
  nextBatchLength,
  overwrittenBy,
  PendingCommit,
  refusedCopy,
  type Resolution,
  separate,
  type Stale,
  tooManyQueued,
  unconfirmedReads,
  unknownCommit
} from "./PendingCommit.ts"
import type { StoreClient } from "./StoreClient.ts"

/** Backoff before an unanswered batch is sent again, in milliseconds. Doubles from the first value to the second. */
const firstResendMillis = 2
const maxResendMillis = 250

/** Backoff after an overloaded server has refused a batch, in milliseconds. */
const overloadBackoffMillis = 50

export class GroupCommit {
  private readonly engine: StoreClient
  readonly speculativeReads: SpeculativeReads = new SpeculativeReads()
  private queue: Array<PendingCommit> = []
  private inFlight: ReadonlyArray<PendingCommit> = []
  /**
   * Whether this process seems to have a single writer: the last batch had one commit, and no other commit arrived
   * while that batch was in flight.
   */
  private isAlone = false
  private sentNanos = 0n
  /** How long the last batches took on average, in milliseconds. */
  batchMillis = 0
  /**
   * Limits the batches and their waiting time when a server is overloaded. Only the store of a server has a throttle.
   */
  private readonly throttle: CommitThrottle | undefined
  private wakeSender: (() => void) | undefined = undefined
  /**
   * Sequences of commits whose outcome is unknown to this engine. A caller may still ask for these outcomes, so
   * `resolvedBelow` must not let the store forget them.
   */
  readonly unknownSequences: Set<number> = new Set()

  constructor(engine: StoreClient) {
    this.engine = engine
    const { maxQueueMillis } = engine.backend.capabilities
    this.throttle = maxQueueMillis === undefined ? undefined : new CommitThrottle(maxQueueMillis, engine.clock)
  }

  /**
   * Queues the commit of an attempt. Without writes, it only checks that what the attempt read is still valid. Returns
   * the conflict instead if an earlier commit has overwritten one of the reads.
   */
  enqueue(attempt: AttemptState, writes: ReadonlyArray<Write>, atMillis: number): PendingCommit | Stale {
    const { speculativeReads } = this
    this.noticeVersion(attempt.version)
    const reached = speculativeReads.moveToNewest(attempt)
    const overwritten =
      reached === "impossible" ? speculativeReads.findOverwritten(attempt.journal, attempt.snapshot) : reached
    if (typeof overwritten === "object") return overwrittenBy(overwritten)
    const pending = new PendingCommit(++speculativeReads.position, attempt.version, attempt.journal, writes)
    pending.atMillis = atMillis
    pending.opened = attempt.opened
    pending.durability = attempt.transaction.durability
    pending.lineage = reached === "moved" ? speculativeReads.lineage : undefined
    pending.isChained = attempt.snapshot.state === "speculative"
    return this.push(pending)
  }

  /**
   * Queues a commit of the engine itself. The commit is in no lineage, so transactions can't read its writes before
   * they are acknowledged.
   */
  enqueueJournal(journal: Journal): PendingCommit {
    return this.push(new PendingCommit(++this.speculativeReads.position, -1, journal))
  }

  private push(pending: PendingCommit): PendingCommit {
    if (this.engine.isClosed) {
      pending.resolve({ _tag: "Failed", error: closedError() })
      return pending
    }
    if (pending.writes.length > 0) this.speculativeReads.add(pending)
    this.throttle?.queued(pending)
    this.queue.push(pending)
    const wake = this.wakeSender
    this.wakeSender = undefined
    wake?.()
    return pending
  }

  /**
   * Called with each version that a reply of the store shows. A version beyond the lineage may belong to the batch in
   * flight. If no batch is in flight, another process has committed, and a new lineage begins at that version.
   */
  noticeVersion(version: Version): void {
    this.engine.noticeEpoch(version)
    const { lineage } = this.speculativeReads
    if (version > lineage.version && this.inFlight.length === 0) this.speculativeReads.restart(version)
  }

  /** The error for further commits if the queue is full, else `undefined`. */
  get overload(): StoreError | undefined {
    const max = this.engine.options.maxQueuedRequests
    return this.queue.length < max ? undefined : tooManyQueued(max, this.queue.length + 1)
  }

  /** Removes a commit that was not sent yet. Returns `false` if it is too late. */
  withdraw(pending: PendingCommit): boolean {
    if (pending.status !== "queued") return false
    this.queue.splice(this.queue.indexOf(pending), 1)
    this.recordOutcome(pending, { _tag: "Stale", stale: { keys: [], ranges: [], local: true } })
    this.notifyAll([pending])
    return true
  }

  /** Called when no more commits are sent. Those without an outcome fail. */
  close(): void {
    const { inFlight, queue } = this
    this.inFlight = this.queue = []
    for (const pending of inFlight)
      this.recordOutcome(pending, {
        _tag: "Failed",
        error: this.unknownError(pending, Exit.fail(closedError()))
      })
    for (const pending of queue) this.recordOutcome(pending, { _tag: "Failed", error: closedError() })
    this.notifyAll([...inFlight, ...queue])
  }

  /** Waits until the outcome of a commit is known. */
  awaitOutcome(pending: PendingCommit): Effect.Effect<void> {
    return Effect.callback<void>((resume) => {
      const wake = (): void => resume(Effect.void)
      pending.observe(wake)
      return Effect.sync(() => pending.unobserve(wake))
    })
  }

  /** Number of commits without an outcome. */
  get openCount(): number {
    return this.queue.length + this.inFlight.length
  }

  /** All commits up to this position have an outcome. */
  get settledPosition(): number {
    return ((this.inFlight[0] ?? this.queue[0])?.position ?? this.speculativeReads.position + 1) - 1
  }

  /** Returns the newest commit without an outcome, up to a position. */
  openUpTo(position: number): PendingCommit | undefined {
    const isEarlier = (pending: PendingCommit) => pending.position <= position
    return this.queue.findLast(isEarlier) ?? this.inFlight.findLast(isEarlier)
  }

  /**
   * The last commit of the batch in flight. If the store shows a version beyond the lineage, this commit's outcome
   * tells whether the batch or another process has made that version.
   */
  get newestSent(): PendingCommit | undefined {
    return this.inFlight[this.inFlight.length - 1]
  }

  // Sending -----------------------------------------------------------------------------------------------------------

  /** Sends batches as long as the store is open. */
  readonly run: Effect.Effect<never> = Effect.suspend(() =>
    Effect.forever(
      Effect.andThen(
        this.waitForCommits,
        Effect.suspend(() => this.sendBatch())
      ),
      { disableYield: true }
    )
  )

  /**
   * Waits until a commit is queued, and then until a turn of the event loop brings no further commit. So concurrent
   * transactions share a batch.
   *
   * A turn takes about a tenth of a commit on a Redis server. A single writer (`isAlone`) would pay that for nothing,
   * so its commit is sent without the wait if it is queued already.
   */
  private readonly waitForCommits: Effect.Effect<void> = Effect.suspend(() => {
    const { length } = this.queue
    if (length > 0) return this.isAlone && length === 1 ? Effect.void : this.waitWhileGrowing(length)
    const woken = Effect.callback<void>((resume) => {
      this.wakeSender = () => resume(Effect.void)
    })
    // `push` wakes the sender in the middle of a transaction's step, before that transaction observes its commit. So in
    // this case even a single writer waits for the next turn.
    return Effect.flatMap(woken, () => this.waitWhileGrowing(this.queue.length))
  })

  private waitWhileGrowing(before: number): Effect.Effect<void> {
    return Effect.flatMap(Effect.yieldNow, () => {
      const now = this.queue.length
      return now > before && now < this.engine.limits.batchRequests ? this.waitWhileGrowing(now) : Effect.void
    })
  }

  private sendBatch(): Effect.Effect<void> {
    if (this.throttle !== undefined) this.refuseLate(this.throttle)
    const { batch, requests } = this.makeBatch()
    if (batch.length === 0) return Effect.void
    const { stats } = this.engine
    stats.batches++
    stats.batchedRequests += batch.length
    this.sentNanos = this.engine.clock.monotonicTimeNanosUnsafe()
    return Effect.flatMap(Effect.exit(this.engine.backend.commit(requests)), (exit) => {
      if (Exit.isSuccess(exit) && exit.value.length === batch.length) {
        this.throttle?.answered(batch.length, Number(this.sentNanos) / 1e6, this.queue[0]?.queuedMillis)
        this.recordOutcomes(batch, exit.value)
        return Effect.void
      }
      const error = Option.getOrUndefined(Exit.findErrorOption(exit))
      if (error?.reason._tag === "Overloaded") {
        this.throttle?.refused(this.queue[0]?.queuedMillis)
        this.failAll(batch, () => error)
        return Effect.sleep(overloadBackoffMillis)
      }
      if (error !== undefined && error.reason._tag !== "CommitUnknown") {
        if (separate(batch, error, this.unknownSequences)) [this.queue, this.inFlight] = [[...batch, ...this.queue], []]
        else this.failAll(batch, () => error)
        return Effect.void
      }
      return this.resend(batch, requests, firstResendMillis, this.engine.clock.monotonicTimeNanosUnsafe())
    })
  }

  private refuseLate(throttle: CommitThrottle): void {
    const late = throttle.takeLate(this.queue)
    if (late.length === 0) return
    const error = throttle.backlog.tooLate("The commit")
    for (const pending of late) this.recordOutcome(pending, { _tag: "Failed", error })
    this.notifyAll(late)
  }

  private makeBatch(): { batch: ReadonlyArray<PendingCommit>; requests: ReadonlyArray<CommitRequest> } {
    const { engine } = this
    const resolvedBelow = this.resolvedBelow(engine.sequence + 1)
    const nowMillis = engine.clock.currentTimeMillisUnsafe()
    const batch: Array<PendingCommit> = []
    const requests: Array<CommitRequest> = []
    const refused: Array<PendingCommit> = []
    for (const pending of this.queue.splice(
      0,
      nextBatchLength(this.queue, engine.limits, this.throttle?.maxBatchLength)
    )) {
      // The store has begun a new epoch since this attempt began, so the attempt's schema numbers may be lost. The
      // store would not notice that if the commit has no reads, because such a commit gets the newest version as its
      // base. So the engine rejects the commit here.
      const isOfOldEpoch = pending.opened !== undefined && pending.opened !== engine.opened
      const checks = isOfOldEpoch ? { keys: [], ranges: [], local: false } : checksOf(pending, batch.length)
      if (!("reads" in checks)) {
        this.recordOutcome(pending, { _tag: "Stale", stale: checks })
        refused.push(pending)
        continue
      }
      const { atMillis, base, durability, writes } = pending
      if (writes.length > 0 && pending.sequence < 0) pending.sequence = ++engine.sequence
      pending.status = "sent"
      pending.batchIndex = batch.length
      batch.push(pending)
      requests.push({
        id: writes.length > 0 ? { client: engine.clientId, sequence: pending.sequence } : undefined,
        resolvedBelow,
        base: base >= 0 ? base : Math.max(engine.lastVersion, 0),
        atMillis: atMillis < 0 ? nowMillis : atMillis,
        ...checks,
        writes,
        durability
      })
    }
    // Some commits of the queue may have been refused above. Their transactions continue as soon as they are notified,
    // and must then see that this batch is in flight. So `inFlight` is set first.
    this.inFlight = batch
    if (refused.length > 0) this.notifyAll(refused)
    return { batch, requests }
  }

  /**
   * Returns the sequence below which the store may forget this client's outcomes. That is `next`, unless a recent
   * commit has an unknown outcome, for which its caller may still ask.
   */
  private resolvedBelow(next: number): number {
    let lowest = next
    const window = Math.floor(this.engine.limits.outcomesPerClient / 2)
    for (const sequence of this.unknownSequences) {
      if (sequence < next - window) this.unknownSequences.delete(sequence)
      else if (sequence < lowest) lowest = sequence
    }
    return lowest
  }

  /** Sends a batch again after its reply was lost, until every outcome is known or `commitGraceMillis` is over. */
  private resend(
    batch: ReadonlyArray<PendingCommit>,
    requests: ReadonlyArray<CommitRequest>,
    backoffMillis: number,
    sinceNanos: bigint
  ): Effect.Effect<void> {
    return Effect.flatMap(
      Effect.andThen(Effect.sleep(backoffMillis), Effect.exit(this.engine.backend.commit(requests))),
      (exit) => {
        if (Exit.isSuccess(exit) && exit.value.length === batch.length) return this.recordResent(batch, exit.value)
        const error = Option.getOrUndefined(Exit.findErrorOption(exit))
        if (error !== undefined && isBatchRefused(error))
          return this.recordResent(batch, Array(batch.length).fill(refusedCopy))
        const spentMillis = Number(this.engine.clock.monotonicTimeNanosUnsafe() - sinceNanos) / 1e6
        if (spentMillis < this.engine.options.commitGraceMillis) {
          return this.resend(batch, requests, Math.min(backoffMillis * 2, maxResendMillis), sinceNanos)
        }
        this.failAll(batch, (pending) => this.unknownError(pending, exit))
        return Effect.void
      }
    )
  }

  private unknownError(pending: PendingCommit, exit: Exit.Exit<unknown, unknown>): StoreError {
    const cause = Exit.isFailure(exit) ? { cause: Cause.squash(exit.cause) } : {}
    if (pending.sequence < 0) return unconfirmedReads(cause)
    this.unknownSequences.add(pending.sequence)
    return unknownCommit(this.engine.clientId, pending.sequence, cause)
  }

  /**
   * Like `recordOutcomes`, for a batch that was sent more than once. `TooOld` then rejects only this copy of a request,
   * and the first copy may have taken effect. So this asks the store for the outcome of each such request.
   */
  private recordResent(batch: ReadonlyArray<PendingCommit>, replies: ReadonlyArray<Reply>): Effect.Effect<void> {
    const { backend, clientId } = this.engine
    return Effect.flatMap(
      Effect.forEach(batch, (pending, i) => {
        const reply = replies[i]!
        if (reply._tag !== "TooOld" || pending.sequence < 0) return Effect.succeed(reply)
        return Effect.map(
          Effect.exit(backend.outcome({ client: clientId, sequence: pending.sequence })),
          (exit): Reply | StoreError => {
            if (Exit.isSuccess(exit) && exit.value._tag === "Committed") return exit.value
            if (Exit.isSuccess(exit) && exit.value._tag === "Rejected") return reply
            return this.unknownError(pending, exit)
          }
        )
      }),
      (resolved) => {
        this.recordOutcomes(batch, resolved)
        return Effect.void
      }
    )
  }

  // Outcomes ---------------------------------------------------------------------------------------------------------

  private recordOutcomes(batch: ReadonlyArray<PendingCommit>, replies: ReadonlyArray<Reply | StoreError>): void {
    this.inFlight = []
    this.isAlone = batch.length === 1 && this.queue.length === 0
    for (let i = 0; i < batch.length; i++) {
      const reply = replies[i]!
      const resolution: Resolution = StoreError.is(reply)
        ? { _tag: "Failed", error: reply }
        : this.resolutionOf(batch[i]!, reply)
      this.recordOutcome(batch[i]!, resolution)
    }
    this.notifyBatch(batch)
  }

  private failAll(batch: ReadonlyArray<PendingCommit>, error: (pending: PendingCommit) => StoreError): void {
    this.inFlight = []
    for (const pending of batch) this.recordOutcome(pending, { _tag: "Failed", error: error(pending) })
    this.notifyBatch(batch)
  }

  /**
   * Records how long a batch took, and notifies its transactions. `notifyAll` first rejects the queued commits that
   * have read from a failed commit.
   */
  private notifyBatch(batch: ReadonlyArray<PendingCommit>): void {
    const millis = Number(this.engine.clock.monotonicTimeNanosUnsafe() - this.sentNanos) / 1e6
    this.batchMillis += (millis - this.batchMillis) / 8
    this.engine.metrics.batch(batch.length, millis)
    this.notifyAll(batch)
  }

  private notifyAll(resolved: ReadonlyArray<PendingCommit>): void {
    const toNotify = resolved.slice()
    if (resolved.some((pending) => pending.status === "failed" && pending.wasRead)) {
      const kept: Array<PendingCommit> = []
      for (const pending of this.queue) {
        const lost = pending.reads.find((entry) => dependencyOf(entry)?.status === "failed")
        if (lost === undefined) kept.push(pending)
        else {
          this.recordOutcome(pending, { _tag: "Stale", stale: overwrittenBy({ key: lost.key }) })
          toNotify.push(pending)
        }
      }
      this.queue = kept
    }
    for (const pending of toNotify) pending.notifyObservers()
  }

  private resolutionOf(pending: PendingCommit, reply: Reply): Resolution {
    switch (reply._tag) {
      case "Committed":
        return reply
      case "Conflict":
        return {
          _tag: "Stale",
          stale: {
            keys: reply.keys,
            ranges: reply.ranges,
            local: reply.dependsOn !== undefined || this.isLocalSince(pending.base, reply.version)
          }
        }
      case "TooOld":
        this.engine.lastVersion = Math.max(this.engine.lastVersion, reply.version)
        this.engine.noticeEpoch(reply.version)
        return { _tag: "Stale", stale: { keys: [], ranges: [], local: false } }
      case "Refused":
        return { _tag: "Failed", error: refusedError(reply) }
    }
  }

  /** Whether only this engine has committed between two versions, as far as it knows. */
  isLocalSince(base: Version, now: Version): boolean {
    return this.engine.foreignVersion <= base && now <= this.engine.lastVersion + this.inFlight.length
  }

  private recordOutcome(pending: PendingCommit, resolution: Resolution): void {
    pending.resolve(resolution)
    if (pending.writes.length === 0) return
    if (resolution._tag === "Committed") {
      this.engine.recordCommit(resolution.version)
      this.engine.stats.commits++
      this.speculativeReads.committed(pending, resolution.version)
    } else this.speculativeReads.failed(pending)
  }
}
