/** Writes the rows of a result as a table, as JSON or as CSV. No format loses a digit. Pure. */
import * as BigDecimal from "effect/BigDecimal"
import * as Result from "effect/Result"
import { maskText } from "@weft/domain/core/values/Secrets"
import { textOf, truncate } from "../output.ts"
import { base64Of, type Cell, digitsOf, jsonOf, JsonText } from "./cells.ts"

export interface Heading {
  readonly name: string
  /** Whether the result column has the text of JSON, as a nested value does. */
  readonly isJson: boolean
}

export type Rows = ReadonlyArray<ReadonlyArray<Cell>>

/** Returns a function that gives the lines for the next rows. Its first call also gives the header, if there is one. */
export type Format = (headings: ReadonlyArray<Heading>) => (rows: Rows) => ReadonlyArray<string>

const plainText = (cell: NonNullable<Cell>): string =>
  cell instanceof Uint8Array ? base64Of(cell) : BigDecimal.isBigDecimal(cell) ? digitsOf(cell) : String(cell)

/** In a terminal, one long text must not push all other columns out of sight. */
const maxShownLength = 60

/**
 * Formats rows as a table. The first page of rows sets the widths of the columns, and later pages can only widen them.
 * So a large result is printed page by page, and need not fit into memory.
 */
export const asTable =
  (isTerminal: boolean): Format =>
  (headings) => {
    let header = [headings.map(({ name }) => textOf(name))]
    let widths = headings.map(() => 0)
    const shown = (cell: Cell): string => {
      const text = cell === null ? "NULL" : textOf(plainText(cell)).replaceAll(maskText, "<redacted>")
      return isTerminal && headings.length > 1 ? truncate(text, maxShownLength) : text
    }
    return (rows) => {
      const lines = [...header, ...rows.map((row) => row.map(shown))]
      header = []
      widths = widths.map((width, i) => lines.reduce((most, line) => Math.max(most, line[i]!.length), width))
      const padded = (text: string, i: number) => text.padEnd(widths[i]!)
      return lines.map((line) => line.map(padded).join("  ").trimEnd())
    }
  }

/** A join may give two columns the same name, and an object would keep only one. The second `id` becomes `id:1`. */
const uniqueNames = (headings: ReadonlyArray<Heading>): ReadonlyArray<string> => {
  const given = headings.map(({ name }) => name)
  const names: Array<string> = []
  for (const name of given) {
    let unique = name
    for (let n = 1; names.includes(unique) || (unique !== name && given.includes(unique)); n++) unique = `${name}:${n}`
    names.push(unique)
  }
  return names
}

/**
 * A reviver for `JSON.parse`. It turns integers beyond 2^53 into strings, because most readers of JSON would round
 * them. It does the same with infinities, which JSON lacks.
 */
const keepDigits = (_: string, value: unknown, context?: { readonly source?: string }): unknown => {
  if (typeof value !== "number" || Number.isSafeInteger(value)) return value
  if (!Number.isFinite(value)) return String(value)
  return /^-?\d+$/.test(context?.source ?? "") ? context!.source : value
}

/** DuckDB's JSON may have NaN, which does not parse. */
export const parsed = (json: string): unknown =>
  Result.getOrElse(
    Result.try(() => JSON.parse(json, keepDigits)),
    () => json
  )

/** One object for each row. */
export const asJson: Format = (headings) => {
  const names = uniqueNames(headings).map((name) => JSON.stringify(name))
  const fieldOf = (cell: Cell, i: number) =>
    `${names[i]}:${JSON.stringify(headings[i]!.isJson && typeof cell === "string" ? parsed(cell) : jsonOf(cell))}`
  return (rows) => rows.map((row) => `{${row.map(fieldOf).join(",")}}`)
}

/**
 * A spreadsheet runs a field that begins like this as a formula, even if it is quoted. Text that has apostrophes there
 * already gets another one, too, so that a load can remove exactly one.
 */
export const formulaStart = /^'*(?:[\t\r\n]|\s*[=+\-@＝＋－＠])/

const isText = (cell: Cell, isJson: boolean): boolean =>
  cell instanceof Uint8Array || (typeof cell === "string" && !(isJson && /^-[\d.]+(?:e[+-]?\d+)?$/i.test(cell)))

/** Formats one CSV field. NULL becomes an empty field, and an empty string becomes `""`, so that the two differ. */
const csvOf = (cell: Cell, isJson: boolean): string => {
  if (cell === null) return ""
  if (cell instanceof JsonText) return csvOf(cell.text, true)
  const plain = plainText(cell)
  const text = isText(cell, isJson) && formulaStart.test(plain) ? `'${plain}` : plain
  // Some spreadsheets also split at semicolons and tabs, and a formula could follow. Many readers trim a field
  // without quotes, or take `NULL` for nothing.
  const isWord = !isJson && /^(?:NULL|null|\\N)$/.test(text)
  return isWord || text !== plain || /^$|[",;\t\r\n]|^\s|\s$/.test(text) ? `"${text.replaceAll('"', '""')}"` : text
}

export const asCsv: Format = (headings) => {
  let header = [uniqueNames(headings).map((name) => csvOf(name, false))]
  return (rows) => {
    const lines = [...header, ...rows.map((row) => row.map((cell, i) => csvOf(cell, headings[i]!.isJson)))].map(
      (fields) => fields.join(",")
    )
    header = []
    return lines
  }
}
