/** Checks whole numbers that callers pass, such as a limit or a capacity. */
import { invalidInput } from "../errors.ts"

/** Returns `value` if it is a whole number from `least` to `most`. Else throws `StoreError` (`InvalidInput`). */
export const wholeNumber = (what: string, value: number, least = 0, most: number = Number.MAX_SAFE_INTEGER): number => {
  if (Number.isSafeInteger(value) && value >= least && value <= most) return value
  throw invalidInput(`${refusal(what, value, least, most)}. Nothing was done`)
}

/** Returns an option that a collection, lock or space is made with. Throws `RangeError` unless it is a whole number. */
export const wholeOption = (what: string, value: number, least = 0, most: number = Number.MAX_SAFE_INTEGER): number => {
  if (Number.isSafeInteger(value) && value >= least && value <= most) return value
  throw new RangeError(refusal(what, value, least, most))
}

const refusal = (what: string, value: unknown, least: number, most: number): string => {
  // Callers without types may pass a string.
  const given = typeof value === "number" ? String(value) : JSON.stringify(value)
  return `${what} must be a whole number from ${least} to ${most}, not ${given}`
}
