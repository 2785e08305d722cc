/**
 * Splits CSV into records, and finds the line of each.
 *
 * `csv-parse` reads about 30 MB a second, so it alone takes as long as the store needs to write the rows. It therefore
 * gets only the records that have a cell in quotes, and the others are split at their delimiters. A record ends at the
 * first line end outside such a cell.
 */
import { type CsvError, parse } from "csv-parse/sync"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { type Block, countLineEnds, maxRowLength, tooLong } from "./lines.ts"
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

/** More than a spreadsheet has. A record is split no further, so that one of millions can't fill the memory. */
export const maxCells = 20_000

const emptyString = /(?:^|[^"\w])""(?:$|[^"\w])/

/** Returns the cells of each record. */
export const parseRecords = (text: string, dialect: Dialect): Result.Result<ReadonlyArray<Cells>, CsvError> =>
  Result.try({
    try: () =>
      parse(text, {
        delimiter: dialect.delimiter,
        trim: dialect.trims,
        record_delimiter: "\n",
        relax_column_count: true,
        ignore_last_delimiters: maxCells,
        // This makes the parser several times slower.
        ...(dialect.marksEmptyStrings &&
          emptyString.test(text) && { cast: (cell, { quoting }) => (quoting && cell === "" ? null : cell) })
      }),
    // The cast is right, because the parser throws nothing else with these options.
    catch: (error) => error as CsvError
  })

const causeOf = ({ code }: CsvError): string => {
  const advice = 'Put the cell in quotes, and write each quote within it twice, as in "a 5"" disk"'
  if (code === "CSV_QUOTE_NOT_CLOSED") return "A quote is never closed"
  if (code === "INVALID_OPENING_QUOTE") return `A cell has a quote, but does not begin with one. ${advice}`
  return `A cell goes on after its closing quote, or a quote is not closed. ${advice}`
}

interface RecordText extends Block {
  readonly hasQuotes: boolean
}

/** Finds the ends of records. Its results have no line end. */
class Cutter {
  /** The beginning of a record whose quote is still open. */
  open: RecordText | undefined
  /** That of the first record. */
  lineEnd: string | undefined
  private readonly delimiter: string

  constructor(delimiter: string) {
    this.delimiter = delimiter
  }

  /** Any other quote is text, as in `5" disk`. */
  private beginsCell(text: string, quote: number): boolean {
    let at = quote - 1
    while (at >= 0 && text[at] !== this.delimiter && /[^\S\r\n]/.test(text[at]!)) at--
    return at < 0 || `${this.delimiter}\r\n`.includes(text[at]!)
  }

  cut({ line: firstLine, text }: Block): Array<RecordText> {
    const records: Array<RecordText> = []
    const special = /["\r\n]/g
    let { line, text: before } = this.open ?? { line: firstLine, text: "" }
    let isQuoted = this.open !== undefined
    let hasQuotes = isQuoted
    let start = 0
    for (let at = 0; start < text.length;) {
      special.lastIndex = at
      const found = isQuoted ? text.indexOf('"', at) : special.test(text) ? special.lastIndex - 1 : text.length
      if (found === -1) break
      at = found + (text.startsWith("\r\n", found) ? 2 : 1)
      if (text[found] === '"') {
        if (isQuoted && text[at] === '"') at++
        else isQuoted = !isQuoted && this.beginsCell(text, found)
        hasQuotes ||= isQuoted
        continue
      }
      const record = before + text.slice(start, found)
      records.push({ line, text: record, hasQuotes })
      this.lineEnd ??= text.slice(found, at)
      line += 1 + (hasQuotes ? countLineEnds(record) : 0)
      before = ""
      hasQuotes = false
      start = at
    }
    this.open = isQuoted ? { line, text: before + text.slice(start), hasQuotes } : undefined
    return records
  }
}

/** `blocks` begin with the header, whose cells are `names`. */
export const recordsOf = <E>(
  blocks: Stream.Stream<Block, E>,
  dialect: Dialect,
  names: ReadonlyArray<string>,
  limits: Limits
): Stream.Stream<ReadonlyArray<CsvRecord>, E | Unreadable> => {
  const split = (text: string): Cells => {
    const cells = text.split(dialect.delimiter, maxCells)
    return dialect.trims ? cells.map((cell) => cell.trim()) : cells
  }
  const read = (records: Array<RecordText>, lineEnd = "\n"): Stream.Stream<ReadonlyArray<CsvRecord>, Unreadable> => {
    const quoted = records.filter(({ hasQuotes }) => hasQuotes)
    // A program that converts the line ends of a file also converts those within its cells.
    const joined = quoted.map(({ text }) => (lineEnd === "\n" ? text : text.replaceAll(lineEnd, "\n"))).join("\n")
    const parsed = quoted.length === 0 ? Result.succeed([]) : parseRecords(joined, dialect)
    if (Result.isFailure(parsed)) {
      const bad = quoted[Number(parsed.failure["records"])]!
      const problem = { line: bad.line, column: names[Number(parsed.failure["index"])], cause: causeOf(parsed.failure) }
      return Stream.concat(
        read(records.slice(0, records.indexOf(bad)), lineEnd),
        Stream.fail(new Unreadable({ problem }))
      )
    }
    let next = 0
    return Stream.succeed(
      records.map((each) => ({ line: each.line, cells: each.hasQuotes ? parsed.success[next++]! : split(each.text) }))
    )
  }
  return Stream.suspend(() => {
    const cutter = new Cutter(dialect.delimiter)
    const ofBlock = (block: Block) => {
      const records = read(cutter.cut(block), cutter.lineEnd)
      const { open } = cutter
      return open !== undefined && open.text.length > maxRowLength(limits)
        ? Stream.concat(records, Stream.fail(tooLong(open.line, limits, ". Perhaps a quote is not closed")))
        : records
    }
    return Stream.concat(
      Stream.flatMap(blocks, ofBlock),
      Stream.suspend(() => read(cutter.open === undefined ? [] : [cutter.open]))
    )
  })
}
