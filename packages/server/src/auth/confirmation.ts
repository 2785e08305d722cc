/**
 * A server that has lost its store does not hear of `login.disconnect` (`disconnects.ts`), though other servers may still
 * commit one. That would only make `authenticate` decide anew. So before such a server lets a call of an end user
 * through, it asks `authenticate` again by itself.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { monotonicMillis } from "@weft/domain/internal"

/** How long calls wait for an answer, and how long that answer then holds. */
const confirmationMillis = 1000

/** Returns an effect that tells whether a login still holds. Its callers share a run of `check`, which gets `context`. */
export const confirmation = (
  check: Effect.Effect<boolean>,
  context: Context.Context<never>
): Effect.Effect<boolean> => {
  const now = () => monotonicMillis(Context.get(context, Clock.Clock))
  let fiber: Fiber.Fiber<boolean> | undefined
  let untilMillis = 0
  const renew = () => void (untilMillis = now() + confirmationMillis)
  return Effect.suspend(() => {
    if (fiber === undefined || (fiber.pollUnsafe() !== undefined && now() >= untilMillis)) {
      renew()
      fiber = Effect.runForkWith(context)(check)
      fiber.addObserver(renew)
    }
    const result = Effect.timeoutOption(Fiber.join(fiber), Math.max(0, untilMillis - now()))
    return fiber.pollUnsafe() ?? Effect.map(result, Option.contains(true))
  })
}
