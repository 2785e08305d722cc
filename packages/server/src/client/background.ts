/** Runs the work of a client that has no caller. A `FiberSet` would do, but adds 300 bytes to a page. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"

export type Fork = <A, E>(effect: Effect.Effect<A, E>) => Fiber.Fiber<A, E>

/** Returns a function that runs effects in the present context, until the scope closes. */
export const background: Effect.Effect<Fork, never, Scope.Scope> = Effect.gen(function* () {
  const run = Effect.runForkWith(yield* Effect.context())
  const scope = yield* Scope.fork(yield* Effect.scope)
  return (effect) => Fiber.runIn(run(effect), scope)
})
