/**
 * Revalidates an end user's login before a call, while the server can't reach its store. Other servers may still commit
 * a `login.disconnect` (`disconnects.ts`), which this server would miss. Running `authenticate` again is enough,
 * because that is all that a disconnect enforces.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import { monotonicMillis } from "@weft/domain/internal"

/** How long calls wait for a result, and how long that result is then cached. */
const confirmationMillis = 1000

/**
 * Returns an effect that tells whether a login is still valid. Concurrent callers share one run of `check`
 * (single-flight), which runs in `context`.
 */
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
