/**
 * A hook that notifies the caller of a transaction when the transaction waits by `Tx.retry`. A server then no longer
 * counts the call as load.
 */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"

/**
 * Finds out when a wait will end. Returns 0 if the transaction's read set has changed, and otherwise its wake-up time,
 * or `Infinity` if it has none.
 */
export type EndOfWait = Effect.Effect<number, StoreError>

/** Called each time before a transaction of the fiber waits for a change. */
export const OnWait = Context.Reference<((end?: EndOfWait) => void) | undefined>("@weft/OnWait", {
  defaultValue: () => undefined
})
