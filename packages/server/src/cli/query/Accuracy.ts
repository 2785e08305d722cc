/**
 * Tracks the floating-point error of a SQL expression in `weft query`: how close DuckDB's result is to PostgreSQL's.
 * `comparisons.ts` uses this to refuse queries that could return wrong rows. Pure.
 *
 * In DuckDB, `/` and `avg` of exact numbers give a double. That does no harm if it is the double nearest to the exact
 * result: equal numbers then have equal doubles. One operation on whole numbers gives that double. But 3.27 / 3 rounds
 * twice, first the dividend and then the result, so it may differ from 1.09.
 */

export interface Accuracy {
  /**
   * A `quotient` is exact in PostgreSQL, but a double in DuckDB. A `double` is a double in both. All else is `exact`.
   */
  readonly kind: "exact" | "double" | "quotient"
  /**
   * Whether DuckDB's double is the correctly rounded value of PostgreSQL's result. Two such values can be compared
   * safely.
   */
  readonly isNearest: boolean
  /** Whether rows with equal exact values have equal doubles, so that a query can group and sort by the expression. */
  readonly keepsTies: boolean
  /** Whether the double has the sign of the exact value, so that it can be compared with zero. */
  readonly keepsSign: boolean
  /**
   * Whether the double, although not `isNearest`, is exact whenever the true value is a whole number or a binary
   * fraction, such as 2.75.
   */
  readonly keepsWholes: boolean
  readonly isWhole: boolean
  /** An estimate of the digits before the decimal point, from the literals and stored decimals in the expression. */
  readonly wholeDigits: number
  /** Whether the value is the same in all rows in which it is not NULL. */
  readonly isConstant: boolean
  /** The value, if the expression is a literal. `null` for NULL. */
  readonly literal?: number | null | undefined
}

/** The significant decimal digits that a double always preserves. */
export const doubleDigits = 15

/**
 * DuckDB divides the exact sum of `avg` with 11 more bits than a double has, and rounds again. That can miss the nearest
 * double of a decimal that has more digits after the point than this.
 */
const maxAverageScale = 5

/** Rounding to more digits after the point than this may keep the error of a double. */
const maxRoundedScale = 12

export const exact: Accuracy = {
  kind: "exact",
  isNearest: true,
  keepsTies: true,
  keepsSign: true,
  keepsWholes: false,
  isWhole: false,
  wholeDigits: 0,
  isConstant: false
}

export const isQuotient = ({ kind }: Accuracy): boolean => kind === "quotient"

const areNearest = (all: ReadonlyArray<Accuracy>): boolean => all.every(({ isNearest }) => isNearest)

const isZeroOrNull = ({ literal }: Accuracy): boolean => literal === 0 || literal === null

const isPowerOfTwo = ({ literal }: Accuracy): boolean => Number.isInteger(Math.log2(Math.abs(literal ?? 0)))

/** Whether a double holds a number exactly, as it does 5 and 2.75. */
const isExactAsDouble = ({ isNearest, isWhole, literal }: Accuracy): boolean =>
  isNearest && (isWhole || Number.isInteger((literal ?? NaN) * 1024))

const isExactIfWhole = (number: Accuracy): boolean => number.isNearest || number.keepsWholes

/**
 * Whether an inexact `number` still compares correctly with `other`, because that is zero, NULL or exact as a double.
 */
const isExactAt = (number: Accuracy, other: Accuracy): boolean =>
  (number.keepsSign && isZeroOrNull(other)) || (isExactIfWhole(number) && isExactAsDouble(other))

export const areComparable = (a: Accuracy, b: Accuracy): boolean =>
  ![a, b].some(isQuotient) || areNearest([a, b]) || isExactAt(a, b) || isExactAt(b, a)

/**
 * Returns the accuracy of an operation's result. If the result is a quotient, it has only the guarantees that `kept`
 * sets.
 */
export const resultOf = (operands: ReadonlyArray<Accuracy>, kept: Partial<Accuracy> = {}): Accuracy => {
  const result: Accuracy = {
    ...exact,
    isWhole: kept.isWhole ?? false,
    wholeDigits: kept.wholeDigits ?? Math.max(0, ...operands.map(({ wholeDigits }) => wholeDigits)),
    isConstant: kept.isConstant ?? (operands.length > 0 && operands.every(({ isConstant }) => isConstant))
  }
  const quotients = operands.filter(isQuotient)
  // PostgreSQL also converts a decimal to the nearest double if the other operand is a double.
  if (operands.some(({ kind }) => kind === "double") && areNearest(quotients)) return { ...result, kind: "double" }
  const { isNearest = false, keepsSign = false, keepsTies = false, keepsWholes = false } = kept
  if (quotients.length === 0 && kept.kind !== "quotient")
    return { ...result, isNearest: isNearest || areNearest(operands) }
  return isNearest
    ? { ...result, kind: "quotient" }
    : { ...result, kind: "quotient", isNearest, keepsSign, keepsTies, keepsWholes }
}

/** Returns the accuracy of a value that may be any of several numbers, as in a CASE or a UNION. */
export const oneOf = (all: ReadonlyArray<Accuracy>): Accuracy => {
  const present = [...new Set(all)].filter(({ literal }) => literal !== null)
  if (present.length === 1) return present[0]!
  const nonZero = present.filter((each) => !isZeroOrNull(each))
  const keepsSign = present.every((each) => each.keepsSign)
  return resultOf(present, {
    isNearest: areNearest(present),
    keepsTies: keepsSign && nonZero.length === 1 && nonZero[0]!.keepsTies,
    keepsSign,
    keepsWholes: present.every(isExactIfWhole),
    isWhole: present.every(({ isWhole }) => isWhole),
    isConstant: false
  })
}

/** Returns the accuracy of an operator's result. `/` is floating-point division. */
export const arithmetic = (operator: "+" | "-" | "*" | "/" | "%", a: Accuracy, b: Accuracy): Accuracy => {
  const areWhole = a.isWhole && b.isWhole
  const isMultiplicative = operator === "*" || operator === "/"
  const roundsOnce = areWhole || (isMultiplicative && isPowerOfTwo(b)) || (operator === "*" && isPowerOfTwo(a))
  return resultOf([a, b], {
    ...(operator === "/"
      ? {
          kind: "quotient",
          keepsWholes: isExactIfWhole(a) && isExactAsDouble(b),
          wholeDigits: a.wholeDigits - b.wholeDigits
        }
      : { isWhole: areWhole }),
    isNearest: roundsOnce && areNearest([a, b]),
    keepsTies: operator !== "%" && ((a.keepsTies && b.isConstant) || (b.keepsTies && a.isConstant)),
    keepsSign: isMultiplicative ? a.keepsSign && b.keepsSign : operator !== "%" && areNearest([a, b])
  })
}

export const sum = (each: Accuracy): Accuracy =>
  resultOf([each], { isWhole: each.isWhole, isNearest: each.isWhole && each.isNearest })

/** Returns the accuracy of `avg`. `scale` is the number of digits after the point in the argument's type. */
export const average = (each: Accuracy, scale: number): Accuracy =>
  resultOf([each], {
    kind: "quotient",
    isNearest: each.isNearest && (each.isWhole || scale <= maxAverageScale),
    keepsTies: !isQuotient(each),
    keepsSign: !isQuotient(each),
    keepsWholes: !isQuotient(each) && each.isNearest
  })

/** Returns the accuracy after a rounding macro of `dialect.ts`, to `scale` digits after the point. */
export const rounded = (number: Accuracy, scale = maxRoundedScale): Accuracy =>
  resultOf([number], {
    isNearest: scale <= Math.min(maxRoundedScale, doubleDigits - number.wholeDigits),
    keepsTies: number.keepsTies,
    isWhole: scale <= 0
  })
