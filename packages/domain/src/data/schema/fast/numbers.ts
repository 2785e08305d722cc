/**
 * Says which of its three forms `SchemaBinary` chooses for a number: an integer, a short decimal, or a float64.
 * `FastCodec.ts` must write the same bytes, so its writer and reader repeat that choice.
 */

/** The kind of a field's payload, stored in the lowest three bits of its tag. */
export const PayloadKind = { sized: 0, varint: 1, float64: 2, false: 3, true: 4, decimal: 5, int32: 6 } as const

/** The mode of an array of numbers, stored in one byte before them. */
export const NumbersMode = { float64: 0, varint: 1, decimal: 2 } as const

/** The divisor of a decimal, by its scale. */
export const powers = [1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8] as const

export const maxMantissa = 2 ** 41 - 1

/** Whether a number is stored as an integer although its Schema allows fractions. */
export const isShortInteger = (n: number): boolean => Number.isInteger(n) && Math.abs(n) < 2 ** 48

/** Returns the number of decimal digits with which a number is short and exact, or 0. */
export const scaleOf = (n: number): number => {
  for (let scale = 1; scale < powers.length; scale++) {
    const power = powers[scale]!
    const mantissa = Math.round(n * power)
    if (!(Math.abs(mantissa) <= maxMantissa)) return 0
    if (mantissa / power === n) return scale
  }
  return 0
}

/** Returns `2 * magnitude + sign`, which keeps `-0`. */
export const toUnsigned = (n: number): number => (n < 0 || Object.is(n, -0) ? -n * 2 + 1 : n * 2)

export const toSigned = (n: number): number => (n % 2 === 0 ? n / 2 : -((n - 1) / 2))
