/**
 * The settings in a fiber's context that say how its transactions behave in a conflict: the default retry policy, and
 * whether they give way to others. An option `retry` of a transaction overrides the policy.
 */
import * as Context from "effect/Context"
import { hideForeignTransactions } from "../interop/strayWrites.ts"
import { Transaction } from "../kernel/Transaction.ts"
import type { Policy } from "../kernel/TransactOptions.ts"

/**
 * The policy that `RetryPolicy.layer` has provided. If it is `undefined`, the policy with which the store was opened
 * applies. `"default"` asks for Weft's own behaviour in any case.
 */
export const ProgramPolicy = Context.Reference<Policy | "default" | undefined>("@weft/domain/RetryPolicy", {
  defaultValue: () => undefined
})

/**
 * Returns the context for background work of a store, such as heartbeats and cleanups. The application's retry policy
 * may wait long or give up, which would cost a session its lease. So this resets the policy. It also hides the
 * transaction in which the work was started: that of Weft, of SQL, or an `Effect.tx`.
 */
export const withDefaultPolicy = <R>(context: Context.Context<R>): Context.Context<R> =>
  Context.add(
    hideForeignTransactions(Context.omit(Transaction)(context) as Context.Context<R>),
    ProgramPolicy,
    "default"
  )

/**
 * Whether the caller's transactions give way to all others: they don't queue for keys, take priority or index tuples. A
 * server sets this for users who may only read, so that they can't slow down writers.
 */
export const IsYielding = Context.Reference<boolean>("@weft/domain/IsYielding", { defaultValue: () => false })
