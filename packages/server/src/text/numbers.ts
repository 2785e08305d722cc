/** Reads numbers as people write them: `1,234.5`, `1.234,5`, `1 234,5`, `1'234.5`, `−3` and `1.5E+03`. */
import { isRounded, scientificOf } from "@weft/domain/core/values/rounding"
import type { Reading } from "./input.ts"
import { type Decimal, mixed } from "./Notation.ts"
import { Refusal } from "./Refusal.ts"

const plainInteger = /^-?\d+$/
/** The usual fraction, which can't be mistaken for thousands. This only saves time. */
const plainFraction = /^-?\d+\.(?:\d\d?|\d{4,})$/
const signed = /^([+\-−]?)([\d.,'’ \u00a0\u202f\u2009]+)([eE][+-]?\d+)?$/

/** Digits in groups of three, or in the Indian groups of two, and then a fraction. */
const spellingWith = (point: string, other: string): RegExp =>
  new RegExp(
    `^(\\d*|[1-9]\\d{0,2}([${other}'’ \\u00a0\\u202f\\u2009])\\d{3}(?:\\2\\d{3})*|[1-9]\\d?(?:,\\d\\d)+,\\d{3})(?:[${point}](\\d*))?$`
  )

const spellings = { point: spellingWith(".", ","), comma: spellingWith(",", ".") }

const digitsBy = (decimal: Decimal, body: string): string | undefined => {
  const [, grouped, , fraction] = spellings[decimal].exec(body) ?? []
  if (grouped === undefined || (grouped === "" && !fraction)) return undefined
  if (decimal === "comma" && grouped.includes(",")) return undefined
  const whole = grouped.replaceAll(/\D/g, "")
  return fraction ? `${whole || "0"}.${fraction}` : whole
}

/** Chooses the decimal separator of a number like `1.234`, which is valid with either. */
const settle = (text: string, body: string, isWhole: boolean, { isObserving, notation }: Reading) => {
  const hasPoint = body.includes(".")
  if (isObserving && isWhole && !body.endsWith("000")) notation.show("decimalIfWhole", hasPoint ? "comma" : "point")
  // JSON ends no fraction with a zero, and most thousands end with one.
  const isAsInJson = hasPoint && notation.given.prefersPoint === true && !isWhole && !body.endsWith("0")
  const isFraction = isAsInJson && notation.ask("currency") === undefined
  const decimal = notation.ask("decimal") ?? (isFraction ? "point" : notation.ask("decimalIfWhole"))
  if (decimal === "point" || decimal === "comma") return decimal
  const reason = "is ambiguous: its separator may mark thousands or a fraction. Write it like 1500 or 1.5"
  return new Refusal(reason, { text, option: "decimal" })
}

export const otherSeparators = "has other separators than an earlier cell of its column. Write all of them alike"

const digitsOf = (text: string, body: string, isWhole: boolean, reading: Reading): string | undefined | Refusal => {
  const by = { point: digitsBy("point", body), comma: digitsBy("comma", body) }
  if (by.point === by.comma) return by.point
  const given = reading.notation.given.decimal
  if (given !== undefined) return by[given] ?? new Refusal(`is not a number with a decimal ${given}`, { text })
  if (by.point !== undefined && by.comma !== undefined) {
    const decimal = settle(text, body, isWhole, reading)
    return decimal instanceof Refusal ? decimal : by[decimal]
  }
  const decimal = by.point === undefined ? "comma" : "point"
  if (reading.isObserving) reading.notation.show("decimal", decimal)
  return reading.notation.isOdd("decimal", decimal) ? new Refusal(otherSeparators, { text }) : by[decimal]
}

/** A spreadsheet shows a number of 12 digits or more as 4.00638E+12, and saves only those digits. */
const shortened = /^-?\d(?:[.,]\d{1,5})?E\+(?:1[1-9]|[2-9]\d)$/

const lostDigits = (text: string): Refusal => new Refusal("may have lost digits. Write all of them", { text })

/** Returns the number as JavaScript spells it, with all its digits. */
export const readDecimal = (text: string, isWhole: boolean, reading: Reading): string | Refusal => {
  if (plainInteger.test(text)) return text
  if (plainFraction.test(text) && reading.notation.given.decimal !== "comma") {
    if (reading.isObserving) reading.notation.show("decimal", "point")
    return reading.notation.isOdd("decimal", "point") ? new Refusal(otherSeparators, { text }) : text
  }
  if (isWhole && shortened.test(text)) return lostDigits(text)
  const [, sign, body, exponent = ""] = signed.exec(text) ?? []
  if (body === undefined) return readAmount(text, isWhole, reading)
  // Nobody separates thousands before an exponent.
  const mantissa = exponent !== "" && /^\d+[.,]\d+$/.test(body) ? `${body}0000` : body
  const digits = digitsOf(text, mantissa, isWhole, reading)
  if (digits === undefined) return new Refusal("is not a number", { text })
  if (digits instanceof Refusal) return digits
  return `${sign === "" || sign === "+" ? "" : "-"}${mantissa === body ? digits : digits.slice(0, -4)}${exponent}`
}

const currencySign = /[A-Z]{0,2}\p{Sc}|\b[A-Z]{3}(?![A-Z])|(?<=\d)[A-Z]{3}$|kr\.?|Fr\.|zł|Kč|Ft|lei|円|元/u

const currencyCodes = Intl.supportedValuesOf("currency")

/** Reads a number with the currency that its whole column has, as in `-$5.00`, `($5.00)` or `5,00 €`. */
const readAmount = (text: string, isWhole: boolean, reading: Reading): string | Refusal => {
  const currency = currencySign.exec(text)?.[0] ?? ""
  const isCode = /^[A-Z]{3}$/.test(currency)
  const amount = text
    .replace(currency, "")
    .trim()
    .replace(/^\((.*)\)$/, "-$1")
    .trim()
    .replace(/^([+\-−])\s+/, "$1")
  const isKnown = isCode ? currencyCodes.includes(currency) : currency !== ""
  if (!isKnown || !signed.test(amount) || text.split(currency).filter((part) => /\d/.test(part)).length !== 1)
    return new Refusal("is not a number", { text })
  if (reading.isObserving) reading.notation.show("currency", currency)
  const shared = reading.notation.ask("currency")
  if (shared === currency) return readDecimal(amount, isWhole, reading)
  const reason =
    shared === mixed ? "has another currency than other cells of its column" : "has a currency. Leave that out"
  return new Refusal(reason, { text })
}

export const toNumber = (decimal: string, isWhole: boolean): number | Refusal => {
  const number = Number(decimal)
  const isShort = decimal.length < 16 && number !== 0 && Math.abs(number) < 1e15
  return !isShort && isRounded(decimal, number, isWhole)
    ? new Refusal("would be rounded, because a number can't hold it", { text: decimal })
    : number
}

/** A larger exponent would let a few characters fill the memory. */
const maxPower = 1000

/** Returns the digits of a whole number. */
export const toInteger = (decimal: string): string | Refusal => {
  if (plainInteger.test(decimal)) return decimal
  const { digits, power } = scientificOf(decimal)
  if (power < 0) return new Refusal("is not a whole number", { text: decimal })
  // Its writer has held it as a floating-point number.
  if (/e/i.test(decimal) && digits.length + power > 15) return lostDigits(decimal)
  return `${decimal.startsWith("-") ? "-" : ""}${digits || "0"}${"0".repeat(power)}`
}

export const toBigDecimal = (decimal: string): string | Refusal =>
  Math.abs(Number(/e(.*)/i.exec(decimal)?.[1] ?? 0)) > maxPower
    ? new Refusal(`has an exponent beyond ${maxPower}`, { text: decimal })
    : decimal
