/**
 * Runs nested transactions, and the sides of `Tx.orElse`, as branches of the transaction around them. The writes of a
 * branch are kept only if it succeeds.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import { isPromise, returnedPromise } from "../../backend/input/promises.ts"
import * as StoreError from "../../backend/StoreError.ts"
import { Attempt, type BranchBase } from "./Attempt.ts"
import { nestedTooDeeply } from "./refusals.ts"
import { restart, restartExit } from "./bailouts.ts"
import { Transaction } from "./Transaction.ts"

type AnyEffect = Effect.Effect<any, any, any>

/** A read passes through all branches around it. This many levels fit on the call stack. */
const maxNestingDepth = 1_000

/**
 * Runs `self` as a branch of an attempt. The branch's writes are kept only if it succeeds. If the branch asks to wait
 * (`Tx.retry`), `orElse` runs instead. Without `orElse`, the whole transaction waits. With `base`, the branch reads
 * from that instead of its parent.
 */
export const branch = (
  self: AnyEffect,
  parent: Attempt,
  fiber: Fiber.Fiber<any, any>,
  orElse?: () => AnyEffect,
  base?: BranchBase
): AnyEffect => {
  const refused = parent.transaction.guard.refuseUse(fiber, parent)
  if (refused !== undefined) return refused
  if (parent.depth >= maxNestingDepth) return Exit.fail(nestedTooDeeply(parent.label, maxNestingDepth))
  const { context } = fiber
  const { external } = parent.transaction.options
  let attempt = parent
  const discard = (): void => {
    if (attempt !== parent) attempt.discard()
  }
  const begin = (): AnyEffect => {
    discard()
    parent.check()
    attempt = new Attempt(parent.transaction, parent, base)
    fiber.setContext(Context.add(external?.contextOfBranch(context, attempt) ?? context, Transaction, attempt))
    return Effect.matchCauseEffect(self, {
      onSuccess: (value) => end(isPromise(value) ? returnedPromise.transaction() : Exit.succeed(value)),
      onFailure: (cause) => end(Exit.failCause(cause))
    })
  }
  const endBranch = (): undefined => {
    fiber.setContext(context)
    if (attempt !== parent) attempt.active = false
  }
  const end = (exit: Exit.Exit<any, any>): AnyEffect => {
    const isBlocked = attempt.isBlocked(exit)
    endBranch()
    // A concurrent branch has changed something that this branch has read, so this branch runs again. If the whole
    // attempt is aborted, `begin` throws instead.
    if (attempt.abortReason !== undefined) return begin()
    if (isBlocked) {
      discard()
      if (orElse !== undefined) return branch(Effect.suspend(orElse), parent, fiber)
      parent.addWaitingFiber(fiber)
      return parent.retryExit
    }
    if (Exit.isFailure(exit)) return exit
    // If the scheduler paused this fiber right after the merge, a race could declare the branch a loser although its
    // writes are merged. So a pause that is near happens before the merge.
    const { guard } = parent.transaction
    return guard.isPauseNear(fiber) ? guard.afterYield(fiber, () => merge(exit)) : merge(exit)
  }
  const merge = (exit: Exit.Exit<any, any>): AnyEffect => {
    try {
      attempt.merge()
      return exit
    } catch (thrown) {
      if (thrown === restart) return attempt.abortReason === undefined ? restartExit : begin()
      if (StoreError.StoreError.is(thrown)) return Exit.fail(thrown)
      throw thrown
    }
  }
  return Effect.onExitPrimitive(Effect.suspend(begin), (): undefined => {
    endBranch()
    discard()
  })
}
