/**
 * Finds the attempt and the engine in which a fiber runs. Both are in the fiber's context. Each operation asks here
 * whether it joins a transaction or must start its own.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { otherVersion, weftVersion } from "../../backend/copies.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Engine } from "../engine/Engine.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import { Transaction } from "../kernel/Transaction.ts"
import { ownAdviceOf } from "./advice.ts"
import { StoreMismatch } from "./StoreMismatch.ts"

type AnyFiber = Fiber.Fiber<unknown, unknown>

const transactionIn = Context.getOrUndefined(Transaction)

export const attemptIn = (context: Context.Context<never>): Attempt | undefined => {
  // The cast is right: only the guard and `branch` provide this service, and both provide an `Attempt`.
  const attempt = transactionIn(context) as Attempt | undefined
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

/** Returns a failure if another version of Weft has opened the store. */
export const refuseOtherVersion = (engine: Engine): Exit.Exit<never, StoreError> | undefined =>
  engine.weftVersion === weftVersion ? undefined : Exit.fail(otherVersion("the store", engine.weftVersion))

/**
 * Called if `self` uses another engine than its attempt. That is a defect, with one exception. In `Tx.explain`, a
 * service may still refer to the application's own store, so `self` is redirected to the store of the explanation.
 */
export const inOtherEngine = <A, E, R>(
  self: Effect.Effect<A, E, R>,
  label: string,
  store: StoreKey<any>,
  used: Engine,
  engine: Engine,
  attempt: Attempt
): Effect.Effect<A, E, R> =>
  engine.standsIn?.own === used
    ? // The cast is right, because `explain.ts` has made a store.
      Effect.provideService(self, store as Context.Key<never, object>, engine.standsIn.store)
    : Exit.die(new StoreMismatch(label, store.key, ownAdviceOf(attempt), used, engine))

/** Runs one of the engine's own operations in the current attempt. */
export const inAttempt = <A>(run: (attempt: Attempt) => A): Effect.Effect<A, StoreError> =>
  Effect.withFiber((fiber: AnyFiber) => attemptOf(fiber)!.perform(run, fiber))
