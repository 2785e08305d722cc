/** Reads the records of CSV with Effect's parser, and adds what that does not tell: their lines, and which cells had quotes. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import * as Csv from "effect/encoding/Csv"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { type Block, countLineEnds, maxRowLength, tooLong } from "./lines.ts"
import { Unreadable } from "./Problem.ts"

export interface CsvRecord {
  readonly line: number
  /** A cell that had quotes begins with one, and no other cell does. `textOf` removes it. */
  readonly cells: ReadonlyArray<string>
}

export const isQuoted = (cell: string): boolean => cell[0] === '"'

export const textOf = (cell: string, trims = true): string =>
  isQuoted(cell) ? cell.slice(1) : trims ? cell.trim() : cell

/** More than a spreadsheet has. */
const maxCells = 20_000

/** The parser needs up to 100 bytes of memory for each doubled quote of a cell. */
const maxQuotes = 2_000_000

/**
 * Rewrites whole lines for the parser, which accepts only RFC 4180. It removes the spaces around a quoted cell, quotes
 * a cell such as `5" disk`, and marks the cells that had quotes.
 */
class Quotes {
  isOpen = false
  /** Set once a cell has more than `maxQuotes`. The text then ends within that cell. */
  hasTooMany = false
  private count = 0
  private readonly delimiter: string

  constructor(delimiter: string) {
    this.delimiter = delimiter
  }

  private isEnd(character: string | undefined): boolean {
    return character === this.delimiter || character === "\n" || character === "\r" || character === undefined
  }

  rewrite(text: string): string {
    let [done, from] = ["", 0]
    for (let at = text.indexOf('"'); at !== -1; at = text.indexOf('"', at)) {
      let [start, end] = [at, at + 1]
      if (this.isOpen && text[end] === '"') {
        at += 2
        this.hasTooMany = (this.count += 2) > maxQuotes
        if (this.hasTooMany) return done
        continue
      }
      if (!this.isOpen) while (!this.isEnd(text[start - 1])) start--
      const opens = !this.isOpen && text.slice(start, at).trim() === ""
      if (!opens) while (!this.isEnd(text[end])) end++
      const part = text.slice(start, end)
      // The parser reports what follows a closing quote.
      if (this.isOpen && part.trimEnd() !== '"') break
      done += text.slice(from, start) + (opens ? '"""' : this.isOpen ? '"' : `"${part.replaceAll('"', '""')}"`)
      from = at = end
      this.isOpen = opens
      this.count = 0
    }
    return done + text.slice(from)
  }
}

/** Returns the cells of the record that begins with the first of `lines`, or none if that is not valid. */
export const firstRecordOf = (lines: ReadonlyArray<string>, delimiter: string): ReadonlyArray<string> => {
  const quotes = new Quotes(delimiter)
  let text = quotes.rewrite(lines[0]!)
  for (let i = 1; quotes.isOpen && i < lines.length; i++) text += quotes.rewrite(lines[i]!)
  const records = Stream.pipeThroughChannel(Stream.make(text), Csv.decodeString({ delimiter }))
  return Effect.runSync(Effect.orElseSucceed(Stream.runCollect(records), () => []))[0] ?? []
}

const advice = 'Put the cell in quotes, and write each quote within it twice, as in "a 5"" disk"'

/** `blocks` begin with the header, which is on `line`, and whose cells are `names`. */
export const recordsOf = <E>(
  blocks: Stream.Stream<Block, E>,
  header: { readonly line: number; readonly names: ReadonlyArray<string>; readonly delimiter: string },
  limits: Limits
): Stream.Stream<ReadonlyArray<CsvRecord>, E | Unreadable> =>
  Stream.suspend(() => {
    const { delimiter, names } = header
    const quotes = new Quotes(delimiter)
    let line = header.line
    const recordOf = (cells: ReadonlyArray<string>): CsvRecord => {
      const record = { line: line++, cells }
      for (const cell of cells) if (isQuoted(cell)) line += countLineEnds(cell)
      return record
    }
    const unreadable = ({ column = 0, kind, message }: Csv.CsvError): Unreadable => {
      if (kind === "RecordSize") return tooLong(line, limits, ". Perhaps a quote is not closed")
      // Effect has no code for the kinds of syntax errors.
      const isOpen = message.startsWith("Unterminated")
      const cause = quotes.hasTooMany
        ? `The cell has more than ${maxQuotes} quotes. Close its quote, or load it as JSON Lines`
        : isOpen
          ? "A quote is never closed"
          : `A cell goes on after its closing quote, or a quote is not closed. ${advice}`
      return new Unreadable({ problem: { line, column: names[column - 1], cause } })
    }
    const checked = (records: ReadonlyArray<CsvRecord>) => {
      const wide = records.find(({ cells }) => cells.length >= maxCells)
      if (wide === undefined) return Effect.succeed(records)
      return Effect.fail(
        new Unreadable({ problem: { line: wide.line, cause: `The row has ${maxCells} cells or more` } })
      )
    }
    return blocks.pipe(
      Stream.map(({ text }) => quotes.rewrite(text)),
      Stream.takeUntil(() => quotes.hasTooMany),
      Stream.pipeThroughChannel(Csv.decodeString({ delimiter, maxRecordSize: maxRowLength(limits) })),
      Stream.chunks,
      Stream.mapEffect((rows) => checked(rows.map(recordOf))),
      Stream.mapError((error) => (Csv.isCsvError(error) ? unreadable(error) : error))
    )
  })
