/**
 * Commits an attempt as part of an *external transaction*: a SQL transaction of the user, in the database that also
 * holds the store. The engine makes the commit request, and the owner of the external transaction sends it. The request
 * takes effect with that transaction, or not at all.
 *
 * The request has an id like any other. So after a lost response, asking the store for that id gives the outcome of
 * both transactions. Asking also makes the store reject the request if it is still in flight. `transactExternally.ts`
 * makes one `ExternalCommit` for each attempt.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import { tracedCall } from "../client/storeSpans.ts"
import { sharedByCopies } from "../../backend/copies.ts"
import { refusedError } from "../../backend/refusedError.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { AskedId, CommitId, CommitRequest, Outcome, Reply } from "../../core/commits/Commit.ts"
import { rangeOf } from "../../core/commits/Reads.ts"
import type { Version } from "../../core/commits/Version.ts"
import { sendFenced } from "../store/moves/Forwarding.ts"
import { checksOf, PendingCommit, unknownCommit } from "../commits/PendingCommit.ts"
import { beforeCommit, isHeldBack, turnRuleOf } from "../contention/checks.ts"
import { contenderIn } from "../contention/Contender.ts"
import { type Engine, engineIn } from "../engine/Engine.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { type Abort, conflictOn, tooOld } from "../kernel/AbortReason.ts"
import { mayCommit, restartsAfter, workAfterBody } from "../kernel/Participant.ts"
import { restartExit } from "../kernel/bailouts.ts"
import { giveWay } from "./giveWay.ts"

const outcomeBackoffs = Schedule.min([Schedule.exponential("2 millis"), Schedule.spaced("250 millis")])

/**
 * Makes the ids of an engine's external commits. These commits reach the store in any order. Each batch of the engine
 * lets the store discard the outcomes of that client's lower sequence numbers, which an external commit may still need.
 * So external commits have a client id of their own.
 */
class ExternalIds {
  private readonly client: string
  private readonly window: number
  private sequence = 0
  /** The sequence numbers whose outcome the store must remember, in ascending order. */
  private readonly open = new Set<number>()

  constructor(engine: Engine) {
    this.client = `${engine.clientId}.x`
    this.window = engine.limits.outcomesPerClient
  }

  next(): { readonly id: CommitId; readonly resolvedBelow: number } {
    const sequence = ++this.sequence
    // The store keeps only `window` outcomes for a client, so a sequence number that far back is given up.
    this.open.add(sequence).delete(sequence - this.window)
    return { id: { client: this.client, sequence }, resolvedBelow: this.open.values().next().value! }
  }

  resolve({ sequence }: CommitId): void {
    this.open.delete(sequence)
  }
}

const idsByEngine = sharedByCopies("externalIds", () => new WeakMap<Engine, ExternalIds>())

/** Makes an effect as interruptible as the caller of the transaction is. */
type Restore = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.Effect<A, E, R>

/** The commit of one attempt. Call `prepare` after the body, and then `commit`. */
export class ExternalCommit {
  readonly attempt: Attempt
  private readonly engine: Engine
  private readonly restore: Restore
  private readonly ids: ExternalIds
  private prepared: Pick<CommitRequest, "reads" | "ranges" | "writes" | "turn"> | undefined = undefined
  private result: Exit.Exit<unknown> = Exit.void
  /** The id of the commit, once that is sent. */
  private sentId: AskedId | undefined = undefined
  private isAbandoned = false
  /** Runs after `abandon`. It may close the connection of the external transaction. */
  onAbandon: Effect.Effect<void> = Effect.void
  /** Why the attempt must neither commit nor run again. */
  failure: StoreError | undefined = undefined

  constructor(attempt: Attempt, restore: Restore) {
    const engine = engineIn(attempt)
    this.attempt = attempt
    this.engine = engine
    this.restore = restore
    this.ids = idsByEngine.get(engine) ?? new ExternalIds(engine)
    idsByEngine.set(engine, this.ids)
    // If some keys are hot, this attempt may become the trial run, from which `contention/` predicts what the
    // transaction needs in its turn. The turn queue uses the times of that run to plan when the next member of the turn
    // can begin, so they are recorded from here on.
    if (!engine.turnQueue.hotRanges.isEmpty) engine.contenderOf(attempt.transaction).beforeBody()
  }

  /** Ends the body after a deadlock or a serialization failure of the external transaction. That is a conflict. */
  conflict(cause: Error): Effect.Effect<never> {
    return this.abort({ _tag: "Conflict", keys: [], ranges: [], local: false, cause })
  }

  private abort(abortReason: Abort): Effect.Effect<never> {
    this.attempt.abort(abortReason)
    return restartExit
  }

  /**
   * Ends the attempt with the body's result, and builds its commit request. If the attempt must wait or run again, ends
   * the body with that bailout instead.
   */
  prepare(value: unknown): Effect.Effect<void, StoreError> {
    const { attempt, engine } = this
    if (this.failure !== undefined) return Effect.fail(this.failure)
    if (attempt.abortReason !== undefined) return restartExit
    if (attempt.isBlocked(Exit.void)) return attempt.retryExit
    const work = workAfterBody(attempt, true)
    if (work !== undefined) return Effect.flatMap(work, () => this.prepare(value))
    attempt.active = false
    this.result = Exit.succeed(value)
    // The attempt may have read the writes of pending commits. A request in a batch can be made to depend on those, but
    // this request is in no batch. So it waits until these commits have their outcomes.
    return Effect.flatMap(attempt.engine.reader.awaitDependencies!(attempt), () => {
      if (engine.isClosed) return Effect.fail(engine.closedError())
      attempt.checkEpoch()
      if (!mayCommit(attempt, attempt.journal.hasWrites)) return restartExit
      const pending = new PendingCommit(0, attempt.version, attempt.journal)
      const checks = checksOf(pending, [])
      if (!("reads" in checks)) return this.abort(checks)
      // The attempt may have to wait for a transaction with priority, or for a turn. The external transaction must not
      // stay open meanwhile, so the attempt ends and runs again later.
      if (isHeldBack(engine, attempt)) return this.abort(giveWay(attempt))
      const needsTurn = beforeCommit(engine, attempt, pending.writes)
      if (needsTurn !== undefined) return this.abort(needsTurn)
      // A request normally asks the store to reject it if another client has the turn on its keys. A member of a turn
      // must not ask for that. Its request has a client id of its own, so the store would take the member's own turn
      // for that of another client.
      const turn = contenderIn(attempt.transaction)?.turn === undefined ? turnRuleOf(engine, attempt) : undefined
      this.prepared = { ...checks, writes: pending.writes, turn }
      return Effect.void
    })
  }

  /** Whether the attempt has read or written the store. If not, the external transaction may use `commitAlone`. */
  get usesStore(): boolean {
    const { ranges, reads, writes } = this.prepared!
    return reads.length + ranges.length + writes.length > 0
  }

  /**
   * Commits by `send`, which must commit the external transaction if and only if the store accepts the request. Run it
   * uninterruptibly. Succeeds if both have committed. Otherwise neither has, unless the error is `CommitUnknown`.
   */
  commit<E>(send: (request: CommitRequest) => Effect.Effect<Reply, E>): Effect.Effect<void, E | StoreError> {
    return Effect.suspend(() => {
      const { id, resolvedBelow } = this.ids.next()
      const atMillis = this.engine.nowMillis(this.attempt.transaction.clock())
      this.attempt.transaction.roundTrips++
      const request = { id, resolvedBelow, base: this.base(), atMillis, ...this.prepared! }
      const sent = sendFenced(this.engine.backend, request, send)
      return Effect.onExit(this.settle({ ...id, minEpoch: this.engine.epoch }, sent), () =>
        Effect.sync(() => this.failure === undefined && this.ids.resolve(id))
      )
    })
  }

  /**
   * Like `commit`, but `sent` commits only the external transaction, without a request to the store. If its response is
   * lost, the store must be able to tell its outcome by `id`. `id` is `undefined` if the external transaction has
   * written nothing.
   */
  commitAlone<E>(id: AskedId | undefined, sent: Effect.Effect<unknown, E>): Effect.Effect<void, E | StoreError> {
    return this.settle(
      id,
      // The store sends no reply here, so a success is turned into one that `settle` understands.
      Effect.map(sent, (): Reply => ({ _tag: "Committed", version: this.base() }))
    )
  }

  /**
   * Called when the caller stops waiting. A commit that was not sent yet will never be sent. A commit that was sent may
   * still take effect.
   */
  abandon(): void {
    this.isAbandoned = true
    if (this.sentId === undefined || this.attempt.isDecided === true) return
    this.failure = unknownCommit(this.sentId.client, this.sentId.sequence)
    this.markDecided(Exit.fail(this.failure))
  }

  private base(): Version {
    const { attempt, engine } = this
    return attempt.version >= 0 ? attempt.version : Math.max(engine.lastVersion, engine.changedVersion, 0)
  }

  /** Runs `sent`, and acts on its reply. If no reply arrives, asks the store for the outcome. */
  private settle<E>(id: AskedId | undefined, sent: Effect.Effect<Reply, E>): Effect.Effect<void, E | StoreError> {
    return Effect.gen({ self: this }, function* () {
      if (this.isAbandoned) return yield* Effect.interrupt
      this.sentId = id
      const exit = yield* this.awaitResponse(tracedCall(sent, this.engine.backend, "commit"))
      if (Exit.isSuccess(exit)) return yield* this.accept(exit.value)
      if (id === undefined) return yield* Effect.failCause(exit.cause)
      const outcome = yield* this.outcomeOf(id)
      if (outcome._tag === "Committed") return this.committed(outcome.version)
      if (outcome._tag === "Rejected") return yield* Effect.failCause(exit.cause)
      this.failure = unknownCommit(id.client, id.sequence, { cause: Cause.squash(exit.cause) })
      this.markDecided(Exit.fail(this.failure))
      return yield* this.failure
    })
  }

  /**
   * Waits for the response to the commit. If the caller is interrupted, the commit may still take effect. So the wait
   * continues for half of the grace period. The other half is left for asking the store about the outcome.
   */
  private awaitResponse<E>(sent: Effect.Effect<Reply, E>): Effect.Effect<Exit.Exit<Reply, E>> {
    return Effect.gen({ self: this }, function* () {
      const fiber = yield* Effect.forkChild(sent, { startImmediately: true })
      const awaited = yield* Effect.exit(this.restore(Fiber.await(fiber)))
      if (Exit.isSuccess(awaited)) return awaited.value
      yield* Effect.timeoutOption(Fiber.await(fiber), this.engine.options.commitGraceMillis / 2)
      yield* Fiber.interrupt(fiber)
      return yield* Fiber.await(fiber)
    })
  }

  /**
   * Asks the store for an outcome until it responds. If it does not within the grace period, the outcome counts as
   * `Forgotten`.
   */
  private outcomeOf(id: AskedId): Effect.Effect<Outcome> {
    const asked = Effect.orDie(Effect.retry(this.engine.outcome(id), outcomeBackoffs))
    return Effect.map(
      Effect.timeoutOption(asked, this.engine.options.commitGraceMillis),
      Option.getOrElse((): Outcome => ({ _tag: "Forgotten" }))
    )
  }

  private accept(reply: Reply): Effect.Effect<void, StoreError> {
    switch (reply._tag) {
      case "Committed":
        return Effect.sync(() => this.committed(reply.version))
      case "Refused": {
        const error = refusedError(reply)
        return restartsAfter(this.attempt, error) ? restartExit : Effect.fail(error)
      }
      case "Conflict":
        this.notice(reply.version)
        if (reply.takenKey !== undefined) return this.abort({ _tag: "NeedsTurn", hotRanges: [rangeOf(reply.takenKey)] })
        return this.abort(conflictOn(reply, false))
      case "TooOld":
        this.notice(reply.version)
        return this.abort(tooOld)
    }
  }

  private committed(version: Version): void {
    const { attempt, engine } = this
    attempt.transaction.committedAt = version
    this.markDecided(this.result)
    engine.grace.noteResponse()
    engine.outages.owner.log.noteWrite(true)
    engine.stats.commits++
    engine.metrics.counted()
    this.notice(version)
  }

  /**
   * Records that the commit took effect, or may have. From here on the body must not run again, and a time limit must
   * not report that nothing was written.
   */
  private markDecided(result: Exit.Exit<unknown, StoreError>): void {
    this.attempt.isDecided = true
    this.attempt.transaction.result = result
  }

  /**
   * Notifies the engine of a version that an external commit has made or seen. The engine's read cache and lineage know
   * nothing of that commit. So they treat it like a commit of another process, and older cached data is not used any
   * more.
   */
  private notice(version: Version): void {
    const { engine } = this
    engine.changedVersion = Math.max(engine.changedVersion, version)
    engine.groupCommit?.noticeVersion(version)
    engine.sharedPriority.startWatching()
  }
}
