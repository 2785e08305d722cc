/** Converts durations given by callers to milliseconds. */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { invalidInput } from "../errors.ts"
import type { StoreError } from "../StoreError.ts"
import { maxFailoverMillis, minFailoverMillis } from "../../core/sessions/Timeouts.ts"

/**
 * Returns the milliseconds of a duration, or `Infinity`. A negative duration gives 0, because it usually comes from a
 * date that is past. Throws `StoreError` (`InvalidInput`) for NaN, and for a value that is not a duration. `what` names
 * the duration in the message.
 */
export const millisOf = (what: string, input: Duration.Input): number => {
  const millis = signedMillis(input)
  if (Number.isNaN(millis)) throw invalidInput(`${invalidDurationMessage(what, input)}. Nothing was done`)
  return Math.max(0, millis)
}

/** Returns the milliseconds of an option of `make`. Throws `RangeError` if it is not a duration, or is negative. */
export const millisOption = (what: string, input: Duration.Input): number => {
  const millis = signedMillis(input)
  if (!(millis >= 0)) throw new RangeError(invalidDurationMessage(what, input))
  return millis
}

/** The longest delay that a timer of the host supports, in milliseconds. */
export const timerMaxMillis = 2 ** 31 - 1

/**
 * Returns an option of a store or server in whole milliseconds. Throws `RangeError` unless it is from `least` to
 * `most`. By default, that is the range of a timer, beyond which Node fires immediately.
 */
export const wholeMillis = (name: string, input: Duration.Input, least = 1, most: number = timerMaxMillis): number => {
  const millis = signedMillis(input)
  if (millis >= least && millis <= most && millis === Math.floor(millis)) return millis
  const range = most === Infinity ? `at least ${least}` : `from ${least} to ${most}`
  throw new RangeError(`${invalidDurationMessage(name, input)}: it must be a duration in whole milliseconds, ${range}`)
}

/** Returns the option `failoverTimeout` in milliseconds, if it is set. Throws `RangeError` if it is out of range. */
export const failoverMillisOf = (input: Duration.Input | undefined): number | undefined =>
  input === undefined ? undefined : wholeMillis("failoverTimeout", input, minFailoverMillis, maxFailoverMillis)

/** Converts the options of something that opens. Fails with `InvalidInput` if `convert` throws a `RangeError`. */
export const convertOptions = <A>(convert: () => A): Effect.Effect<A, StoreError> =>
  Effect.catchDefect(Effect.sync(convert), (error) =>
    error instanceof RangeError ? Effect.fail(invalidInput(`${error.message}. Nothing was opened`)) : Effect.die(error)
  )

const shortUnits: Readonly<Record<string, string>> = { ms: "millis", s: "seconds", m: "minutes", h: "hours", d: "days" }

/** Describes what `millisOfText` accepts, for messages. */
export const durationSyntax = "a duration with a unit, such as 250ms, 5s, 2m, 1h or 7d"

/**
 * Reads a duration in a URL, flag or environment variable: `5s`, or Effect's `5 seconds` and `Infinity`. Returns NaN
 * for other text. Only 0 needs no unit, because `30` could mean seconds as well as milliseconds.
 */
export const millisOfText = (text: string): number => {
  if (text === "0") return 0
  const spelledOut = text.replace(/(?<=\d)(ms|[smhd])$/, (unit) => ` ${shortUnits[unit]}`)
  return signedMillis(spelledOut as Duration.Input)
}

/** Returns NaN for a value that is not a duration. */
export const signedMillis = (input: Duration.Input): number => {
  try {
    return isMisread(input) ? Number.NaN : Duration.toMillis(Duration.fromInputUnsafe(input))
  } catch {
    return Number.NaN
  }
}

/** Like `millisOf`, but fails instead of throwing. */
export const inMillis = (what: string, input: Duration.Input): Effect.Effect<number, StoreError> =>
  // `millisOf` throws nothing else.
  Effect.try({ try: () => millisOf(what, input), catch: (error) => error as StoreError })

const units = ["weeks", "days", "hours", "minutes", "seconds", "milliseconds", "microseconds", "nanoseconds"]

/**
 * Whether Effect would silently read the input as 0. It does that for NaN, and for objects that it doesn't understand:
 * `{ seconds: NaN }`, `{ day: 1 }` or a `Date`.
 */
const isMisread = (input: unknown): boolean => {
  if (typeof input !== "object" || input === null || Duration.isDuration(input)) return Number.isNaN(input)
  if (Object.values(input).some(Number.isNaN)) return true
  if (Array.isArray(input)) return false
  // A `Temporal.Duration` inherits its units.
  return !units.some((unit) => unit in input) || Object.keys(input).some((key) => !units.includes(key))
}

const invalidDurationMessage = (what: string, input: unknown): string =>
  `${what} cannot be ${Duration.isDuration(input) || typeof input !== "object" ? String(input) : JSON.stringify(input)}`
