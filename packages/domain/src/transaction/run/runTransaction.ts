/**
 * Starts a transaction, with what surrounds all its attempts: its span, its time limit and its cleanup.
 * `RunLoop.ts` runs the attempts.
 */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { requeueTaken, splitTaken, type TakenItems } from "../../core/commits/TakenItems.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { nestedTransaction } from "./branch.ts"
import type { Engine } from "../engine/Engine.ts"
import { Fences } from "./LockFences.ts"
import { blockAllWriters } from "./afterConflict.ts"
import { eventually, hasTakenEffect, type InterruptedCommit } from "./eventually.ts"
import type { OperationEffect } from "./OperationSpec.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import { withTimeout, type Progress } from "./timeLimit.ts"
import { RunningTransaction, tallyOf, type TransactOptions } from "./RunningTransaction.ts"
import { attemptOf, engineOf, inAttempt, inOtherEngine, refuseOtherVersion } from "./currentAttempt.ts"
import { lookUp } from "./lookUp.ts"
import { runInOneStep } from "./runInOneStep.ts"
import { RunLoop } from "./RunLoop.ts"

export { attemptOf, isInTransaction } from "./currentAttempt.ts"

type AnyFiber = Fiber.Fiber<unknown, unknown>

/** The errors and services of a transaction depend on its options. The signatures in `Tx.ts` compute them. */
type AnyEffect = Effect.Effect<any, any, any>

/**
 * Runs a single operation as a transaction of its own. On a store in memory this is usually one synchronous call,
 * which needs no new context. On other stores, a lookup is usually one read.
 */
export const runAlone = (
  spec: OperationEffect<unknown>,
  engine: Engine,
  fiber: AnyFiber,
  options: TransactOptions = {}
): AnyEffect =>
  (engine.sync === undefined ? lookUp(spec, engine, fiber, inRunLoop) : runInOneStep(spec, engine, fiber)) ??
  inRunLoop(spec, engine, fiber, options)

const inRunLoop: typeof runAlone = (spec, engine, fiber, options = {}) => transactOn(spec, engine, fiber, spec, options)

/** Runs `self` as a transaction, or as a part of the current one. */
export const transact = (self: AnyEffect, store: StoreKey<any>, options: TransactOptions): AnyEffect =>
  Effect.withFiber((fiber: AnyFiber): AnyEffect => {
    const engine = engineOf(fiber, store)
    const refused = refuseOtherVersion(engine)
    if (refused !== undefined) return refused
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
export const isTraced = (fiber: AnyFiber): boolean => fiber.cache.tracer !== undefined && fiber.cache.tracerEnabled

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
  return withTimeout(run, { timeout, label: options.label, progress, tally: tallyOf(engine, options), onAbandoned })
}

const transactOn = (
  self: AnyEffect,
  engine: Engine,
  fiber: AnyFiber,
  named: OperationEffect<unknown> | string | undefined,
  options: TransactOptions,
  progress?: Progress
): AnyEffect => {
  const transaction = new RunningTransaction(engine, fiber, named, options)
  transaction.begin(progress)
  // The first attempt starts lazily, inside `onExitPrimitive`. If it started earlier, an interruption in between would
  // skip the cleanup, and leave the attempt open.
  const begin = () => {
    transaction.startTime()
    return new RunLoop(transaction, self).begin()
  }
  const first =
    options.locked === undefined ? Effect.suspend(begin) : Effect.flatMap(blockAllWriters(transaction), begin)
  return Effect.onExitPrimitive(first, (exit) => {
    transaction.end(exit)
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
