/**
 * Decides what SQLite gets for a value: a cell of a table, or a part of the JSON in a cell. Pure.
 *
 * SQLite has only integers of 64 bits, doubles, text and bytes. What it can't hold as such is an `Oddity`, which the command
 * counts and reports.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import { maskText } from "@weft/domain/core/values/Secrets"

/** A value as `node:sqlite` takes and returns it. An integer is a `bigint`. */
export type Cell = null | bigint | number | string | Uint8Array

/**
 * - `long`: a number with more digits than SQLite's have. It stays text.
 * - `nan`: SQLite has no NaN, so it becomes NULL.
 * - `far`: a date outside the years 0 to 9999, which SQLite's date functions don't know.
 * - `nul`: a string with a zero character. SQLite's functions stop there, and so does Node 22 when it reads the string.
 * - `hidden`: the mask of a `Redacted` part.
 */
export type Oddity = "long" | "nan" | "far" | "nul" | "hidden"

/** An odd value, and what stands for it. */
interface Odd {
  readonly oddity: Oddity
  readonly text: string | null
}

/** A value of which SQLite can hold each part. A `Map` has the fields of an object. */
export type Plain = Cell | boolean | Odd | ReadonlyArray<Plain> | ReadonlyMap<string, Plain>

export const isOdd = (plain: Plain): plain is Odd => Predicate.hasProperty(plain, "oddity")

export const hidden: Odd = { oddity: "hidden", text: maskText }

export const ofNumber = (number: number): Plain => (Number.isNaN(number) ? { oddity: "nan", text: null } : number)

export const ofBigInt = (integer: bigint): Plain =>
  BigInt.asIntN(64, integer) === integer ? integer : { oddity: "long", text: String(integer) }

/** A decimal becomes a double only if that is printed with the same digits. */
export const ofDecimal = (decimal: BigDecimal.BigDecimal): Plain => {
  const text = BigDecimal.format(decimal)
  const isKept = Option.exists(BigDecimal.fromNumber(Number(text)), BigDecimal.equals(decimal))
  return isKept ? Number(text) : { oddity: "long", text }
}

/**
 * Writes a time in UTC as SQLite's `datetime` does, and with its milliseconds if it has any. SQLite compares dates as text.
 * With the `T` of ISO 8601, each time of today would be later than `datetime('now')`.
 */
export const ofTime = (millis: number): Plain => {
  const text = new Date(millis)
    .toISOString()
    .replace("T", " ")
    .replace(/(\.000)?Z$/, "")
  // A year above 9999 begins with "+", which would sort before all digits.
  return /^\d/.test(text) ? text : { oddity: "far", text: text.replace("+", ">") }
}

export const base64Of = (bytes: Uint8Array): string => Buffer.from(bytes).toString("base64")

/** Returns the cell for a value. Calls `report` for each odd part of it. */
export const cellOf = (plain: Plain, report: (oddity: Oddity) => void): Cell => {
  if (typeof plain === "string" && plain.includes("\0")) report("nul")
  if (typeof plain === "boolean") return plain ? 1n : 0n
  if (typeof plain !== "object" || plain === null || plain instanceof Uint8Array) return plain
  if (!isOdd(plain)) return jsonOf(plain, report)
  report(plain.oddity)
  return plain.text
}

const jsonOf = (plain: Plain, report: (oddity: Oddity) => void): string => {
  if (typeof plain === "bigint") return String(plain)
  // This is how SQLite itself writes an infinity in JSON.
  if (plain === Infinity || plain === -Infinity) return plain > 0 ? "9e999" : "-9e999"
  if (typeof plain !== "object" || plain === null) return JSON.stringify(plain)
  if (plain instanceof Uint8Array) return JSON.stringify(base64Of(plain))
  if (isOdd(plain)) {
    report(plain.oddity)
    return plain === hidden ? maskText : JSON.stringify(plain.text)
  }
  if (!("get" in plain)) return `[${plain.map((part) => jsonOf(part, report)).join(",")}]`
  return `{${Array.from(plain, ([name, part]) => `${JSON.stringify(name)}:${jsonOf(part, report)}`).join(",")}}`
}
