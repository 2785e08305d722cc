/** Converts durations given by callers to milliseconds. */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { invalidInput } from "../errors.ts"
import type { StoreError } from "../StoreError.ts"

/**
 * Returns the milliseconds of a duration, or `Infinity`. A negative duration gives 0, because it usually comes from a
 * date that is past. Throws `StoreError` (`InvalidInput`) for NaN, and for a value that is no duration. `what` names
 * the duration in the message.
 */
export const millisOf = (what: string, input: Duration.Input): number => {
  const millis = signedMillis(input)
  if (Number.isNaN(millis)) throw invalidInput(`${refusal(what, input)}. Nothing was done`)
  return Math.max(0, millis)
}

/** Returns the milliseconds of an option of `make`. Throws `RangeError` if it is no duration, or is negative. */
export const millisOption = (what: string, input: Duration.Input): number => {
  const millis = signedMillis(input)
  if (!(millis >= 0)) throw new RangeError(refusal(what, input))
  return millis
}

/** Returns NaN for a value that is no duration. */
const signedMillis = (input: Duration.Input): number => {
  try {
    return hasNaN(input) ? Number.NaN : Duration.toMillis(Duration.fromInputUnsafe(input))
  } catch {
    return Number.NaN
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

const refusal = (what: string, input: unknown): string =>
  `${what} cannot be ${Duration.isDuration(input) || typeof input !== "object" ? String(input) : JSON.stringify(input)}`
