/**
 * The life of a transaction: `begin` an attempt, `run` its body, `commit`, and `retry` after a conflict. Each method
 * returns the rest of the transaction as an effect.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { itemsTakenBy } from "../../core/commits/TakenItems.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { Attempt } from "./Attempt.ts"
import { ForeignSignal } from "./defects.ts"
import { afterConflict } from "./afterConflict.ts"
import { checkReads, canCheckByRead, awaitDependencies, submit } from "./commitAsync.ts"
import { commitSync } from "../engine/commitSync.ts"
import { isSignal } from "../engine/signals.ts"
import { checkWriteFences } from "../engine/writeFences.ts"
import type { RunningTransaction } from "./RunningTransaction.ts"
import { isPauseNear } from "./withoutYield.ts"
import { enterAttempt } from "./enterAttempt.ts"
import { afterLockCheck } from "./afterLockCheck.ts"
import { type Fence, fencesOf } from "./LockFences.ts"
import { doubtSnapshot } from "./renewals.ts"
import { OnWait } from "./OnWait.ts"
import { refusalOfWait, waitForChange } from "./waitForChange.ts"
import { isPromise, returnedPromise } from "./promises.ts"
import { isTransient } from "../../backend/errors.ts"

type BodyExit<A, E> = Exit.Exit<A, E | StoreError>

/** The rest of a transaction. It may also fail with any error of the caller's retry policy. */
type Rest<A, R> = Effect.Effect<A, unknown, R>

export class RunLoop<A, E, R> {
  declare private readonly transaction: RunningTransaction
  declare private readonly body: Effect.Effect<A, E, R>
  declare private readonly fences: ReadonlyArray<Fence>

  constructor(transaction: RunningTransaction, body: Effect.Effect<A, E, R>) {
    this.transaction = transaction
    this.body = body
    this.fences = fencesOf(transaction.context, transaction.engine)
  }

  /** Begins an attempt. The caller must call `transaction.end`, however the effect ends. */
  begin(): Rest<A, R> {
    const { transaction } = this
    const attempt = new Attempt(transaction.engine, transaction)
    const last = transaction.attempt
    // Where entries expire all the time, each attempt of a reader would need a check, and would fail it.
    if (last?.mayMissRenewal === true && last.stale !== undefined && !last.journal.hasWrites) attempt.readTimeFirst()
    transaction.beginAttempt(attempt)
    return Effect.matchCauseEffect(this.run(attempt), {
      onSuccess: (value) =>
        this.afterBody(attempt, isPromise(value) ? returnedPromise.transaction() : Exit.succeed(value)),
      onFailure: (cause) => this.afterBody(attempt, Exit.failCause(cause))
    })
  }

  /**
   * Runs the body. The first attempt of a single operation calls it directly, which saves building a context. A retry
   * runs the operation as an effect, because a new epoch may require its collection to be opened again.
   */
  private run(attempt: Attempt): Effect.Effect<A, E | StoreError, R> {
    const { body, fences, transaction } = this
    const { context, fiber, number } = transaction
    if (number === 1 && transaction.consistsOf(body)) {
      if (fences.length === 0) return attempt.performAlone(body)
      return afterLockCheck(attempt, fences, () => attempt.perform(body.run, fiber, body.opening), body.firstReads)
    }
    enterAttempt(fiber, context, attempt)
    return fences.length === 0 ? body : afterLockCheck(attempt, fences, () => body)
  }

  /** Restores the caller's context, and chooses what follows: a commit, a retry, or a wait for a change. */
  private afterBody(attempt: Attempt, exit: BodyExit<A, E>): Rest<A, R> {
    const { transaction } = this
    const isBlocked = attempt.stale === undefined && attempt.isBlocked(exit)
    if (isBlocked) transaction.patience ??= "wanted"
    if (attempt.lastOperations !== undefined && attempt.active && attempt.stale === undefined)
      return Effect.matchCauseEffect(attempt.runLastOperations(), {
        onSuccess: () => this.afterBody(attempt, exit),
        onFailure: (cause) => this.afterBody(attempt, Exit.failCause(cause))
      })
    transaction.restoreContext()
    if (attempt.isDecided === true) return this.finish(attempt, exit)
    if (transaction.patience === "wanted") return this.outliveOutages(attempt, exit)
    if (attempt.stale !== undefined) return this.retry(attempt)
    attempt.hasBodyEnded = true
    if (!isBlocked) return this.commit(attempt, exit)
    if (attempt.engine.groupCommit === undefined) return this.retryAfterChange(attempt)
    return Effect.flatMap(awaitDependencies(attempt.engine, attempt), () =>
      attempt.stale === undefined ? this.retryAfterChange(attempt) : this.retry(attempt)
    )
  }

  // Commit -----------------------------------------------------------------------------------------------------------

  private commit(attempt: Attempt, exit: BodyExit<A, E>): Rest<A, R> {
    const { engine, fiber } = this.transaction
    // This attempt is neither stale nor blocked, so the signal is that of another one. The next attempt would get it again.
    if (Exit.isFailure(exit) && isSignal(exit.cause))
      return Exit.die(new ForeignSignal(attempt.label, Cause.squash(exit.cause)))
    if (attempt.mayMissRenewal === true) doubtSnapshot(engine, attempt)
    if (attempt.stale !== undefined) return this.retry(attempt)
    if (engine.groupCommit !== undefined) return this.commitToAsyncStore(attempt, exit)
    if (Exit.isFailure(exit)) return exit
    // If the scheduler paused this fiber right after the commit, an interruption could lose taken items or skip the
    // hooks. So a pause that is near happens before the commit.
    return isPauseNear(fiber) && (attempt.hooks !== undefined || itemsTakenBy(attempt) !== undefined)
      ? Effect.flatMap(Effect.yieldNow, () => this.commitInMemory(attempt, exit))
      : this.commitInMemory(attempt, exit)
  }

  /** Commits on a store in memory. First waits while a transaction with priority has read what this attempt writes. */
  private commitInMemory(attempt: Attempt, exit: BodyExit<A, E>): Rest<A, R> {
    const { transaction } = this
    const { engine } = transaction
    if (engine.isAnyPrioritized() && engine.localPriority.blocks(transaction, attempt.journal.writes())) {
      transaction.releaseKeys()
      return Effect.flatMap(engine.localPriority.changed, () => this.commitInMemory(attempt, exit))
    }
    const failure = commitSync(engine, attempt)
    if (failure !== undefined) return Exit.fail(failure)
    if (attempt.stale !== undefined) return this.retry(attempt)
    return this.finish(attempt, exit)
  }

  /**
   * Commits on a store that answers asynchronously. A result without writes, and also a failure, may rest on cached or
   * speculative reads. So it is returned only when the store has confirmed these reads.
   */
  private commitToAsyncStore(attempt: Attempt, exit: BodyExit<A, E>): Rest<A, R> {
    const { transaction } = this
    const { engine } = transaction
    if (Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause)) return exit
    attempt.active = false
    const writes = Exit.isSuccess(exit) && attempt.journal.hasWrites ? attempt.journal.writes() : []
    if (writes.length === 0 && !attempt.snapshot.needsCheck) {
      engine.stats.readOnly++
      engine.metrics.counted()
      return this.finish(attempt, exit)
    }
    if (writes.length === 0 && canCheckByRead(attempt)) {
      return Effect.flatMap(checkReads(attempt), () =>
        attempt.stale === undefined ? this.commitToAsyncStore(attempt, exit) : this.retry(attempt)
      )
    }
    if (writes.length > 0) checkWriteFences(attempt)
    if (attempt.stale !== undefined) return this.retry(attempt)
    return Effect.flatMap(submit(transaction, attempt, writes, exit), (resolution): Rest<A, R> => {
      switch (resolution._tag) {
        case "Committed":
          if (writes.length === 0) engine.stats.readOnly++
          transaction.committedAt = resolution.version
          transaction.reply = resolution
          return this.finish(attempt, exit)
        case "HeldBack":
          return Effect.flatMap(engine.localPriority.changed, () => this.commitToAsyncStore(attempt, exit))
        case "Stale":
          attempt.stale = resolution.stale
          return this.retry(attempt)
        case "Failed":
          return Exit.fail(resolution.error)
      }
    })
  }

  /** Called after the commit. Runs the effects given to `onCommit`, then ends with the body's result. */
  private finish(attempt: Attempt, exit: BodyExit<A, E>): Rest<A, R> {
    const { transaction } = this
    // Records the result for the time limit. The transaction has committed, so a timeout during its hooks must not report
    // a failure.
    if (transaction.progress !== undefined) transaction.progress.result = exit
    if (attempt.hooks === undefined || Exit.isFailure(exit)) return exit
    transaction.endAttempt()
    return Effect.andThen(transaction.runHooks(), exit)
  }

  // Retry ------------------------------------------------------------------------------------------------------------

  /** Starts the next attempt after a conflict. `afterConflict` first backs off, queues for keys or gets priority. */
  private retry(attempt: Attempt): Rest<A, R> {
    const { transaction } = this
    transaction.endAttempt()
    if (attempt.refusal !== undefined) return Exit.die(attempt.refusal)
    const prepared = transaction.withinNestedTimeouts(afterConflict(transaction, attempt))
    return Effect.flatMap(prepared, () => this.begin())
  }

  /**
   * Waits until something in the read set changes, as the body has asked, and starts the next attempt. All pending
   * commits that the attempt has read from must have an outcome.
   */
  private retryAfterChange(attempt: Attempt): Rest<A, R> {
    const { transaction } = this
    const refusal = refusalOfWait(attempt)
    if (refusal !== undefined) return Exit.die(refusal)
    transaction.engine.stats.waits++
    transaction.releaseAll()
    transaction.forgetLosses()
    const { engine } = transaction
    // Only a transaction that is exactly one operation joins a wait queue, where it would not see changes until it is the
    // first. A body of several operations may also wait for something else. A transaction under a lock must also notice
    // the loss of the lock.
    const mayQueue = this.fences.length === 0 && transaction.consistsOf(this.body)
    const turn = mayQueue ? engine.waitQueues.join(transaction) : undefined
    const changed = turn ?? transaction.withinNestedTimeouts(waitForChange(engine, attempt))
    const announced = Effect.withFiber((fiber) => {
      fiber.getRef(OnWait)?.()
      transaction.tally?.leave(transaction)
      return transaction.options.aroundWait?.(changed) ?? changed
    })
    return Effect.flatMap(announced, () => {
      transaction.startTime()
      transaction.endAttempt()
      transaction.number++
      transaction.reason = "retry"
      return this.begin()
    })
  }

  /** Goes on as `afterBody`, but from now on a transient error starts another attempt. */
  private outliveOutages(attempt: Attempt, exit: BodyExit<A, E>): Rest<A, R> {
    const { transaction } = this
    transaction.patience = "active"
    let hasFailed = false
    const rest = Effect.suspend(() => {
      if (!hasFailed) return this.afterBody(attempt, exit)
      transaction.number++
      return this.begin()
    })
    return transaction.engine.outages.retry(rest, (error) => {
      // The cast is right, because only `begin` sets it. An external transaction may fail after its commit.
      hasFailed = isTransient(error) && (transaction.attempt as Attempt).isDecided !== true
      if (hasFailed) transaction.forgetFailure()
      return hasFailed
    })
  }
}
