/**
 * Limits a warning to one in 10 seconds. It is for events that clients can cause at any rate, which would flood the
 * log.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { monotonicMillis } from "@weft/domain/internal"

/** Time between two warnings, in milliseconds. */
const intervalMillis = 10_000

/** Returns a function that logs some of its warnings. `textOf` gets how many there were since the last one. */
export const occasionally = () => {
  let quietUntil = 0
  let count = 0
  return Effect.fnUntraced(function* (textOf: (count: number) => string) {
    count++
    const now = monotonicMillis(yield* Clock.Clock)
    if (now < quietUntil) return
    quietUntil = now + intervalMillis
    yield* Effect.logWarning(textOf(count))
    count = 0
  })
}
