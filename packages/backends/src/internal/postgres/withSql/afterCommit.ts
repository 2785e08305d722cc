/**
 * Lets `sql.afterCommit` follow the branches of a transaction, as `Tx.onCommit` does: an effect that a dropped branch
 * has registered must not run.
 *
 * Effect keeps these effects in a list that only `makeWithTransaction` can make and run. So each branch gets a dummy
 * transaction that sends nothing, just for that list. A fiber holds the dummy open, and the branch's `onCommit` hook
 * lets it commit. If the branch is dropped, nothing refers to that fiber any more.
 */
import type { Attempt } from "@weft/domain/internal"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import { CurrentLoggers, TracerEnabled } from "effect/References"
import type { SqlClient } from "effect/sql/SqlClient"
import { withoutStatements } from "./effectKeys.ts"
import { JointConnection } from "./JointConnection.ts"
import { isOpen } from "./bareTransaction.ts"

/** Returns the context for a branch, in which `sql.afterCommit` adds to the branch's own list. */
export const withOwnAfterCommit = (
  { transactionService }: SqlClient,
  context: Context.Context<never>,
  branch: Pick<Attempt, "onCommit">
): Context.Context<never> => {
  const outer = Context.getOrUndefined(context, transactionService)
  // The caller has left the SQL transaction, or has outlived its savepoint.
  if (!JointConnection.is(outer?.[0]) || !isOpen(outer)) return context
  let transaction = outer
  const withTransaction = withoutStatements(transactionService, outer[0])
  const isCommitted = Latch.makeUnsafe()
  const awaitBranchCommit = Effect.withFiber((fiber) => {
    transaction = Context.getUnsafe(fiber.context, transactionService)
    return isCommitted.await
  })
  // With the default scheduler, the forked fiber has reached `awaitBranchCommit` when the fork returns. So
  // `transaction` is set.
  const untraced = Context.add(Context.pick(CurrentLoggers)(context), TracerEnabled, false)
  const dummyFiber = Effect.runForkWith(untraced)(withTransaction(awaitBranchCommit))
  branch.onCommit({ effect: Effect.andThen(isCommitted.open, Fiber.await(dummyFiber)) })
  // The `afterCommit` effects inherit from `untraced` what their own context lacks. So the caller's tracing setting is
  // made explicit here.
  const traced = Context.add(context, TracerEnabled, Context.get(context, TracerEnabled))
  return Context.add(traced, transactionService, transaction)
}
