/** Finds the numbers in text that JavaScript would round. */

/** Up to 15 digits with a small exponent survive `JSON.parse`. */
export const mayBeRounded: RegExp = /[\d.]{16}|\d[eE][+-]?\d{3}/

/** A number as digits without zeros at either end, times a power of ten. */
export const scientificOf = (decimal: string): { readonly digits: string; readonly power: number } => {
  const [mantissa, exponent = "0"] = decimal.replace(/^-/, "").split(/e/i)
  const [whole, fraction = ""] = mantissa!.split(".")
  const all = (whole + fraction).replace(/^0+/, "")
  const digits = all.slice(0, all.search(/[1-9]0*$/) + 1)
  return { digits, power: digits === "" ? 0 : Number(exponent) - fraction.length + all.length - digits.length }
}

const isSame = (one: string, other: string): boolean => {
  const [a, b] = [scientificOf(one), scientificOf(other)]
  return a.digits === b.digits && a.power === b.power
}

/** A fraction becomes the nearest number, as in any program. Digits before the point must not change. */
export const isRounded = (decimal: string, number: number, isWhole: boolean): boolean => {
  const size = Math.abs(number)
  if (size === Infinity) return true
  if (size <= Number.MAX_SAFE_INTEGER)
    return (size === 0 || (isWhole && Number.isInteger(size))) && !isSame(decimal, String(size))
  const isMeasure = size >= 1e21 && /e/i.test(decimal)
  return !isMeasure && !isSame(decimal, String(size)) && !isSame(decimal, String(BigInt(size)))
}
