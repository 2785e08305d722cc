/** Lets the client of several servers go to another one, although its connection stands. */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"

/**
 * Returns an effect that ends the present connection, so that the next one goes to another server. `undefined` if there
 * is only one server.
 */
export const LeaveServer = Context.Reference<(() => Effect.Effect<void>) | undefined>("@weft/server/LeaveServer", {
  defaultValue: () => undefined
})
