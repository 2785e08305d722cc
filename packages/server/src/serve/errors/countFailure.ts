/**
 * Tells the reports of a query that fails although its transaction has succeeded. The transaction of a live query returns
 * the failure as a value, and any result is encoded only afterwards.
 */
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type { StoreKey } from "@weft/domain/extension"

export const countFailure = (store: StoreKey<any>, name: string, cause: Cause.Cause<unknown>): Effect.Effect<void> =>
  Effect.map(Effect.serviceOption(store), (found) =>
    Option.getOrUndefined(found)?.engine.reporter?.transaction(name).failAfterAll(cause)
  )
