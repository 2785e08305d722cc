/** Like `Effect.catch`, but the handler also gets the cause, which has the stack frames of the error. */
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"

export const catchWithCause = <A, E, R, B, E2, R2>(
  self: Effect.Effect<A, E, R>,
  handle: (error: E, cause: Cause.Cause<E>) => Effect.Effect<B, E2, R2>
): Effect.Effect<A | B, E2, R | R2> =>
  Effect.catchCause(self, (cause) => Effect.catch(Effect.failCause(cause), (error) => handle(error, cause)))
