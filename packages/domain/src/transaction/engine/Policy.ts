/**
 * The type of a retry policy, and the reference by which `RetryPolicy.layer` gives a policy to transactions that name
 * none.
 */
import * as Context from "effect/Context"
import type * as Schedule from "effect/Schedule"
import type { Key } from "../../core/keys/Key.ts"
import type { Version } from "../../core/commits/Version.ts"
import { hideForeignTransactions } from "../external/strayWrites.ts"
import { Transaction } from "../Transaction.ts"

/** A conflict, as a policy sees it. It does not fail the transaction by itself. */
export interface Conflict {
  /**
   * Keys that have changed since the transaction read them: the version it read, and the current one (`undefined` if
   * not known).
   */
  readonly keys: ReadonlyArray<{ readonly key: Key; readonly expected: Version; readonly actual: Version | undefined }>
  /** Ranges in which another transaction wrote or deleted something. */
  readonly ranges: ReadonlyArray<{ readonly start: Key; readonly end: Key }>
  /** The attempt that failed, counted from 1. */
  readonly attempt: number
  /** Milliseconds since the first attempt failed. */
  readonly elapsedMillis: number
  /** Whether the other transaction ran in this process. */
  readonly local: boolean
  /** The `SqlError`, if the conflict was a deadlock or a serialization failure of the SQL in `PostgresTx.transact`. */
  readonly cause?: Error
}

/**
 * Builds a schedule that can inspect conflicts:
 * `($) => $(Schedule.recurs(5)).pipe(Schedule.while(({ input }) => ...))`.
 */
export type Builder = (
  $: <O, E, R>(schedule: Schedule.Schedule<O, Conflict, E, R>) => Schedule.Schedule<O, Conflict, E, R>
) => Schedule.Schedule<unknown, Conflict>

/** A retry policy. When it ends, the transaction fails with `RetriesExhausted`. */
export type Policy = Schedule.Schedule<unknown, Conflict> | Builder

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
