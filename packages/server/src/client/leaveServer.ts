/** Lets the client of several servers go to another one, although its connection stands. */
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"

/**
 * Returns an effect that replaces the present connection, if another server reaches its store. `undefined` if there is
 * only one server.
 */
export const LeaveServer = Context.Reference<(() => Effect.Effect<void>) | undefined>("@weft/server/LeaveServer", {
  defaultValue: () => undefined
})

/** Returns the failover time of the present server in milliseconds, if it was set there. */
export const ServerFailoverMillis = Context.Reference<() => number | undefined>("@weft/server/ServerFailoverMillis", {
  defaultValue: () => () => undefined
})
