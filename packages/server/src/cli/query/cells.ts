/**
 * The values in the SQL tables and results of `weft query`, and their text. Here, a cell is a cell of a SQL table, not
 * of the store. Pure.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as Option from "effect/Option"
import { maskText } from "@weft/domain/core/values/Secrets"

/** The text of JSON, in a column whose other cells may be plain text. */
export class JsonText {
  readonly text: string

  constructor(text: string) {
    this.text = text
  }
}

type Scalar = null | bigint | boolean | number | string | Uint8Array | BigDecimal.BigDecimal

/** A value in the result of a query. */
export type Cell = Scalar | JsonText

/** Stands for a `Redacted` value. */
export const hidden = Symbol.for("@weft/server/query/hidden")

/** A stored value, converted for copying into DuckDB. An object is a `Map` of its fields. */
export type Plain = Scalar | Date | typeof hidden | ReadonlyArray<Plain> | ReadonlyMap<string, Plain>

export const base64Of = (bytes: Uint8Array): string => Buffer.from(bytes).toString("base64")

/** Formats a decimal in plain notation. `BigDecimal.format` would use an exponent for some values. */
export const digitsOf = (decimal: BigDecimal.BigDecimal): string => {
  const { scale, value } = BigDecimal.scale(decimal, Math.max(0, BigDecimal.normalize(decimal).scale))
  const digits = String(value < 0n ? -value : value).padStart(scale + 1, "0")
  return `${value < 0n ? "-" : ""}${scale === 0 ? digits : `${digits.slice(0, -scale)}.${digits.slice(-scale)}`}`
}

/** Returns the JSON of a cell. A number is a string if a double would lose some of its digits, or if JSON lacks it. */
export const jsonOf = (cell: Cell): null | boolean | number | string => {
  if (cell instanceof JsonText) return cell.text
  if (typeof cell === "bigint") return Number.isSafeInteger(Number(cell)) ? Number(cell) : String(cell)
  if (typeof cell === "number") return Number.isFinite(cell) ? cell : String(cell)
  if (!BigDecimal.isBigDecimal(cell)) return cell instanceof Uint8Array ? base64Of(cell) : cell
  const text = digitsOf(cell)
  const isKept = Option.exists(BigDecimal.fromNumber(Number(text)), BigDecimal.equals(cell))
  return isKept && Math.abs(Number(text)) <= Number.MAX_SAFE_INTEGER ? Number(text) : text
}

/** DuckDB compares objects and maps in the order of their keys, so equal ones must have the same order. */
export const sortedEntries = (map: ReadonlyMap<string, Plain>): ReadonlyArray<readonly [string, Plain]> =>
  [...map].sort(([a], [b]) => (a < b ? -1 : 1))

/** Returns the JSON that DuckDB gets for a value. Calls `onHidden` for each mask. */
export const jsonText = (plain: Plain, onHidden: () => void): string => {
  if (plain === hidden) {
    onHidden()
    return maskText
  }
  if (typeof plain === "bigint") return String(plain)
  if (typeof plain === "string") return JSON.stringify(plain.toWellFormed())
  // Format a time as DuckDB does.
  if (plain instanceof Date) return JSON.stringify(plain).replace(/\+?([^"T]*)T(.*?)(\.000)?Z/, "$1 $2+00")
  if (Array.isArray(plain)) return `[${plain.map((part) => jsonText(part, onHidden))}]`
  if (!(plain instanceof Map)) return JSON.stringify(jsonOf(plain as Cell))
  return `{${sortedEntries(plain).map(([name, part]) => `${jsonText(name, onHidden)}:${jsonText(part, onHidden)}`)}}`
}
