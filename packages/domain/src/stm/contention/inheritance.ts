/**
 * Priority inheritance. A transaction may wait for work that commits separately: the opening of a collection, the
 * catch-up of an index, or `Tx.outside`. If its priority delayed these commits, it would wait for itself until
 * `maxPriorityTime`, and all other writers with it. So such work commits whenever the waiting transaction could.
 */
import * as Context from "effect/Context"
import type { RunningTransaction } from "../kernel/RunningTransaction.ts"

/** Returns the transactions that wait for the work of this fiber. For shared work, they change while it runs. */
export type AwaitedBy = () => ReadonlyArray<RunningTransaction>

export const AwaitedBy = Context.Reference<AwaitedBy>("@weft/domain/AwaitedBy", { defaultValue: () => () => [] })

/**
 * Whether the fiber runs in `Tx.outside`. Such work must still wait if it writes what its donor, the transaction that
 * lends it priority, has read. The work may be forked, or run again with each attempt, so the donor might otherwise
 * never commit.
 */
export const IsUserWork = Context.Reference<boolean>("@weft/domain/IsUserWork", { defaultValue: () => false })

/** Returns the context of work that `transaction` waits for. */
export const awaitedBy = <R>(context: Context.Context<R>, transaction: RunningTransaction): Context.Context<R> => {
  const outer = Context.get(context, AwaitedBy)
  return Context.add(context, AwaitedBy, () => [transaction, ...outer()])
}

/** Returns the transactions whose priority this one inherits. */
export const donorsOf = ({ context, engine }: RunningTransaction): ReadonlyArray<RunningTransaction> =>
  Context.get(context, AwaitedBy)().filter((each) => each.engine === engine && each.contender?.isPrioritized === true)
