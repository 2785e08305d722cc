/** Converts the options that are durations to milliseconds. */
import * as Duration from "effect/Duration"
import * as Option from "effect/Option"
import { isObjectOrArray } from "effect/Predicate"

const units = ["weeks", "days", "hours", "minutes", "seconds", "milliseconds", "microseconds", "nanoseconds"]

/**
 * Whether Effect would silently read this input as 0. It does so for NaN, and for parts of an object that it doesn't
 * know: `{ seconds: NaN }`, `{ day: 1 }` or a `Date`.
 */
const isMisread = (input: unknown): boolean => {
  if (typeof input !== "object" || input === null || Duration.isDuration(input)) return Number.isNaN(input)
  if (Object.values(input).some(Number.isNaN)) return true
  if (Array.isArray(input)) return false
  // A `Temporal.Duration` inherits its units.
  return !units.some((unit) => unit in input) || Object.keys(input).some((key) => !units.includes(key))
}

/** Returns the milliseconds of an option. Throws `RangeError` unless it is a duration from `least` to `most`. */
export const millisOption = (name: string, input: Duration.Input, least = 0, most = Infinity): number => {
  const hasParts = isObjectOrArray(input) && !Duration.isDuration(input)
  const millis = Option.match(Duration.fromInput(input), { onNone: () => Number.NaN, onSome: Duration.toMillis })
  if (!isMisread(input) && millis >= least && millis <= most) return millis
  const given = hasParts ? JSON.stringify(input) : String(input)
  const range = most === Infinity ? `of at least ${least}` : `from ${least} to ${most}`
  throw new RangeError(`${name} cannot be ${given}: it must be a duration ${range} ms`)
}
