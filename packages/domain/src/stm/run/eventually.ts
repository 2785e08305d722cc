/**
 * Finishes work that must happen although its caller was interrupted, even if the store is unavailable at first. For
 * example, the caller's last commit may have taken items that no fiber will receive. These must be requeued.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { unavailable } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import type { CommitId } from "../../core/commits/Commit.ts"
import { IsReleasing } from "../fences/writeFences.ts"
import type { PendingCommit } from "../commits/PendingCommit.ts"
import type { Engine } from "../engine/Engine.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import { retryEachTransaction } from "../context/outageRetries.ts"
import { withoutLocks } from "../fences/ambientFences.ts"

/**
 * The kind of cleanup, which decides who waits for it:
 * - `release`: a lock or a leased item. The end of the session would release it, too. So no caller waits for the
 *   release during a known outage.
 * - `requeue`: items that only this process has. So even a store that closes waits for the requeue.
 */
type CleanupKind = "release" | "requeue"

/**
 * Runs a transaction, and retries it until it has taken effect exactly once.
 *
 * The caller waits for the first try, but only for the grace period (`Grace.ts`), so that a process can end while its
 * store does not respond. Further tries run in the background, with `context`.
 */
export const eventually = <R>(
  engine: Engine,
  transaction: Effect.Effect<unknown, StoreError, R>,
  context: Context.Context<R>,
  kind: CleanupKind = "requeue"
): Effect.Effect<void, never, R> => {
  const work = { transaction, ofRetries: () => context, kind }
  return Effect.uninterruptible(
    // A store in memory responds immediately, so the first try needs no time limit.
    engine.sync === undefined
      ? Effect.contextWith((callerContext: Context.Context<R>) => beginEventually(engine, work, callerContext))
      : Effect.provideService(firstTry(engine, work), IsReleasing, true)
  )
}

/** A transaction that must take effect. `ofRetries` gives the context for the retries in the background. */
interface Work<R> {
  readonly transaction: Effect.Effect<unknown, StoreError, R>
  readonly ofRetries: () => Context.Context<R>
  readonly kind: CleanupKind
}

/**
 * Starts the work of `eventually` immediately, on a store that responds asynchronously. The first try runs with
 * `callerContext`. Returns an effect by which the caller waits for that try. A caller that wants to stop waiting
 * earlier passes `waited`, and completes it.
 */
export const beginEventually = <R>(
  engine: Engine,
  work: Work<R>,
  callerContext: Context.Context<R>,
  waited = Deferred.makeUnsafe<void>()
): Effect.Effect<void> => {
  if (engine.isClosed) return Effect.void
  const fiber = engine.forkWith(
    Context.add(callerContext, IsReleasing, true),
    Effect.onExitPrimitive(firstTry(engine, work), () => void Deferred.doneUnsafe(waited, Effect.void))
  )
  if (Deferred.isDoneUnsafe(waited)) return Effect.void
  if (work.kind === "release") return engine.grace.waitUnlessDown(Deferred.await(waited))
  engine.grace.addRequeue(fiber)
  return engine.grace.wait(Deferred.await(waited), Effect.void)
}

/** Runs a transaction once. After a failure, leaves the further tries to the background. */
const firstTry = <R>(engine: Engine, { kind, ofRetries, transaction }: Work<R>): Effect.Effect<void, never, R> =>
  Effect.matchEffect(transaction, {
    onSuccess: () => Effect.void,
    onFailure: (error) =>
      Effect.withFiber(({ context }) => {
        const again = Effect.provideContext(transaction, Context.add(ofRetries(), IsReleasing, true))
        const retries = Effect.andThen(Effect.yieldNow, retryUntilKnown(engine, again, error))
        const callerContext = engine.audit?.callerOf(context) ?? Context.empty()
        const fiber = engine.forkWith(Context.merge(engine.context, callerContext), Effect.ignore(retries))
        if (kind === "requeue") engine.grace.addRequeue(fiber)
        return Effect.void
      })
  })

/**
 * Retries a transaction that failed with `error`. After `CommitUnknown`, a blind retry could apply the transaction
 * twice. So this asks for the outcome first, and retries only if the commit was rejected.
 */
const retryUntilKnown = (engine: Engine, self: Effect.Effect<unknown, StoreError>, error: StoreError) => {
  let lastError: StoreError | undefined = error
  const attempt = Effect.tapError(self, (next) => Effect.sync(() => void (lastError = next)))
  const again = Effect.suspend(() => {
    const reason = lastError?.reason
    if (reason?._tag !== "CommitUnknown") return attempt
    return Effect.flatMap(engine.outcome(reason), ({ _tag }) => {
      lastError = undefined
      return _tag === "Rejected" ? attempt : Effect.void
    })
  })
  return engine.outages.retry(again, () => true)
}

/**
 * Returns whether a commit without a response took effect. If so, the caller's next transaction sees its writes.
 *
 * The request for the outcome may get no response either. Its `CommitUnknown` is then replaced by `Unavailable`. This
 * function often runs as a part of the work that undoes the commit. If it failed with `CommitUnknown`,
 * `retryUntilKnown` would ask for the outcome of the wrong commit, and could conclude that the undoing is done.
 */
export const wasCommitted = (engine: Engine, id: CommitId): Effect.Effect<boolean, StoreError> =>
  Effect.matchEffect(engine.outcome(id), {
    onFailure: (error) => Effect.fail(error.mayHaveTakenEffect ? noOutcomeYet : error),
    onSuccess: (outcome) =>
      outcome._tag === "Committed"
        ? Effect.as(engine.groupCommit?.catchUp(outcome.version) ?? Effect.void, true)
        : Effect.as(outcome._tag === "Forgotten" ? warnOfForgotten(id) : Effect.void, false)
  })

const warnOfForgotten = ({ client, sequence }: CommitId): Effect.Effect<void> =>
  Effect.logWarning(
    `The store has forgotten whether commit ${sequence} of client "${client}" took effect, so it is not undone. If it was an interrupted take without a lease, its item may be lost. For items that must not get lost, use process`
  )

/**
 * Asks the store for the outcome of each `CommitUnknown` in `exit`. Asking rejects a commit that the store has not
 * seen. So none of these commits can take effect afterwards.
 */
export const settleUnknown = (engine: Engine, exit: Exit.Exit<unknown, unknown>): Effect.Effect<void, StoreError> =>
  Effect.forEach(
    Exit.isFailure(exit) ? exit.cause.reasons : [],
    (reason) =>
      Cause.isFailReason(reason) && StoreError.is(reason.error) && reason.error.reason._tag === "CommitUnknown"
        ? wasCommitted(engine, reason.error.reason)
        : Effect.void,
    { discard: true }
  )

/** Returns whether a commit took effect. Fails while that is unknown. */
export const hasTakenEffect = (engine: Engine, pending: PendingCommit): Effect.Effect<boolean, StoreError> =>
  Effect.suspend(() => {
    const { resolution } = pending
    if (resolution === undefined) return Effect.fail(noOutcomeYet)
    if (resolution._tag !== "Failed") return Effect.succeed(resolution._tag === "Committed")
    const { reason } = resolution.error
    if (reason._tag !== "CommitUnknown") return Effect.succeed(false)
    return wasCommitted(engine, reason)
  })

const noOutcomeYet = unavailable("The store has not yet reported whether a commit took effect. Ask again later.")

/**
 * Runs an effect as if the caller held no locks. The transactions that acquire and release locks need this, because
 * they must not fail when one of the caller's locks is lost.
 */
export const outsideLocks = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext(self, withoutLocks<R>)

/**
 * Runs a transaction that releases something, such as a lock or a taken item. If the store doesn't respond, retries it
 * in the background until the store is closed.
 *
 * `undone` is the exit of the work that is being taken back. If the outcome of that work's commit is unknown, the
 * commit could arrive after the release, and hold the lock or item again. So that outcome is settled first.
 */
export const releaseInBackground = <Id>(
  store: StoreKey<Id>,
  self: Effect.Effect<unknown, StoreError, Id>,
  undone: Exit.Exit<unknown, unknown> = Exit.void
): Effect.Effect<void, never, Id> => undo(store, self, undone, "release")

/**
 * Like `releaseInBackground`, for a caller that needs the result, and so waits until the store has reported the
 * outcome. After an interruption or an error, the release runs again in the background, so it must be idempotent. Call
 * this inside `Effect.uninterruptibleMask`, and pass its `restore`.
 */
export const releaseAndConfirm = <A, Id>(
  store: StoreKey<Id>,
  self: Effect.Effect<A, StoreError, Id>,
  restore: (wait: Effect.Effect<A, StoreError, Id>) => typeof wait
): Effect.Effect<A, StoreError, Id> =>
  Effect.onError(
    restore(retryEachTransaction(store, outsideLocks(Effect.provideService(self, IsReleasing, true)))),
    (cause) => releaseInBackground(store, self, Exit.failCause(cause))
  )

/**
 * Like `releaseInBackground`, for items that were taken without a lease. The end of a session would not bring these
 * back.
 */
export const requeueInBackground = <Id>(
  store: StoreKey<Id>,
  self: Effect.Effect<unknown, StoreError, Id>
): Effect.Effect<void, never, Id> => undo(store, self, Exit.void, "requeue")

const undo = <Id>(
  store: StoreKey<Id>,
  self: Effect.Effect<unknown, StoreError, Id>,
  undone: Exit.Exit<unknown, unknown>,
  kind: CleanupKind
): Effect.Effect<void, never, Id> =>
  Effect.withFiber(({ context }) => {
    const shape = Context.getUnsafe(context, store)
    const own = outsideLocks(self)
    const release = Exit.isSuccess(undone) ? own : Effect.andThen(settleUnknown(shape.engine, undone), own)
    return eventually(shape.engine, release, Context.make(store, shape), kind)
  })

/**
 * Runs a take whose steps are uninterruptible, in a fiber of its own. An interrupted caller waits for that fiber only
 * for the grace period. If the take still succeeds, `requeue` gets its result. Call this in an uninterruptible region.
 */
export const takeDetached = <A, E, R, Id>(
  store: StoreKey<Id>,
  restore: <B>(wait: Effect.Effect<B>) => Effect.Effect<B>,
  take: Effect.Effect<A, E, R>,
  requeue: (taken: A) => Effect.Effect<void, never, R>
): Effect.Effect<A, E, R | Id> =>
  Effect.flatMap(store, ({ engine }) => {
    if (engine.sync !== undefined) return take
    const detach = Effect.forkDetach({ startImmediately: true, uninterruptible: true })
    return Effect.flatMap(detach(take), (taker) => {
      const abandon = () => {
        taker.interruptUnsafe()
        return Effect.flatMap(detach(Effect.flatMap(Fiber.join(taker), requeue)), (rest) =>
          engine.grace.wait(Fiber.await(engine.grace.addRequeue(rest)), Effect.void)
        )
      }
      return Effect.flatten(Effect.onInterrupt(restore(Fiber.await(taker)), abandon))
    })
  })

/** Lets the requeues in the background finish before a store closes. */
export const finishRequeues = (engine: Engine): Effect.Effect<void> =>
  Effect.flatMap(engine.grace.close, (haveEnded) =>
    haveEnded
      ? Effect.void
      : Effect.logWarning(
          "The store is closing, and the requeue of an interrupted take is not confirmed. If that take removed an item without a lease, the item is lost. For items that must not get lost, use process"
        )
  )
