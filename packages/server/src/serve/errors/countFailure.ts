/**
 * Counts the failure of a query in the reports of this process. Reports usually count failed transactions, but a query
 * can fail although its transaction has succeeded: the transaction of a live query returns the failure as a value, and
 * a result is encoded only afterwards.
 */
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type { StoreKey } from "@weft/domain/unstable"

export const countFailure = (store: StoreKey<any>, name: string, cause: Cause.Cause<unknown>): Effect.Effect<void> =>
  Effect.map(Effect.serviceOption(store), (found) =>
    Option.getOrUndefined(found)?.engine.reporter?.transaction(name).failAfterAll(cause)
  )
