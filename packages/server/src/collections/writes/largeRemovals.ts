/**
 * A server runs each call in one transaction, so a removal of any size can't be one call. It is one if the store's
 * limits allow that. Otherwise the client removes in steps, with one call for each.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { removeByIndex } from "@weft/domain/internal/client"
import { isTooLarge } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { inSteps } from "../../client/calls/HeldWrites.ts"
import type { Remote } from "../../client/Remote.ts"

type Call<A> = Effect.Effect<A, StoreError, Remote>

/** The number of items that one step may remove. */
export const stepLimit: Schema.Int = Schema.Int.check(Schema.isBetween({ minimum: 1, maximum: 1_024 }))

/** If `whole` exceeds a limit, runs `step` until that finds fewer items than its limit, and then `last`. */
export const atOnceOrInSteps = (
  whole: Call<void>,
  step: (limit: number) => Call<number>,
  last: Call<void> = Effect.void
): Call<void> => {
  const steps = () => removeByIndex((limit) => Effect.map(step(limit), (found) => [found, found] as const))
  return inSteps(Effect.catchIf(whole, isTooLarge, () => Effect.andThen(steps(), last)))
}
