/**
 * Lets any step of the fast codec give up. The codec supports only the common cases, and leaves all others to
 * `SchemaBinary` (`FastCodec.ts`). `FastParser.ts` leaves them to Effect's parser in the same way.
 */
import type * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"

/** Made once, because nobody reads its stack. */
const declined = new Error("The fast codec leaves this to SchemaBinary")

/** Leaves a Schema, a value or some bytes to `SchemaBinary`. */
export const decline = (): never => {
  throw declined
}

/**
 * Returns the value of an effect that has already succeeded, and declines any other. It never runs the effect, which
 * may wait or read its caller's services. So no cached value depends on which fiber read it first.
 */
export const resultOf = <A>(effect: Effect.Effect<A, unknown, unknown>): A =>
  Exit.isExit(effect) && Exit.isSuccess(effect) ? (effect.value as A) : decline()
