/** Splits CSV into records with `csv-parse`, and finds the line of each. */
import { CsvError, type Options, Parser } from "csv-parse"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { type Block, countLineEnds, maxRowLength, tooLong } from "./lines.ts"
import { Unreadable } from "./Problem.ts"

export interface CsvRecord {
  readonly line: number
  /** `null` stands for `""`, if the dialect tells that from an empty cell. */
  readonly cells: ReadonlyArray<string | null>
}

export interface Dialect {
  readonly delimiter: string
  /** Whether the spaces around a cell are removed, unless they are within its quotes. */
  readonly trims: boolean
  readonly marksEmptyStrings: boolean
}

/** As many as a spreadsheet has. Further delimiters are text, so that a row of millions can't fill the memory. */
const maxCells = 16_384

export const optionsOf = ({ delimiter, marksEmptyStrings, trims }: Dialect): Options => ({
  delimiter,
  trim: trims,
  record_delimiter: ["\n", "\r\n", "\r"],
  relax_column_count: true,
  ignore_last_delimiters: maxCells,
  // This makes the parser several times slower.
  ...(marksEmptyStrings && { cast: (cell, { quoting }) => (quoting && cell === "" ? null : cell) })
})

/** Keeps the records instead of streaming them, because a stream that fails drops those that nobody has read yet. */
class Collector extends Parser {
  records: Array<CsvRecord> = []
  /** Where the next record begins. The parser's own count takes a CRLF within quotes for two lines. */
  line = 1

  override push(cells: CsvRecord["cells"] | null): boolean {
    if (cells === null) return super.push(null)
    this.records.push({ line: this.line++, cells })
    for (const cell of cells) if (cell !== null) this.line += countLineEnds(cell)
    return true
  }
}

const doubling = 'Put the cell in quotes, and write each quote within it twice, as in "a 5"" disk"'

const causeOf = (error: Error): string => {
  if (!(error instanceof CsvError)) throw error
  if (error.code === "CSV_QUOTE_NOT_CLOSED") return "A quote is never closed"
  if (error.code === "INVALID_OPENING_QUOTE") return `A cell has a quote, but does not begin with one. ${doubling}`
  return `A cell goes on after its closing quote, or a quote is not closed. ${doubling}`
}

/** `blocks` begin with the header, whose cells are `names`. */
export const recordsOf = <E>(
  blocks: Stream.Stream<Block, E>,
  dialect: Dialect,
  names: ReadonlyArray<string>,
  limits: Limits
): Stream.Stream<ReadonlyArray<CsvRecord>, E | Unreadable> =>
  Stream.suspend(() => {
    // The callbacks get the same errors.
    const parser = new Collector(optionsOf(dialect)).on("error", () => {})
    let isFirst = true
    let lengthOfRecord = 0
    const parse = (block?: Block) =>
      Effect.callback<Stream.Stream<ReadonlyArray<CsvRecord>, Unreadable>>((resume) => {
        const done = (error?: Error | null) => {
          const records = Stream.succeed(parser.records)
          lengthOfRecord = parser.records.length === 0 ? lengthOfRecord + (block?.text.length ?? 0) : 0
          parser.records = []
          const column = error ? names[Number((error as CsvError)["column"])] : undefined
          const failure = error
            ? new Unreadable({ problem: { line: parser.line, column, cause: causeOf(error) } })
            : lengthOfRecord > maxRowLength(limits) && tooLong(parser.line, limits, ". Perhaps a quote is not closed")
          resume(Effect.succeed(failure ? Stream.concat(records, Stream.fail(failure)) : records))
        }
        if (isFirst) parser.line = block!.line
        isFirst = false
        block === undefined ? parser.end(done) : parser.write(block.text, done)
      })
    return Stream.flatMap(Stream.concat(blocks, Stream.succeed(undefined)), (block) => Stream.unwrap(parse(block)))
  })
