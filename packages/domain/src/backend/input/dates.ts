/** Converts the dates that a caller gives. */
import * as DateTime from "effect/DateTime"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"

/**
 * Returns the milliseconds since 1970, or `undefined` for what is not a date. Effect reads any object as the parts of a
 * date, and an object without a year as a date in 1970. A job with a `Duration` as `at` would then start immediately.
 */
export const epochMillisOf = (given: DateTime.DateTime.Input): number | undefined =>
  Predicate.isObjectOrArray(given) && !(given instanceof Date || "epochMilliseconds" in given || "year" in given)
    ? undefined
    : Option.getOrUndefined(DateTime.make(given))?.epochMilliseconds
