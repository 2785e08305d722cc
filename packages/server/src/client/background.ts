/**
 * Runs the background fibers of a client, such as the renewals of a session, and interrupts them when the client
 * closes. A `FiberSet` would do the same, but adds 300 bytes to a browser bundle.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import { runSharedWith, withoutLocks } from "@weft/domain/internal"
import { untracedContext } from "@weft/domain/internal/client"

export type Fork = <A, E>(effect: Effect.Effect<A, E>) => Fiber.Fiber<A, E>

/** Returns a function that runs effects in the present context, until the scope closes. */
export const background: Effect.Effect<Fork, never, Scope.Scope> = Effect.gen(function* () {
  const run = runSharedWith(withoutLocks(untracedContext(yield* Effect.context())))
  const scope = yield* Scope.fork(yield* Effect.scope)
  return (effect) => Fiber.runIn(run(effect), scope)
})
