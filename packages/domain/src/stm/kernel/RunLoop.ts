/**
 * The lifecycle of a transaction. Begin here, and then read `AbortReason`, `Participant`, `EngineParts` and `Attempt`.
 *
 * A store holds cells: keys with a value, and with the version of the commit that wrote it. A commit of this process
 * is pending until the store has responded.
 *
 * Transactions are optimistic. A transaction runs its *body* in an *attempt*. The attempt reads one snapshot of the
 * store, and notes all its reads and writes in a journal. At the commit, the store applies the writes if and only if all
 * reads are still valid. That check makes transactions serializable. An attempt that does not commit has changed nothing,
 * so the body can always run again.
 *
 *     begin ──▶ body ──▶ commit ──▶ finish: the effects of `onCommit`, then the result
 *       ▲         │         │
 *       │         ▼         ▼
 *       └──────── an abort
 *
 * A body is an Effect, and uses the store through operations: synchronous functions over a `TxView`. If an operation
 * needs data that is not in memory, the reader fetches it, and only that operation runs again. A body that only reads, or
 * that fails, goes through `commit`, too: it writes nothing, but its outcome may depend on reads that need a check.
 *
 * Unless it is interrupted or its store fails, an attempt that gives no result has one abort reason:
 *
 *     reason      because                                  and then
 *     Conflict    another commit has changed a read        the caller's Schedule decides; then a turn, at last priority
 *     StaleRead   a read from a cache was outdated         runs again, and asks the store first
 *     NeedsTurn   it has used hot data outside its turn    waits for a turn of its process, and runs again in it
 *     Restart     what Weft has relied on no longer holds  runs again, after the reason's `first`
 *     Wait        the body has called `Tx.retry`           runs again when one of its reads changes
 *     Refused     the body has broken a rule               dies
 *     TooLarge    its writes have passed a limit           fails
 *
 * `StaleRead`, `NeedsTurn` and `Restart` are *free*: they are not the caller's doing, so they never ask the caller's
 * Schedule. If a value from the cache turns out to be outdated, the process can't tell whether it changed before or
 * during the attempt. The first time, this counts as a `StaleRead`. The next attempt takes its snapshot from the
 * store, so any later change is a real conflict. After `maxRestarts` restarts in a row, the transaction fails with an
 * error that is not transient. A `Wait` resets the count of restarts, and allows one more `StaleRead`.
 *
 * A transaction is a reader until it writes. If a reader is long, or has had to run again twice because of other
 * commits, it holds its snapshot: its version stays readable, whatever others commit. So a reader always ends, asks
 * no Schedule, and never gets priority.
 *
 * An error of the store ends the transaction, unless it has waited before, or its caller wants it to retry in outages.
 * Such a transaction begins again after a transient error and a backoff (`retryInOutages`).
 *
 * The kernel knows no kind of store, and nothing that is built on transactions:
 * - The engine's parts read, commit, manage contention and wait (`EngineParts.ts`).
 * - Features join a transaction, and this loop calls their hooks (`Participant.ts`).
 * - A nested transaction is a branch of an attempt, and never comes here (`branch.ts`).
 *
 * Each method below returns the rest of the transaction as an effect.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { isTransient } from "../../backend/errors.ts"
import { isPromise, returnedPromise } from "../../backend/input/promises.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Attempt } from "./Attempt.ts"
import { ForeignBailout } from "./defects.ts"
import { type Abort, type AbortReason, type OutdatedRead, wait } from "./AbortReason.ts"
import { committed, type Committer } from "./EngineParts.ts"
import { mayCommit, workAfterBody, workBeforeBody } from "./Participant.ts"
import { tooManyRestarts } from "./refusals.ts"
import type { RunningTransaction } from "./RunningTransaction.ts"
import { isBailout } from "./bailouts.ts"

/** The maximum number of restarts in a row. A transaction may need one for each collection that it uses. */
export const maxRestarts = 256

type BodyExit<A, E> = Exit.Exit<A, E | StoreError>

/** The rest of a transaction. It may also fail with any error of the caller's retry policy. */
type Continuation<A, R> = Effect.Effect<A, unknown, R>

export class RunLoop<A, E, R> {
  declare private readonly transaction: RunningTransaction
  declare private readonly body: Effect.Effect<A, E, R>
  /** The restarts since the last abort of another kind. */
  private restarts = 0
  /** Whether an outdated read has been excused as a `StaleRead` since the last wait. Only one is. */
  private hadStaleRead = false

  constructor(transaction: RunningTransaction, body: Effect.Effect<A, E, R>) {
    this.transaction = transaction
    this.body = body
  }

  /** Begins an attempt. The caller must call `transaction.end`, however the effect ends. */
  begin(): Continuation<A, R> {
    const { transaction } = this
    const attempt = transaction.beginAttempt()
    transaction.engine.stats.attempts++
    transaction.contender?.beforeBody()
    if (transaction.directOperation === undefined) transaction.guard.enter(attempt)
    const work = workBeforeBody(attempt)
    const body = work === undefined ? this.runBody(attempt) : Effect.flatMap(work, () => this.runBody(attempt))
    return Effect.matchCauseEffect(body, {
      onSuccess: (value) =>
        this.afterBodyWithFrame(attempt, isPromise(value) ? returnedPromise.transaction() : Exit.succeed(value)),
      onFailure: (cause) => this.afterBodyWithFrame(attempt, Exit.failCause(cause))
    })
  }

  /**
   * Like `afterBody`, and adds the stack frame of the user's function to a failure. Only the first attempt's
   * continuation is wrapped, because it includes all later attempts. Wrapping the whole transaction instead would slow
   * an in-memory transaction by a tenth.
   */
  private afterBodyWithFrame(attempt: Attempt, exit: BodyExit<A, E>): Continuation<A, R> {
    const { number, options } = this.transaction
    const rest = this.afterBody(attempt, exit)
    const hasSucceeded = rest === exit && exit._tag === "Success"
    return hasSucceeded || number > 1 ? rest : (options.definition?.around(rest) ?? rest)
  }

  private runBody(attempt: Attempt): Effect.Effect<A, E | StoreError, R> {
    const operation = this.transaction.directOperation
    // The cast is right, because that operation is the body.
    return operation === undefined ? this.body : (attempt.performAlone(operation) as Effect.Effect<A, StoreError>)
  }

  /** Restores the caller's context, and chooses what follows. */
  private afterBody(attempt: Attempt, exit: BodyExit<A, E>): Continuation<A, R> {
    const { transaction } = this
    const isBlocked = attempt.abortReason === undefined && attempt.isBlocked(exit)
    if (isBlocked) transaction.outageRetries ??= "wanted"
    const work = workAfterBody(attempt, !isBlocked && Exit.isSuccess(exit))
    if (work !== undefined)
      return Effect.matchCauseEffect(work, {
        onSuccess: () => this.afterBody(attempt, exit),
        onFailure: (cause) => this.afterBody(attempt, Exit.failCause(cause))
      })
    transaction.restoreContext()
    transaction.contender?.afterBody()
    transaction.engine.reader.closeSnapshot(attempt.snapshot)
    if (attempt.isDecided === true) return this.finish(attempt, exit)
    if (transaction.outageRetries === "wanted") return this.retryInOutages(attempt, exit)
    if (attempt.abortReason !== undefined) return this.afterAbort(attempt, attempt.abortReason)
    attempt.hasBodyEnded = true
    if (isBlocked) return this.waitForChange(attempt)
    if (Exit.isFailure(exit)) {
      // A bailout of this attempt would have come with an abort or a wait, and there is neither. So the bailout
      // belongs to another attempt, and has leaked into this body. Running the body again would only meet it again.
      if (isBailout(exit.cause)) return Exit.die(new ForeignBailout(attempt.label, Cause.squash(exit.cause)))
      if (Cause.hasInterruptsOnly(exit.cause)) return exit
    }
    return this.commit(attempt, exit)
  }

  private commit(attempt: Attempt, exit: BodyExit<A, E>): Continuation<A, R> {
    const isWriting = Exit.isSuccess(exit) && attempt.journal.hasWrites
    if (!mayCommit(attempt, isWriting)) return this.afterAbort(attempt, attempt.abortReason!)
    const outcome = attempt.engine.committer.commit(attempt, exit)
    return outcome === committed ? this.finish(attempt, exit) : this.awaitCommit(attempt, exit, outcome)
  }

  private awaitCommit(
    attempt: Attempt,
    exit: BodyExit<A, E>,
    outcome: ReturnType<Committer["commit"]>
  ): Continuation<A, R> {
    return Effect.flatMapEager(outcome, (isCommitted) =>
      isCommitted ? this.finish(attempt, exit) : this.commit(attempt, exit)
    )
  }

  private finish(attempt: Attempt, exit: BodyExit<A, E>): Continuation<A, R> {
    const { transaction } = this
    transaction.result = exit
    if (attempt.hooks === undefined || Exit.isFailure(exit)) return exit
    transaction.endAttempt()
    transaction.contender?.releaseAll()
    return Effect.andThen(transaction.runHooks(), exit)
  }

  // Abort reasons ----------------------------------------------------------------------------------------------------

  private afterAbort(attempt: Attempt, found: Abort): Continuation<A, R> {
    const { transaction } = this
    transaction.endAttempt()
    const abortReason = (attempt.abortReason =
      found._tag === "Conflict" ? this.classifyConflict(attempt, found) : found)
    switch (abortReason._tag) {
      case "Conflict":
      case "StaleRead":
        this.restarts = 0
        return this.beginAfter(
          abortReason,
          transaction.engine.contenderOf(transaction).afterConflict(attempt, abortReason)
        )
      case "NeedsTurn":
        return this.beginAfter(
          abortReason,
          transaction.engine.contenderOf(transaction).waitForTurn(attempt, abortReason)
        )
      case "Restart": {
        if (++this.restarts > maxRestarts)
          return Exit.fail(tooManyRestarts(attempt.label, abortReason.reason, maxRestarts))
        // The cast is right, because this fiber has the services of the caller.
        const first = (abortReason.first ?? Effect.void) as Effect.Effect<void, StoreError>
        return this.beginAfter(abortReason, transaction.contender?.beforeRestart(first) ?? first)
      }
      case "Refused":
        return Exit.die(abortReason.defect)
      case "TooLarge":
        return Exit.fail(abortReason.error)
    }
  }

  /** Finds out whether a changed read is a real conflict. */
  private classifyConflict(attempt: Attempt, conflict: OutdatedRead): Abort {
    for (const participant of this.transaction.participants) {
      const restart = participant.onConflict?.(conflict)
      if (restart !== undefined) return restart
    }
    if (this.hadStaleRead || attempt.engine.reader.hasGuessed?.(attempt, conflict) !== true) return conflict
    this.hadStaleRead = true
    return { ...conflict, _tag: "StaleRead" }
  }

  private waitForChange(attempt: Attempt): Continuation<A, R> {
    const { engine } = attempt
    // If the attempt has read from a commit that fails, no change of the store would wake it.
    return Effect.flatMap(engine.reader.awaitDependencies?.(attempt) ?? Effect.void, () => {
      if (attempt.abortReason !== undefined) return this.afterAbort(attempt, attempt.abortReason)
      engine.stats.waits++
      this.resetContention()
      return this.beginAfter(wait, engine.waitForChange(attempt))
    })
  }

  /** Continues as `afterBody`, but from now on a transient error starts another attempt. */
  private retryInOutages(attempt: Attempt, exit: BodyExit<A, E>): Continuation<A, R> {
    const { transaction } = this
    transaction.outageRetries = "active"
    let hasFailed = false
    const rest = Effect.suspend(() => (hasFailed ? this.begin() : this.afterBody(attempt, exit)))
    return transaction.engine.outages.retry(rest, (error) => {
      // The body must not run again if it may have committed already. That can happen with a commit together with the
      // user's SQL, where an error may still follow the commit.
      hasFailed = isTransient(error) && transaction.attempt!.isDecided !== true
      if (!hasFailed) return false
      transaction.endAttempt()
      transaction.committedAt = -1
      transaction.result = undefined
      this.resetContention()
      return true
    })
  }

  /**
   * Called before a wait for a change, or for the end of an outage. Forgets the conflicts so far, and gives up any
   * priority or turn. The transaction is not being starved by others during such a wait, and they must not wait for it.
   */
  private resetContention(): void {
    const { transaction } = this
    transaction.contender?.reset()
    transaction.keepsSnapshot = transaction.options.readOnly === true
    this.restarts = 0
    this.hadStaleRead = false
  }

  private beginAfter(abortReason: AbortReason, pause: Effect.Effect<void, unknown>): Continuation<A, R> {
    const { transaction } = this
    const wrapped = transaction.participants.reduceRight(
      (inner, participant) => participant.aroundWait?.(inner, abortReason) ?? inner,
      pause
    )
    return Effect.flatMap(wrapped, () => {
      transaction.lastAbortReason = abortReason
      return this.begin()
    })
  }
}
