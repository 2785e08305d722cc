/** Keeps states that depend on the time, for rate limits and circuit breakers. Both are called *limits* here. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Step } from "../../core/effect/rateLimits.ts"
import type * as DMap from "../../data/collections/map/DMap.ts"
import { nowMillisAfter } from "../../data/expiry/FutureTimes.ts"
import { refuseInWorkflow } from "../../stm/context/inWorkflow.ts"
import { outsideContext } from "../../stm/context/outsideTransactions.ts"
import * as Operation from "../../stm/operations/Operation.ts"
import { isExplained, withoutCommit } from "../../stm/operations/ownCommits.ts"
import { Store } from "../../stm/store/Store.ts"
import * as Tx from "../../stm/Tx.ts"
import { shortKey } from "./shortKey.ts"

/**
 * The Schema of a stored state, with the time at which it was written. That time is by the *limit's clock*. If the
 * clocks of the processes differ, that is the fastest one that has used this limit (`FutureTimes.ts`).
 */
export const withTimestamp = <S extends Schema.Top>(state: S) => Schema.Struct({ state, atMillis: Schema.Number })

type States<S> = DMap.DMap<string, { readonly state: S; readonly atMillis: number }>

/** Changes the state of a key in one transaction. */
export const updateState = <S, A>(
  states: States<S>,
  name: string,
  rule: (before: S | undefined, now: number) => Step<S, A>
): Effect.Effect<A, StoreError, Store> =>
  Effect.flatMap(shortKey(name), (key) =>
    Tx.transact(
      Effect.gen(function* () {
        const before = Option.getOrUndefined(yield* states.get(key))
        const [storeMillis, atMillis] = yield* Operation.make(
          Store,
          "now",
          (tx) => [tx.nowMillis(), nowMillisAfter(tx, `${states.name}/${key}`, before?.atMillis)] as const
        )
        const { result, next } = rule(before?.state, atMillis)
        if (next === undefined) return result
        const after = { state: next.state, atMillis }
        // `untilMillis` is by the limit's clock, which may be ahead of ours. The time to live is counted from our own
        // time, so that the state expires at `untilMillis`. Otherwise the process with the fastest clock would find it
        // expired too early.
        if (next.untilMillis === undefined) yield* states.modify(key, () => after)
        else yield* states.set(key, after, { timeToLive: Math.ceil(next.untilMillis - storeMillis) })
        return result
      })
    )
  )

/**
 * Returns a function that runs `self` on a store, outside the caller's transaction. If that transaction fails, its calls
 * of other systems remain, so they must still count. Under `Tx.explain`, which must change nothing, the function runs
 * `joinable` without a commit instead. `joinable` does the same as `self`, but can run inside a transaction.
 */
export const runnerOn = <E>(store: Store.Shape, toError: (error: StoreError) => E) => {
  const ownContext = memoize((context: Context.Context<never>) => Context.add(outsideContext(context), Store, store))
  return <A>(self: Effect.Effect<A, StoreError, Store>, joinable = () => self): Effect.Effect<A, E> =>
    Effect.withFiber((fiber) => {
      const chosen = isExplained(fiber) ? withoutCommit(joinable(), Store) : self
      return refuseInWorkflow(fiber) ?? Effect.mapError(Effect.updateContext(chosen, ownContext), toError)
    })
}
