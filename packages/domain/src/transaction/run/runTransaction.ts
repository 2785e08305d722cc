/**
 * Runs transactions: starts attempts, commits them, and runs them again after a conflict.
 *
 * On a store in memory and without conflicts, that is one pass through `transact`, the body, `commitInMemory` and
 * `commitSync`.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { requeueTaken, itemsTakenBy, splitTaken, type TakenItems } from "../../core/commits/TakenItems.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { Transaction } from "../Transaction.ts"
import { Attempt } from "./Attempt.ts"
import { nestedTransaction } from "./branch.ts"
import { ForeignSignal, NamespaceMismatch, NothingToWaitFor } from "./defects.ts"
import type { Engine } from "../engine/Engine.ts"
import { type Fence, Fences, fencesOf, firstLost } from "./LockFences.ts"
import { afterConflict, blockAllWriters } from "./afterConflict.ts"
import { eventually, hasTakenEffect, type InterruptedCommit } from "./eventually.ts"
import type { OperationEffect } from "./OperationSpec.ts"
import { checkReads, canCheckByRead, awaitDependencies, submit } from "./commitAsync.ts"
import { commitSync } from "../engine/commitSync.ts"
import { isSignal, restart } from "../engine/signals.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import { checkWriteFences } from "../engine/writeFences.ts"
import { withTimeout, type Progress } from "./timeLimit.ts"
import { RunningTransaction, type TransactOptions } from "./RunningTransaction.ts"
import { retry } from "./TxView.ts"
import { isPauseNear } from "./withoutYield.ts"
import { isInEffectTx } from "../sharing/effectTx.ts"
import { enterAttempt } from "../sharing/sharedWork.ts"
import { OnWait } from "./OnWait.ts"
import { waitForChange, waitsForNothing } from "./waitForChange.ts"
import { otherVersion, weftVersion } from "../../backend/copies.ts"
import { isPromise, returnedPromise } from "./promises.ts"
import { isTransient } from "../../backend/errors.ts"
import { IsPatient } from "../../backend/Outages.ts"

type AnyFiber = Fiber.Fiber<any, any>
type AnyEffect = Effect.Effect<any, any, any>

const attemptIn = (context: Context.Context<never>): Attempt | undefined => {
  // The cast is right: only `startAttempt` and `branch` provide this service, and both provide an `Attempt`.
  const attempt = Context.getOrUndefined(context, Transaction) as Attempt | undefined
  // `sql.afterCommit` runs its effect with the context of its caller, which still has the attempt that has ended. That
  // effect is outside any transaction, so the attempt is ignored.
  const isLeftOver = attempt?.active === false && attempt.transaction.options.external?.isAfterCommit(context) === true
  return isLeftOver ? undefined : attempt
}

/** Whether an effect with this context is part of a transaction. */
export const isInTransaction = (context: Context.Context<never>): boolean => attemptIn(context) !== undefined

/** Returns the attempt in which a fiber runs, if any. */
export const attemptOf = (fiber: AnyFiber): Attempt | undefined => {
  let attempt = attemptIn(fiber.context)
  while (attempt?.savepoint?.isInside(fiber) === true) attempt = attempt.savepoint.branch
  return attempt
}

/** Returns the engine of a store that is in the fiber's context. */
export const engineOf = (fiber: AnyFiber, store: StoreKey<any>): Engine =>
  Context.getUnsafe(fiber.context, store).engine

/**
 * Called if `self` uses another engine than its attempt. That is a defect, unless a service that has kept the program's
 * store runs in `Tx.explain`.
 */
export const inOtherEngine = (
  self: AnyEffect,
  label: string,
  store: StoreKey<any>,
  used: Engine,
  { engine }: Attempt
): AnyEffect =>
  engine.standsIn?.own === used
    ? // The cast is right, because `explain.ts` has made a store.
      Effect.provideService(self, store as Context.Key<any, any>, engine.standsIn.store)
    : Exit.die(new NamespaceMismatch(label, store.key, used, engine))

// Operations -----------------------------------------------------------------------------------------------------------

/** Runs one of the engine's own operations in the current attempt. */
export const inAttempt = <A>(run: (attempt: Attempt) => A): Effect.Effect<A, StoreError> =>
  Effect.withFiber((fiber: AnyFiber) => attemptOf(fiber)!.perform(run, fiber))

/**
 * Makes a body that runs under locks read their records first. The records are then in the read set, so the transaction
 * can't commit after a lock is lost. If a record is gone already, the body does not run. The fiber is interrupted
 * instead, and the lock's guard reports the loss.
 */
const withLockCheck = (self: AnyEffect, fences: ReadonlyArray<Fence>): AnyEffect =>
  Effect.flatMap(
    inAttempt((tx) => firstLost(tx, fences)),
    (lost): AnyEffect => {
      if (lost === undefined) return self
      if (lost.isReleased())
        return Effect.die(
          new Error(
            "A transaction ran under a lock that was already released. Wait for fibers forked under a lock before it is released."
          )
        )
      lost.markLost()
      // `markLost` makes the guard interrupt the lock's holder. But that interruption reaches neither a finalizer nor a
      // detached fiber, and this fiber may be either. So the fiber interrupts itself.
      return Effect.interrupt
    }
  )

/**
 * Runs a single operation as a transaction of its own. On a store in memory this is usually one synchronous call,
 * which needs no new context.
 */
export const runAlone = (spec: OperationEffect<unknown>, engine: Engine, fiber: AnyFiber): AnyEffect =>
  (engine.sync === undefined ? undefined : runInOneStep(spec, engine, fiber)) ??
  transactOn(spec, engine, fiber, spec, {})

/**
 * Runs and commits an operation on a store in memory, in one synchronous call. Returns `undefined` and commits nothing
 * if the general path is needed: the caller holds a lock, a transaction has priority, or the operation must wait, has a
 * conflict, has hooks to run after the commit, or writes inside `Effect.tx`.
 */
const runInOneStep = (spec: OperationEffect<unknown>, engine: Engine, fiber: AnyFiber): AnyEffect | undefined => {
  if (engine.isClosed) return Exit.fail(engine.closedError())
  if (isAnyPrioritized(engine) || fencesOf(fiber.context, engine).length > 0) return undefined
  const transaction = new RunningTransaction(engine, fiber, spec)
  transaction.hasQueued = true
  const attempt = new Attempt(engine, transaction)
  transaction.attempt = attempt
  try {
    const value = spec.run(attempt)
    if (attempt.hooks !== undefined || (attempt.journal.hasWrites && isInEffectTx(fiber.context))) return undefined
    if (spec.opening !== undefined && attempt.journal.hasWrites) attempt.noteWriteTo(spec.opening)
    // The operation takes items, and the scheduler is about to pause this fiber. An interruption during that pause
    // would lose the committed items. The general path yields before the commit instead.
    if (isPauseNear(fiber) && itemsTakenBy(attempt) !== undefined) return undefined
    const failure = commitSync(engine, attempt)
    if (attempt.stale !== undefined) return undefined
    engine.stats.attempts++
    return failure === undefined ? Exit.succeed(value) : Exit.fail(failure)
  } catch (thrown) {
    if (thrown === retry || thrown === restart) return undefined
    if (StoreError.is(thrown)) return Exit.fail(thrown)
    throw thrown
  } finally {
    transaction.endAttempt()
  }
}

const isAnyPrioritized = (engine: Engine): boolean => {
  engine.sharedPriority.refreshSync()
  return engine.localPriority.isInUse
}

// Transactions ---------------------------------------------------------------------------------------------------------

/** Runs `self` as a transaction, or as a part of the current one. */
export const transact = (self: AnyEffect, store: StoreKey<any>, options: TransactOptions): AnyEffect =>
  Effect.withFiber((fiber: AnyFiber): AnyEffect => {
    const engine = engineOf(fiber, store)
    if (engine.weftVersion !== weftVersion) return Exit.fail(otherVersion("the store", engine.weftVersion))
    const attempt = attemptOf(fiber)
    if (attempt === undefined) {
      const { label } = options
      if (label === undefined || !isTraced(fiber)) return start(self, engine, fiber, options)
      const traced = Effect.withFiber((inner: AnyFiber) => start(self, engine, inner, options))
      return Effect.withSpan(traced, label, { attributes: { "weft.store": store.key } })
    }
    if (attempt.engine !== engine)
      return inOtherEngine(transact(self, store, options), options.label ?? "transaction", store, engine, attempt)
    return nestedTransaction(self, attempt, fiber, options)
  })

/**
 * Whether a tracer collects spans. Without a tracer no span is made, because a span costs more than a transaction in
 * memory.
 */
const isTraced = (fiber: AnyFiber): boolean => fiber.cache.tracer !== undefined && fiber.cache.tracerEnabled

const start = (self: AnyEffect, engine: Engine, fiber: AnyFiber, options: TransactOptions): AnyEffect =>
  options.timeout === undefined
    ? transactOn(self, engine, fiber, options.label, options)
    : runWithTimeLimit(self, engine, options, options.timeout)

/** Runs a transaction with a time limit. Its attempts run in a fiber of their own. */
const runWithTimeLimit = (
  self: AnyEffect,
  engine: Engine,
  options: TransactOptions,
  timeout: Duration.Input
): AnyEffect => {
  const progress: Progress = { attempts: 0, result: undefined, interruptedCommit: undefined }
  const run = Effect.withFiber((fiber: AnyFiber): AnyEffect => {
    const attempts = Effect.withFiber((inner: AnyFiber): AnyEffect => {
      progress.attempts = attemptOf(inner)!.transaction.number
      return self
    })
    return transactOn(attempts, engine, fiber, options.label, options, progress)
  })
  const onAbandoned = Effect.suspend(() =>
    progress.interruptedCommit === undefined ? Effect.void : requeueInterrupted(engine, progress.interruptedCommit)
  )
  const { isOwn, label } = options
  const tally = label === undefined || isOwn === true ? undefined : engine.reporter?.transaction(label)
  return withTimeout(run, { timeout, label, progress, tally, onAbandoned })
}

const transactOn = (
  self: AnyEffect,
  engine: Engine,
  fiber: AnyFiber,
  named: OperationEffect<unknown> | string | undefined,
  options: TransactOptions,
  progress?: Progress
): AnyEffect => {
  const fences = fencesOf(fiber.context, engine)
  const body = fences.length === 0 ? self : withLockCheck(self, fences)
  const transaction = new RunningTransaction(engine, fiber, named, options)
  transaction.progress = progress
  if (engine.sync === undefined && fiber.getRef(IsPatient)) transaction.patience = "wanted"
  if (options.label !== undefined && options.isOwn !== true && engine.reporter !== undefined)
    transaction.beginTally(engine.reporter.transaction(options.label))
  // An external transaction does not queue for keys. It would keep its SQL transaction open while it waits.
  if (options.external !== undefined) transaction.hasQueued = true
  // The first attempt starts lazily, inside `onExitPrimitive`. If it started earlier, an interruption in between would
  // skip the cleanup, and leave the attempt open.
  const begin = () => startAttempt(transaction, body)
  const first =
    options.locked === undefined ? Effect.suspend(begin) : Effect.flatMap(blockAllWriters(transaction), begin)
  return Effect.onExitPrimitive(first, (exit) => {
    if (fiber.context !== transaction.context) fiber.setContext(transaction.context)
    transaction.endAttempt()
    transaction.releaseAll()
    transaction.leaveLine()
    if (transaction.tally !== undefined) transaction.endTally(transaction.tally, exit)
    if (transaction.interruptedCommit !== undefined) return requeueInterrupted(engine, transaction.interruptedCommit)
    return options.label !== undefined && isTraced(fiber)
      ? Effect.annotateCurrentSpan("weft.attempts", transaction.number)
      : undefined
  })
}

/**
 * Requeues the items that a commit took, because its caller was interrupted and will never get them. Does nothing if
 * the commit did not take effect.
 */
const requeueInterrupted = (engine: Engine, { pending, taken }: InterruptedCommit): Effect.Effect<void> => {
  let isRefused = false
  const requeue = (part: TakenItems) => {
    const body = inAttempt((tx) => void (isRefused = !requeueTaken(tx, part)))
    return Effect.withFiber(
      // The cast is right: the requeue needs nothing from the context.
      (fiber: AnyFiber) => transactOn(body, engine, fiber, "requeue", {}) as Effect.Effect<unknown, StoreError>
    ).pipe(Effect.provideService(Fences, []))
  }
  const requeueEventually = (part: TakenItems) =>
    eventually(
      engine,
      Effect.flatMap(hasTakenEffect(engine, pending), (hasTaken) =>
        hasTaken && !isRefused ? requeue(part) : Effect.void
      ),
      Context.empty()
    )
  // A transaction of several operations may have taken more than one commit can write back.
  const parts = splitTaken(taken, engine.limits.requestBytes)
  return Effect.uninterruptible(Effect.forEach(parts, requeueEventually, { discard: true }))
}

const startAttempt = (transaction: RunningTransaction, self: AnyEffect): AnyEffect => {
  const { engine, fiber, operationOrLabel } = transaction
  const attempt = new Attempt(engine, transaction)
  if (transaction.attempt !== undefined) {
    engine.reader.prepareRetry(attempt, transaction.attempt)
    transaction.nested?.beginAttempt()
  }
  transaction.attempt = attempt
  engine.stats.attempts++
  let body = self
  // The first attempt of a single operation calls it directly, which saves building a context. A retry runs the
  // operation as an effect, because a new epoch may require its collection to be opened again.
  if (typeof operationOrLabel === "object" && operationOrLabel === self && transaction.number === 1)
    body = attempt.perform(operationOrLabel.run, fiber, operationOrLabel.opening)
  else enterAttempt(fiber, transaction.context, attempt)
  return Effect.matchCauseEffect(body, {
    onSuccess: (value) =>
      handleBodyEnd(transaction, attempt, self, isPromise(value) ? returnedPromise.transaction() : Exit.succeed(value)),
    onFailure: (cause) => handleBodyEnd(transaction, attempt, self, Exit.failCause(cause))
  })
}

/**
 * Called when the body has ended. Commits the attempt, or waits for a change, or starts the next attempt. First
 * restores the caller's context, so that what follows is outside the transaction.
 */
const handleBodyEnd = (
  transaction: RunningTransaction,
  attempt: Attempt,
  self: AnyEffect,
  exit: Exit.Exit<any, any>
): AnyEffect => {
  const { engine, fiber } = transaction
  if (attempt.lastOperations !== undefined && attempt.active && attempt.stale === undefined) {
    if (attempt.isBlocked(exit)) transaction.patience ??= "wanted"
    return Effect.flatMap(Effect.exit(attempt.runLastOperations()), (last) =>
      handleBodyEnd(transaction, attempt, self, Exit.isFailure(last) ? last : exit)
    )
  }
  fiber.setContext(transaction.context)
  if (attempt.isDecided === true) return finish(transaction, attempt, exit)
  const isBlocked = attempt.stale === undefined && attempt.isBlocked(exit)
  if (isBlocked) transaction.patience ??= "wanted"
  if (transaction.patience === "wanted") return outliveOutages(transaction, attempt, self, exit)
  if (attempt.stale !== undefined) return startAgain(transaction, attempt, self)
  attempt.hasBodyEnded = true
  if (isBlocked) {
    if (engine.groupCommit === undefined) return waitThenStartAgain(transaction, attempt, self)
    return Effect.flatMap(awaitDependencies(engine, attempt), () =>
      attempt.stale === undefined
        ? waitThenStartAgain(transaction, attempt, self)
        : startAgain(transaction, attempt, self)
    )
  }
  // This attempt is neither stale nor blocked, so the signal is that of another one. The next attempt would get it again.
  if (Exit.isFailure(exit) && isSignal(exit.cause))
    return Exit.die(new ForeignSignal(attempt.label, Cause.squash(exit.cause)))
  if (engine.groupCommit !== undefined) return commitToAsyncStore(transaction, attempt, self, exit)
  if (Exit.isFailure(exit)) return exit
  // If the scheduler paused this fiber right after the commit, an interruption could lose taken items or skip the
  // hooks. So a pause that is near happens before the commit.
  return isPauseNear(fiber) && (attempt.hooks !== undefined || itemsTakenBy(attempt) !== undefined)
    ? Effect.flatMap(Effect.yieldNow, () => commitInMemory(transaction, attempt, self, exit))
    : commitInMemory(transaction, attempt, self, exit)
}

/** Goes on as `handleBodyEnd`, but from now on a transient error starts another attempt. */
const outliveOutages = (
  transaction: RunningTransaction,
  attempt: Attempt,
  self: AnyEffect,
  exit: Exit.Exit<any, any>
): AnyEffect => {
  transaction.patience = "active"
  let hasFailed = false
  const rest = Effect.suspend(() => {
    if (!hasFailed) return handleBodyEnd(transaction, attempt, self, exit)
    transaction.number++
    return startAttempt(transaction, self)
  })
  return transaction.engine.outages.retry(rest, (error) => {
    // The cast is right, because only `startAttempt` sets it. An external transaction may fail after its commit.
    hasFailed = isTransient(error) && (transaction.attempt as Attempt).isDecided !== true
    if (hasFailed) transaction.forgetFailure()
    return hasFailed
  })
}

/** Commits on a store in memory. First waits while a transaction with priority has read what this attempt writes. */
const commitInMemory = (
  transaction: RunningTransaction,
  attempt: Attempt,
  self: AnyEffect,
  exit: Exit.Exit<any, any>
): AnyEffect => {
  const { engine } = transaction
  if (isAnyPrioritized(engine) && engine.localPriority.blocks(transaction, attempt.journal.writes())) {
    transaction.releaseKeys()
    return Effect.flatMap(engine.localPriority.changed, () => commitInMemory(transaction, attempt, self, exit))
  }
  const failure = commitSync(engine, attempt)
  if (failure !== undefined) return Exit.fail(failure)
  if (attempt.stale !== undefined) return startAgain(transaction, attempt, self)
  return finish(transaction, attempt, exit)
}

/** Starts the next attempt after a conflict. `afterConflict` first backs off, queues for keys or gets priority. */
const startAgain = (transaction: RunningTransaction, attempt: Attempt, self: AnyEffect): AnyEffect => {
  transaction.endAttempt()
  if (attempt.refusal !== undefined) return Exit.die(attempt.refusal)
  const prepared = transaction.withinNestedTimeouts(afterConflict(transaction, attempt))
  return Effect.flatMap(prepared, () => startAttempt(transaction, self))
}

/**
 * Waits until something in the read set changes, as the body has asked, and starts the next attempt. All pending
 * commits that the attempt has read from must have an outcome.
 */
const waitThenStartAgain = (transaction: RunningTransaction, attempt: Attempt, self: AnyEffect): AnyEffect => {
  if (waitsForNothing(attempt)) return Exit.die(new NothingToWaitFor(attempt.label))
  transaction.engine.stats.waits++
  transaction.releaseAll()
  transaction.forgetLosses()
  const { engine, operationOrLabel } = transaction
  // Only a transaction that is exactly one operation joins a wait queue, where it would not see changes until it is the
  // first. A body of several operations may also wait for something else. A transaction under a lock must also notice
  // the loss of the lock.
  const turn = operationOrLabel === self ? engine.waitQueues.join(transaction) : undefined
  const changed = turn ?? transaction.withinNestedTimeouts(waitForChange(engine, attempt))
  const announced = Effect.withFiber((fiber) => {
    fiber.getRef(OnWait)?.()
    return transaction.options.aroundWait?.(changed) ?? changed
  })
  return Effect.flatMap(announced, () => {
    transaction.startTime()
    transaction.endAttempt()
    transaction.number++
    transaction.reason = "retry"
    return startAttempt(transaction, self)
  })
}

/**
 * Commits on a store that answers asynchronously. A result without writes, and also a failure, may rest on cached or
 * speculative reads. So it is returned only when the store has confirmed these reads.
 */
const commitToAsyncStore = (
  transaction: RunningTransaction,
  attempt: Attempt,
  self: AnyEffect,
  exit: Exit.Exit<any, any>
): AnyEffect => {
  const { engine } = transaction
  if (Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause)) return exit
  attempt.active = false
  const writes = Exit.isSuccess(exit) && attempt.journal.hasWrites ? attempt.journal.writes() : []
  if (writes.length === 0 && !attempt.snapshot.needsCheck) {
    engine.stats.readOnly++
    engine.metrics.counted()
    return finish(transaction, attempt, exit)
  }
  if (writes.length === 0 && canCheckByRead(attempt)) {
    return Effect.flatMap(checkReads(attempt), () =>
      attempt.stale === undefined
        ? commitToAsyncStore(transaction, attempt, self, exit)
        : startAgain(transaction, attempt, self)
    )
  }
  if (writes.length > 0) checkWriteFences(attempt)
  if (attempt.stale !== undefined) return startAgain(transaction, attempt, self)
  return Effect.flatMap(submit(transaction, attempt, writes, exit), (resolution): AnyEffect => {
    switch (resolution._tag) {
      case "Committed":
        if (writes.length === 0) engine.stats.readOnly++
        transaction.committedAt = resolution.version
        transaction.taken = resolution.taken
        return finish(transaction, attempt, exit)
      case "HeldBack":
        return Effect.flatMap(engine.localPriority.changed, () => commitToAsyncStore(transaction, attempt, self, exit))
      case "Stale":
        attempt.stale = resolution.stale
        return startAgain(transaction, attempt, self)
      case "Failed":
        return Exit.fail(resolution.error)
    }
  })
}

/** Called after the commit. Runs the effects given to `onCommit`, then ends with the body's result. */
const finish = (transaction: RunningTransaction, attempt: Attempt, exit: Exit.Exit<any, any>): AnyEffect => {
  // Records the result for the time limit. The transaction has committed, so a timeout during its hooks must not report
  // a failure.
  if (transaction.progress !== undefined) transaction.progress.result = exit
  if (attempt.hooks === undefined || Exit.isFailure(exit)) return exit
  transaction.endAttempt()
  return Effect.andThen(transaction.runHooks(), exit)
}
