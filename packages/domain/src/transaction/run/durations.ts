/** Converts durations given by callers to milliseconds. */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"

/**
 * Returns the milliseconds of a duration, or `Infinity`. A negative one gives 0, because it was computed from a past
 * date. Throws `StoreError` (`InvalidInput`) for NaN and for other values. `what` names it in the message.
 */
export const millisOf = (what: string, input: Duration.Input): number => {
  if (hasNaN(input)) throw invalidDuration(what, input)
  try {
    return Math.max(0, Duration.toMillis(Duration.fromInputUnsafe(input)))
  } catch {
    throw invalidDuration(what, input)
  }
}

/** Like `millisOf`, but fails instead of throwing. */
export const inMillis = (what: string, input: Duration.Input): Effect.Effect<number, StoreError> =>
  // `millisOf` throws nothing else.
  Effect.try({ try: () => millisOf(what, input), catch: (error) => error as StoreError })

/** Effect treats NaN as 0, also inside an object: `{ seconds: NaN }`. */
const hasNaN = (input: unknown): boolean =>
  Number.isNaN(input) ||
  (typeof input === "object" && input !== null && !Duration.isDuration(input) && Object.values(input).some(hasNaN))

const invalidDuration = (what: string, input: unknown): StoreError => {
  const given = Duration.isDuration(input) || typeof input !== "object" ? String(input) : JSON.stringify(input)
  return invalidInput(`${what} cannot be ${given}. Nothing was done`)
}
