/** Prints the results of `weft` commands: as a table for people, and as one JSON object per line for tools. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Stdio from "effect/Stdio"
import { maskText } from "@weft/domain/core/values/Secrets"

export type Row = Readonly<Record<string, unknown>>

/** Characters that a terminal would obey instead of showing them, and those that change the direction of a text. */
const invisible = /[\p{Cc}\u061c\u200e\u200f\u2028\u2029\u202a-\u202e\u2066-\u2069]/gu

const escape = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`

/**
 * Formats a value as one line for people. Escapes control characters, so that stored data can't control the reader's
 * terminal.
 */
export const textOf = (value: unknown): string =>
  (value === undefined ? "" : typeof value === "string" ? value : JSON.stringify(value)).replace(invisible, escape)

/** Escapes like `textOf`, but keeps line breaks and tabs. Escaped JSON still parses to the same value. */
export const escaped = (text: string): string =>
  text.replace(invisible, (character) => (character === "\n" || character === "\t" ? character : escape(character)))

/** Indents a stored text of several lines, such as a stack. */
export const indented = (text: string, width: number): string => escaped(text).replace(/^/gm, " ".repeat(width))

/** The console of all commands. It always escapes stderr, and escapes stdout only if that is a terminal. */
export const escapingConsole: Effect.Effect<Console.Console, never, Stdio.Stdio> = Effect.gen(function* () {
  const console = yield* Console.Console
  const isTerminal = yield* (yield* Stdio.Stdio).stdoutIsTerminal
  const safe = (parts: ReadonlyArray<unknown>) => parts.map((part) => (typeof part === "string" ? escaped(part) : part))
  return {
    ...console,
    log: (...parts) => console.log(...(isTerminal ? safe(parts) : parts)),
    error: (...parts) => console.error(...safe(parts))
  }
})

/** Shortens a text to at most `maxLength` characters, and marks the cut with an ellipsis. */
export const truncate = (text: string, maxLength: number): string =>
  text.length <= maxLength ? text : `${text.slice(0, maxLength - 1).toWellFormed()}…`

/**
 * Formats rows as a text table. The columns are in the order of the rows' fields, and empty columns are left out. Each
 * line is cut to the width of the terminal.
 */
export const table = (rows: ReadonlyArray<Row>, width = Number.POSITIVE_INFINITY): string => {
  const names = [...new Set(rows.flatMap((row) => Object.keys(row)))]
  const columns = names.filter((name) => rows.some((row) => row[name] !== undefined))
  const lines = [
    columns,
    ...rows.map((row) => columns.map((column) => textOf(row[column]).replaceAll(maskText, "<redacted>")))
  ]
  const widths = columns.map((_, i) => lines.reduce((most, line) => Math.max(most, line[i]!.length), 0))
  const lineOf = (cells: ReadonlyArray<string>) => {
    const line = cells
      .map((cell, i) => cell.padEnd(widths[i]!))
      .join("  ")
      .trimEnd()
    return truncate(line, width)
  }
  return lines.map(lineOf).join("\n")
}

export const printRows = (isJson: boolean, rows: ReadonlyArray<Row>): Effect.Effect<void> => {
  if (isJson) return Effect.forEach(rows, (row) => Console.log(JSON.stringify(row)), { discard: true })
  return rows.length === 0 ? Effect.void : Console.log(table(rows, process.stdout.columns))
}

/** Waits for a slow reader, because Node keeps in the heap what that has not taken yet. */
const printAndDrain = (text: string): Effect.Effect<void> =>
  Effect.flatMap(Console.log(text), () =>
    process.stdout.writableNeedDrain
      ? Effect.callback<void>((resume) => void process.stdout.write("", () => resume(Effect.void)))
      : Effect.void
  )

/** The characters of the rows that one table aligns. */
const maxTableCharacters = 8_000_000

/** Prints rows one by one. Rows that are too long for one table become several, so call `flush` after the last. */
export const rowPrinter = (isJson: boolean) => {
  const rows: Array<Row> = []
  let characters = 0
  let header: string | undefined
  const flush = Effect.suspend(() => {
    if (rows.length === 0) return Effect.void
    const text = table(rows.splice(0), process.stdout.columns)
    const [end, previous] = [text.indexOf("\n"), header]
    header = text.slice(0, end).replaceAll(/ +/g, " ")
    characters = 0
    return printAndDrain(header === previous ? text.slice(end + 1) : text)
  })
  const print = (row: Row): Effect.Effect<void> => {
    const json = JSON.stringify(row)
    if (isJson) return printAndDrain(json)
    rows.push(row)
    return (characters += json.length) > maxTableCharacters ? flush : Effect.void
  }
  return { print, flush }
}

/** Prints one of many values, on a line of its own. */
export const printLine = (isJson: boolean, value: unknown): Effect.Effect<void> =>
  Console.log(isJson ? JSON.stringify(value) : textOf(value))

/** Prints one value. People get a string without quotes, so that a shell can use it. */
export const printValue = (isJson: boolean, value: unknown): Effect.Effect<void> =>
  Console.log(!isJson && typeof value === "string" ? value : JSON.stringify(value, undefined, isJson ? 0 : 2))
