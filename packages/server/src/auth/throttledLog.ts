/**
 * Limits a warning to one in 10 seconds. It is for events that clients can cause at any rate, which would flood the
 * log.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { monotonicMillis } from "@weft/domain/internal"

/** Time between two warnings, in milliseconds. */
const intervalMillis = 10_000

/**
 * Returns a rate-limited function that logs warnings. `textOf` gets the number of calls since the last logged one. Up
 * to `maxSubjects` warnings are logged in one interval, if each has a different `subject`.
 */
export const throttledWarning = (maxSubjects = 1) => {
  let quietUntil = 0
  let count = 0
  const logged = new Set<string>()
  return Effect.fnUntraced(function* (textOf: (count: number) => string, subject = "") {
    count++
    const now = monotonicMillis(yield* Clock.Clock)
    if (now >= quietUntil) {
      quietUntil = now + intervalMillis
      logged.clear()
    }
    if (logged.size === maxSubjects || logged.has(subject)) return
    logged.add(subject)
    yield* Effect.logWarning(textOf(count))
    count = 0
  })
}
