/** Reads a time that is a number: the seconds or smaller units since 1970. */
import type { Reading } from "./input.ts"
import { Refusal } from "./Refusal.ts"

/** How many digits a unit has more than milliseconds. */
const extraDigits = { s: -3, ms: 0, us: 3, ns: 6 }

/** As milliseconds, `20250131` would be on the first day of 1970, and `202501311430` in 1976. */
export const dayInDigits: RegExp = /^(?:19|20)\d\d(?:0[1-9]|1[0-2])(?:0[1-9]|[12]\d|3[01])(?:[0-2]\d(?:[0-5]\d){1,2})?$/

/** A smaller number may be a year or seconds, and a larger one microseconds. These are in 1973 and in 9999. */
const [minMillis, maxMillis] = [1e11, 253_402_300_799_999]

/** The last time that a `Date` can hold. */
const endOfTime = 8.64e15

export const epochPattern: RegExp = /^-?\d+(?:\.\d+)?$/

/** Returns milliseconds. `isMillis` says that the Schema itself writes them. Otherwise a unit must be given. */
export const readEpoch = (digits: string, isMillis: boolean, { isObserving, notation }: Reading): number | Refusal => {
  const { storedTimes, timeUnit } = notation.given
  const [whole, fraction = ""] = digits.split(".")
  const extra = extraDigits[timeUnit ?? "ms"]
  const millis = Number(extra < 0 ? whole + fraction.padEnd(3, "0").slice(0, 3) : BigInt(whole!) / 10n ** BigInt(extra))
  const size = Math.abs(millis)
  if (timeUnit !== undefined && size > (isMillis && timeUnit === "ms" ? endOfTime : maxMillis))
    return new Refusal("is not a date in this unit. Write it like 2025-01-31T14:30Z", { text: digits })
  if (isObserving) storedTimes?.add(millis)
  if (Number(digits) === 0 || size === endOfTime || storedTimes?.has(millis)) return millis
  if (dayInDigits.test(digits) && !((timeUnit !== undefined || size >= minMillis) && notation.ask("isMillis")))
    return new Refusal("is ambiguous: it may be a date without dashes. Write it like 2025-01-31", { text: digits })
  const isPlain = size >= minMillis && size <= maxMillis && !/[1-9]/.test(fraction)
  if (isPlain && isObserving) notation.show("isMillis", true)
  if (isPlain || timeUnit !== undefined) return millis
  // Among birthdays, some are near 1970.
  if (size < minMillis && size % 60_000 === 0 && notation.ask("isMillis")) return millis
  return new Refusal("is ambiguous: as milliseconds, it is an unlikely time. Write it like 2025-01-31T14:30Z", {
    text: digits,
    option: "timeUnit"
  })
}
