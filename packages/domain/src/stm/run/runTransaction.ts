/**
 * Starts a transaction, with what surrounds all its attempts: its span, its time limit, its first participants
 * and its cleanup. `RunLoop.ts` runs the attempts.
 */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { isTooLarge } from "../../backend/errors.ts"
import { RetriesInOutages } from "../../backend/Outages.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { onRealTimers, withRealTimers } from "../../backend/time/hostClock.ts"
import { requeueTaken } from "../../core/commits/TakenItems.ts"
import { noteStoreUser } from "../interop/sharedWork.ts"
import { isTraced, withRedactedSpan } from "../interop/spans.ts"
import { CountedCall, countFailure, tallyOf } from "../reports/CountedCall.ts"
import { eventually, hasTakenEffect, outsideLocks } from "./eventually.ts"
import { LockCheck } from "../fences/LockCheck.ts"
import { fencesOf } from "../fences/LockFences.ts"
import { writeCheckOf } from "../fences/WriteCheck.ts"
import type { InterruptedCommit } from "../commits/commitAsync.ts"
import { type Engine, engineIn } from "../engine/Engine.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import type { OperationEffect } from "../kernel/OperationSpec.ts"
import { RunLoop } from "../kernel/RunLoop.ts"
import { RunningTransaction } from "../kernel/RunningTransaction.ts"
import type { TransactOptions } from "../kernel/TransactOptions.ts"
import { attemptOf, engineOf, inAttempt, inOtherEngine, refuseOtherVersion } from "../context/currentAttempt.ts"
import { guard } from "./guard.ts"
import { nestedTransaction } from "./nestedTransaction.ts"
import { runInOneStep } from "./runInOneStep.ts"
import { LastWait } from "../contention/LastWait.ts"
import { withTimeout, type Progress } from "./timeLimit.ts"

export { attemptOf, isInTransaction } from "../context/currentAttempt.ts"

const noOptions: TransactOptions = {}

type AnyFiber = Fiber.Fiber<unknown, unknown>

/** The errors and services of a transaction depend on its options. The signatures in `Tx.ts` compute them. */
type AnyEffect = Effect.Effect<any, any, any>

/**
 * Runs a single operation as a transaction of its own. On a store in memory this is usually one synchronous call,
 * which needs no new context.
 */
export const runAlone = (
  spec: OperationEffect<unknown>,
  engine: Engine,
  fiber: AnyFiber,
  options: TransactOptions = noOptions
): AnyEffect =>
  (engine.sync === undefined ? undefined : runInOneStep(spec, engine, fiber, options)) ??
  transactOn(spec, engine, fiber, options, spec)

/** Runs `self` as a transaction, or as a part of the current one. */
export const transact = (self: AnyEffect, store: StoreKey<any>, options: TransactOptions): AnyEffect =>
  Effect.withFiber((fiber: AnyFiber): AnyEffect => {
    const engine = engineOf(fiber, store)
    const refused = refuseOtherVersion(engine)
    if (refused !== undefined) return refused
    const attempt = attemptOf(fiber)
    if (attempt === undefined) {
      const { label } = options
      // Without a tracer no span is made, because a span costs more than a transaction in memory.
      if (label === undefined || !isTraced(fiber)) return start(self, engine, fiber, options)
      const spanOptions = { attributes: { "weft.store": store.key }, captureStackTrace: false }
      return withRedactedSpan(startLazily(self, engine, options), options.spanName ?? label, spanOptions)
    }
    if (attempt.engine !== engine)
      return inOtherEngine(
        transact(self, store, options),
        options.label ?? "Tx.transact",
        store,
        engine,
        engineIn(attempt),
        attempt
      )
    const nested = nestedTransaction(self, attempt, fiber, options)
    return options.definition?.aroundUnmasked(nested) ?? nested
  })

const start = (self: AnyEffect, engine: Engine, fiber: AnyFiber, options: TransactOptions): AnyEffect =>
  options.timeout === undefined
    ? transactOn(self, engine, fiber, options)
    : runWithTimeLimit(self, engine, options, options.timeout)

const startLazily = (self: AnyEffect, engine: Engine, options: TransactOptions): AnyEffect =>
  Effect.withFiber((fiber: AnyFiber) => start(self, engine, fiber, options))

/** Runs a transaction with a time limit. Its attempts run in a fiber of their own. */
const runWithTimeLimit = (
  self: AnyEffect,
  engine: Engine,
  options: TransactOptions,
  timeout: Duration.Input
): AnyEffect => {
  const progress: Progress = { transaction: undefined, lastWait: undefined }
  const run = Effect.withFiber((fiber: AnyFiber) => transactOn(self, engine, fiber, options, undefined, progress))
  const onAbandoned = Effect.suspend(() => {
    const interrupted = progress.transaction && engine.interruptedCommits.get(progress.transaction)
    return interrupted === undefined ? Effect.void : requeueInterrupted(engine, interrupted)
  })
  const limited = withTimeout(run, {
    timeout,
    label: options.label,
    progress,
    tally: tallyOf(engine, options),
    onAbandoned
  })
  return onRealTimers(options.definition?.around(limited) ?? limited)
}

/**
 * Adds the participants that are needed from the first attempt on. Other participants join when an operation needs
 * them.
 */
const addParticipants = (engine: Engine, transaction: RunningTransaction): void => {
  const { context, options } = transaction
  const tally = tallyOf(engine, options)
  if (tally !== undefined) transaction.join(new CountedCall(engine, transaction, tally, tally.begin()))
  const fences = fencesOf(context, engine)
  if (fences.length > 0) transaction.join(new LockCheck(fences))
  const writeCheck = writeCheckOf(transaction.fiber, engine)
  if (writeCheck !== undefined) transaction.join(writeCheck)
  if (engine.audit !== undefined) transaction.join(engine.audit.participantOf(context))
  if (options.participant !== undefined) transaction.join(options.participant)
}

const transactOn = (
  self: AnyEffect,
  engine: Engine,
  fiber: AnyFiber,
  options: TransactOptions,
  operation?: OperationEffect<unknown>,
  progress?: Progress
): AnyEffect => {
  if (withRealTimers(fiber.context) !== fiber.context)
    return onRealTimers(Effect.suspend(() => transactOn(self, engine, fiber, options, operation, progress)))
  noteStoreUser(fiber)
  const transaction = new RunningTransaction(engine, guard, fiber, options, operation)
  if (progress !== undefined) {
    progress.transaction = transaction
    progress.lastWait = LastWait.of(transaction)
  }
  if (engine.sync === undefined && fiber.getRef(RetriesInOutages)) transaction.outageRetries = "wanted"
  addParticipants(engine, transaction)
  // The first attempt starts lazily, inside `onExitPrimitive`. If it started earlier, an interruption in between would
  // skip the cleanup, and leave the attempt open.
  const begin = () => new RunLoop(transaction, self).begin()
  const first =
    options.isExclusive === undefined
      ? Effect.suspend(begin)
      : Effect.flatMap(engine.contenderOf(transaction).blockAllWriters(), begin)
  return Effect.onExitPrimitive(first, (exit) => {
    transaction.end(exit)
    if (exit._tag === "Failure") {
      countFailure(engine, transaction, exit.cause)
      // A transaction with a time limit (`progress`) does not requeue here, because its caller may still get what the
      // commit has taken. `runWithTimeLimit` requeues the items if the caller doesn't.
      const interrupted = progress === undefined ? engine.interruptedCommits.get(transaction) : undefined
      if (interrupted !== undefined) return requeueInterrupted(engine, interrupted)
    }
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
  const { items, version } = taken
  const body = inAttempt((tx) => requeueTaken(tx, taken))
  const requeue = Effect.withFiber(
    // The cast is right: the requeue needs nothing from the context.
    (fiber: AnyFiber) =>
      transactOn(body, engine, fiber, { label: "requeue", isOwn: true }) as Effect.Effect<unknown, StoreError>
  ).pipe(outsideLocks)
  // A transaction may have taken more items than a single commit can write back. Each half is then retried by itself.
  // Otherwise a failure of the second would repeat the first, whose items others may have taken by then.
  const half = Math.ceil(items.length / 2)
  const requeuePart = (part: typeof items) => requeueInterrupted(engine, { pending, taken: { items: part, version } })
  const orInHalves = Effect.catch(requeue, (error) =>
    isTooLarge(error) && items.length > 1
      ? Effect.andThen(requeuePart(items.slice(0, half)), requeuePart(items.slice(half)))
      : Effect.fail(error)
  )
  return eventually(engine, Effect.when(orInHalves, hasTakenEffect(engine, pending)), Context.empty())
}
