/** Reads durations as people write them: `5 minutes`, `1h 30m`, `1:30:00` and `PT1H30M`. */
import type { Reading } from "./input.ts"
import { readDecimal } from "./numbers.ts"
import { Refusal } from "./Refusal.ts"

const second = 1_000_000_000n

/** Months and years have no fixed length. A capital `M` may mean either months or minutes. */
const units: ReadonlyArray<readonly [RegExp, bigint]> = [
  [/^(?:ns|nanos?|nanoseconds?)$/i, 1n],
  [/^(?:[uµ]s|micros?|microseconds?)$/i, 1000n],
  [/^(?:ms|millis?|milliseconds?)$/i, 1_000_000n],
  [/^(?:s|secs?|seconds?)$/i, second],
  [/^(?:m|[Mm]ins?|[Mm]inutes?|MINUTES?)$/, 60n * second],
  [/^(?:h|hrs?|hours?)$/i, 3600n * second],
  [/^(?:d|days?)$/i, 86_400n * second],
  [/^(?:w|weeks?)$/i, 604_800n * second]
]

const clock = /^(\d+):([0-5]\d):([0-5]\d(?:\.\d+)?)$/
const iso = /^P(?=.)(\d+W)?(\d+D)?(?:T(?=.)([\d.]+H)?([\d.]+M)?([\d.]+S)?)?$/
const part = /(\d[\d.,]*) ?([a-zµ]+),? */giy

/** Spells the clock's and the ISO form as amounts with units. Their `1.500` is a fraction, which a zero shows. */
const withUnits = (text: string): string => {
  const spelled = iso.test(text) ? text.replaceAll(/[PT]/g, "").toLowerCase() : text.replace(clock, "$1h$2m$3s")
  return spelled === text ? text : spelled.replaceAll(/\.\d{3}(?!\d)/g, "$&0")
}

/** Returns nanoseconds. */
export const readDuration = (text: string, reading: Reading): bigint | Refusal => {
  const isNegative = text.startsWith("-")
  const amounts = isNegative ? text.slice(1) : text
  const { timeUnit } = reading.notation.given
  const isBare = /^\d[\d.,]*$/.test(amounts)
  const spelled = isBare ? `${amounts}${timeUnit ?? ""}` : withUnits(amounts)
  const option = isBare ? "timeUnit" : undefined
  const invalid = new Refusal("is not a duration. Write it like 90 seconds or 1h 30m", { text, option })
  let [sum, length] = [0n, 0]
  for (const [whole, amount, name] of spelled.matchAll(part)) {
    const unit = units.find(([names]) => names.test(name!))?.[1]
    if (unit === undefined) return invalid
    const decimal = readDecimal(amount!, false, reading)
    if (decimal instanceof Refusal) return decimal
    const [digits, fraction = ""] = decimal.split(".")
    const [scaled, scale] = [BigInt(digits + fraction) * unit, 10n ** BigInt(fraction.length)]
    if (scaled % scale !== 0n) return new Refusal("has a fraction of a nanosecond", { text })
    sum += scaled / scale
    length += whole.length
  }
  if (length === 0 || length < spelled.length) return invalid
  return isNegative ? -sum : sum
}
