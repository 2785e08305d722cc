/** Converts the options that are durations to milliseconds. */
import * as Duration from "effect/Duration"
import * as Option from "effect/Option"
import { isObjectOrArray } from "effect/Predicate"

/** Returns the milliseconds of an option. Throws `RangeError` unless it is a duration from `least` to `most`. */
export const millisOption = (name: string, input: Duration.Input, least = 0, most = Infinity): number => {
  const hasParts = isObjectOrArray(input) && !Duration.isDuration(input)
  // Effect treats NaN as 0, also in `{ seconds: NaN }`.
  const hasNaN = (hasParts ? Object.values(input) : [input]).some(Number.isNaN)
  const millis = Option.match(Duration.fromInput(input), { onNone: () => Number.NaN, onSome: Duration.toMillis })
  if (!hasNaN && millis >= least && millis <= most) return millis
  const given = hasParts ? JSON.stringify(input) : String(input)
  const range = most === Infinity ? `of at least ${least}` : `from ${least} to ${most}`
  throw new RangeError(`${name} cannot be ${given}: it must be a duration ${range} ms`)
}
