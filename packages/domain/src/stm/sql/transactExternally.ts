/**
 * Runs a transaction whose attempts each have an external transaction of their own (`ExternalCommit.ts`). The external
 * transaction ends with its attempt. So no SQL transaction is open while the engine backs off, or waits after
 * `Tx.retry`.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { invalidInput } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { engineIn } from "../engine/Engine.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import { Attempt } from "../kernel/Attempt.ts"
import type { ExternalOptions, TransactOptions } from "../kernel/TransactOptions.ts"
import { attemptOf, transact } from "../run/runTransaction.ts"
import { ExternalCommit } from "./ExternalCommit.ts"

/**
 * Runs `attempt` as often as `Tx.transact` would run a body. Each call of `attempt` must begin an external transaction,
 * run the user's body, and end that transaction by the given commit or by a rollback. The store must respond
 * asynchronously, and the caller must not be in a transaction.
 */
export const transactExternally = (
  attempt: (commit: ExternalCommit) => Effect.Effect<any, any, any>,
  store: StoreKey<any>,
  options: TransactOptions & { readonly external: ExternalOptions }
): Effect.Effect<any, any, any> =>
  Effect.uninterruptibleMask((restore) => {
    let last: ExternalCommit | undefined
    const body = Effect.withFiber((fiber) => {
      const commit = (last = new ExternalCommit(attemptOf(fiber)!, restore))
      return Effect.catchCause(detached(attempt(commit), commit), (cause) =>
        commit.failure === undefined ? Effect.failCause(cause) : Effect.fail(commit.failure)
      )
    })
    return Effect.onExit(restore(transact(body, store, options)), (exit) => {
      if (last?.attempt.isDecided !== true) return Effect.void
      // The commit is decided, but an interruption may have skipped the engine's last step. So this runs the hooks, or
      // reports the unknown outcome.
      const { transaction } = last.attempt
      if (transaction.committedAt >= 0) return transaction.runHooks()
      return Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause) ? Effect.fail(last.failure) : Effect.void
    })
  })

/**
 * Runs an attempt in a fiber of its own, because nothing can interrupt `BEGIN`, `COMMIT` or `ROLLBACK`. An interrupted
 * caller waits for that fiber only for the grace period, and then abandons the commit.
 */
const detached = <A, E, R>(attempt: Effect.Effect<A, E, R>, commit: ExternalCommit): Effect.Effect<A, E, R> =>
  Effect.uninterruptibleMask((restore) =>
    Effect.flatMap(Effect.forkDetach(restore(attempt), { startImmediately: true }), (fiber) => {
      const abandon = Effect.suspend(() => {
        commit.abandon()
        return Effect.forkDetach(commit.onAbandon)
      })
      const leave = () => engineIn(commit.attempt).grace.wait(Fiber.interrupt(fiber), abandon)
      return Effect.flatten(Effect.onInterrupt(restore(Fiber.await(fiber)), leave))
    })
  )

/**
 * Begins a branch for a savepoint that the user has made in the external transaction. Fibers of `parent` for which
 * `isInside` holds use the branch until `endSavepoint`.
 */
export const beginSavepoint = (parent: Attempt, isInside: (fiber: Fiber.Fiber<any, any>) => boolean): void => {
  parent.savepoint = { branch: new Attempt(parent.transaction, parent), isInside }
}

/**
 * Ends the savepoint that `fiber` has begun, if it is still open, and keeps or drops its writes. A branch normally runs
 * again after a conflict with another fiber. But the engine does not have the body of a savepoint, so such a conflict
 * fails the whole transaction.
 */
export const endSavepoint = (commit: ExternalCommit, fiber: Fiber.Fiber<any, any>, isKept: boolean): void => {
  const parent = attemptOf(fiber)
  const branch = parent?.savepoint?.branch
  if (parent === undefined || branch === undefined) return
  parent.savepoint = undefined
  branch.active = false
  try {
    if (branch.isBlocked(Exit.void)) parent.addWaitingFiber(fiber)
    else if (isKept && branch.abortReason === undefined) branch.merge()
  } catch (thrown) {
    // Any other exception is a bailout, which means that `parent` has ended or must run again. `parent` has recorded
    // that already, so the exception is dropped.
    if (StoreError.is(thrown)) commit.failure ??= thrown
  }
  branch.discard()
  if (branch.abortReason !== undefined) commit.failure ??= concurrentSavepoint()
}

const concurrentSavepoint = (): StoreError =>
  invalidInput(
    "Another fiber of the transaction changed what a nested sql.withTransaction had read from the store. " +
      "Nothing was written. Use Tx.transact for the nested part, which can run again."
  )
