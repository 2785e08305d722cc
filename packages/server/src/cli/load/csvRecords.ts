/** Reads the records of CSV with Papa Parse, and adds what that does not tell: their lines, and which cells had quotes. */
/// <reference lib="es2025.regexp" />
import * as Stream from "effect/Stream"
import Papa from "papaparse"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { type Block, countLineEnds, lineEnd, maxRowLength, tooLong } from "./lines.ts"
import { Unreadable } from "./Problem.ts"

/** `null` stands for `""`, if the dialect tells that from an empty cell. */
type Cells = ReadonlyArray<string | null>

export interface CsvRecord {
  readonly line: number
  readonly cells: Cells
}

export interface Dialect {
  readonly delimiter: string
  /** Whether the spaces around a cell are removed, unless they are within its quotes. */
  readonly trims: boolean
  readonly marksEmptyStrings: boolean
}

interface Fault {
  readonly cause: string
  /** The index of its cell. */
  readonly cell?: number
  /** Whether more text may mend it. */
  readonly isOpen?: boolean
}

/** More than a spreadsheet has. */
const maxCells = 20_000

/** The parser needs up to 100 bytes of memory for each doubled quote of a cell. */
const maxQuotes = 2_000_000

/** The parser keeps each cell and each error of a record. So it gets a long one in steps, until one shows a fault. */
const stepLength = 512 * 1024

const advice = 'Put the cell in quotes, and write each quote within it twice, as in "a 5"" disk"'

const faultOf = ({ code }: Papa.ParseError, cell: number): Fault =>
  code === "MissingQuotes"
    ? { cell, cause: "A quote is never closed", isOpen: true }
    : { cell, cause: `A cell goes on after its closing quote, or a quote is not closed. ${advice}` }

/**
 * The parser takes a quote after a space for text. This removes such spaces from whole lines, except before a quote
 * that is doubled or may close a cell: only there can they be within a cell.
 */
const withoutPadding = (lines: string, { delimiter }: Dialect): string => {
  if (!lines.includes('"')) return lines
  const end = `\\n${RegExp.escape(delimiter)}`
  return lines.replace(new RegExp(`(^|[${end}])[^\\S\\r${end}]+(?="(?:"")*(?!"|\\s*(?:[${end}]|$)))`, "g"), "$1")
}

const countQuotes = (text: string): number => {
  let count = 0
  for (let at = text.indexOf('"'); at !== -1; at = text.indexOf('"', at + 1)) count++
  return count
}

/** `record` is what the parser has found in `text` from `start` on. */
const cellsOf = (
  text: string,
  start: number,
  record: Papa.ParseStepResult<Array<string>>,
  dialect: Dialect
): Cells | Fault => {
  const { data, errors } = record
  if (data.length >= maxCells) return { cause: `The row has ${maxCells} cells or more` }
  const emptyString = dialect.marksEmptyStrings ? null : ""
  const cells: Array<string | null> = []
  let at = start
  for (const cell of data) {
    if (errors[0]?.index === at + 1) return faultOf(errors[0], cells.length)
    if (text[at] === '"') {
      cells.push(cell === "" ? emptyString : cell)
      at = text.indexOf(dialect.delimiter, at + cell.length + countQuotes(cell) + 2) + 1
      continue
    }
    const trimmed = cell.trim()
    at += cell.length + 1
    if (trimmed === '""') cells.push(emptyString)
    else if (trimmed[0] === '"')
      return { cell: cells.length, cause: "Remove the space before its quote", isOpen: at === text.length }
    else if (trimmed.includes("\r")) return { cell: cells.length, cause: `A cell has a carriage return. ${advice}` }
    else cells.push(dialect.trims ? trimmed : cell.replace(/\r$/, ""))
  }
  return cells
}

/** Returns the records up to the first that has a fault or lacks its line end, and the rest from there on. */
const parse = (block: Block, dialect: Dialect) => {
  // The parser would drop a BOM at the start, which moves its offsets, and refuse a space after a quote at the end.
  const text = `\n${block.text}\n`
  const records: Array<CsvRecord> = []
  let fault: Fault | undefined
  let [start, line] = [0, block.line - 1]
  Papa.parse<Array<string>>(text, {
    delimiter: dialect.delimiter,
    newline: "\n",
    fastMode: false,
    step: (record, parser) => {
      const cells = cellsOf(text, start, record, dialect)
      const end = record.meta.cursor
      if ("cause" in cells) fault = cells
      if ("cause" in cells || end === text.length) return parser.abort()
      if (end > start + 1) records.push({ line, cells })
      line += countLineEnds(text.slice(start, end))
      start = end
    }
  })
  return { records, fault, rest: { line, text: text.slice(start, -1) } }
}

/** Returns no cells unless the line is a valid record. */
export const cellsOfLine = (line: string, delimiter: string): ReadonlyArray<string> => {
  const dialect = { delimiter, trims: true, marksEmptyStrings: false }
  const { records } = parse({ line: 1, text: withoutPadding(`${line}\n`, dialect) }, dialect)
  return records[0]?.cells.map((cell) => cell ?? "") ?? []
}

const inSteps = (text: string): ReadonlyArray<string> =>
  Array.from({ length: Math.ceil(text.length / stepLength) }, (_, i) =>
    text.slice(i * stepLength, (i + 1) * stepLength)
  )

/** `blocks` begin with the header, which is on `line`, and whose cells are `names`. */
export const recordsOf = <E>(
  blocks: Stream.Stream<Block, E>,
  header: { readonly line: number; readonly names: ReadonlyArray<string> },
  dialect: Dialect,
  limits: Limits
): Stream.Stream<ReadonlyArray<CsvRecord>, E | Unreadable> =>
  Stream.suspend(() => {
    let ending: string | undefined
    const prepare = ({ text }: Block): string => {
      ending ??= lineEnd.exec(text)?.[0] ?? "\n"
      // A program that converts the line ends of a file also converts those within its cells.
      return withoutPadding(ending === "\n" ? text : text.replaceAll(ending, "\n"), dialect)
    }
    let rest: Block = { line: header.line, text: "" }
    // An unfinished record is parsed again from its start, so that waits until it has grown, or its quote can close.
    let dueLength = 0
    let needsQuote = false
    const read = (more: string, isLast: boolean): Stream.Stream<ReadonlyArray<CsvRecord>, Unreadable> => {
      rest = { line: rest.line, text: rest.text + more }
      needsQuote &&= !more.includes('"')
      if (!isLast && rest.text.length < (needsQuote ? maxRowLength(limits) : dueLength)) return Stream.empty
      const { fault, records, rest: left } = parse(rest, dialect)
      const { line, text } = (rest = left)
      needsQuote = fault?.isOpen === true
      dueLength = text.length + Math.min(text.length, 2 * stepLength)
      const fail = (error: Unreadable) => Stream.concat(Stream.succeed(records), Stream.fail(error))
      if (fault !== undefined && (isLast || !fault.isOpen))
        return fail(new Unreadable({ problem: { line, column: header.names[fault.cell ?? -1], cause: fault.cause } }))
      if (text.length > maxRowLength(limits)) return fail(tooLong(line, limits, ". Perhaps a quote is not closed"))
      if (countQuotes(text) > maxQuotes) {
        const cause = `The row has more than ${maxQuotes} quotes. Close its quote, or load it as JSON Lines`
        return fail(new Unreadable({ problem: { line, cause } }))
      }
      return Stream.succeed(records)
    }
    return blocks.pipe(
      Stream.flatMap((block) => Stream.fromIterable(inSteps(prepare(block)))),
      Stream.flatMap((text) => read(text, false)),
      Stream.concat(Stream.suspend(() => read("\n", true)))
    )
  })
