/** Reads a table as spreadsheets and databases write it. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { Cell, type Conventions, Notation } from "../../text/TypedText.ts"
import type { Input } from "../input.ts"
import { formulaStart } from "../query/formats.ts"
import type { Wanted } from "./Columns.ts"
import { findHeader, type Header, maxHeadLength } from "./csvHeader.ts"
import { type CsvRecord, recordsOf } from "./csvRecords.ts"
import { type Block, blocksOf, countLineEnds } from "./lines.ts"
import { mask, masked, type Problem, quoted } from "./Problem.ts"
import type { Source, TextRow } from "./Source.ts"

export interface Options extends Conventions {
  readonly keepsSpaces: boolean
  /** What becomes of the `'` with which `weft query --csv` keeps a spreadsheet from running a text as a formula. */
  readonly apostrophes: "keep" | "remove" | undefined
}

const isEmpty = (cell: string | null): boolean => cell === null || cell.trim() === ""

/** Turns the records of one reading of the file into rows. */
class Table {
  private readonly header: Header
  private readonly options: Options
  private readonly notations: ReadonlyArray<Notation>
  private readonly emptyStrings: ReadonlyArray<boolean>
  /** The columns up to the last one with a name. */
  private readonly width: number
  /**
   * Rows may have more or fewer empty cells at their end than the header, but only all alike. In a single row, that is
   * a delimiter which has moved the later cells.
   */
  private first: CsvRecord | undefined

  constructor(header: Header, options: Options, notations: ReadonlyArray<Notation>) {
    const { columns } = header
    this.header = header
    this.options = options
    this.notations = notations
    this.emptyStrings = columns.names.map((_, at) => columns.hasEmptyString(at))
    this.width = columns.names.findLastIndex((name) => name !== "") + 1
  }

  /** The lines above the header that are filled like rows. */
  get above(): ReadonlyArray<TextRow> {
    const { above, columns } = this.header
    return above.flatMap((cells, i) =>
      cells.length < this.width || 2 * cells.filter((cell) => cell !== "").length <= this.width
        ? []
        : {
            line: i + 1,
            columns,
            inputs: cells.map((cell) => new Cell(cell, new Notation(this.options))),
            isAboveHeader: true as const
          }
    )
  }

  /** Returns `undefined` for an empty row, and for the header, which joined files repeat. */
  rowOf(record: CsvRecord): TextRow | Problem | undefined {
    const { cells, line } = record
    const { columns } = this.header
    if (cells.every(isEmpty)) return undefined
    if (columns.names.every((name, i) => name === cells[i]?.trim())) return undefined
    const misfit = this.misfit(record)
    if (misfit !== undefined) return { line, cause: misfit }
    const inputs: Array<unknown> = []
    for (let at = 0; at < this.width; at++) {
      let text = cells[at] as string | null
      if (text !== null && mask.test(text)) return { line, column: columns.names[at], cause: masked }
      if (text && columns.names[at] === "" && !columns.leftOut.includes("")) columns.leftOut.push("")
      if (text !== null && text[0] === "'" && formulaStart.test(text.slice(1))) {
        if (this.options.apostrophes === undefined) return this.ambiguous(line, at)
        if (this.options.apostrophes === "remove") text = text.slice(1)
      }
      inputs.push(text === null && this.emptyStrings[at] ? "" : new Cell(text ?? "", this.notations[at]))
    }
    return { line, columns, inputs }
  }

  private misfit(record: CsvRecord): string | undefined {
    const { length } = record.cells
    const advice = `A cell that has a ${quoted(this.header.delimiter)} needs quotes`
    if (length < this.width) return `The row has ${length} cells, but the header has ${this.width}`
    if (length > this.width && !record.cells.slice(this.width).every(isEmpty))
      return `The row has ${length} cells, but the header names ${this.width}. ${advice}`
    const { cells, line } = (this.first ??= record)
    return length === cells.length
      ? undefined
      : `The row has ${length} cells, but line ${line} has ${cells.length}. ${advice}`
  }

  private ambiguous(line: number, at: number): Problem {
    const cause =
      "The apostrophe at its start may be text, or may only keep a spreadsheet from running a formula. Add --apostrophes keep or --apostrophes remove"
    return { line, column: this.header.columns.names[at], cause }
  }
}

/** Leaves out the lines above `first`. They need not be valid CSV. */
const from = <E>(first: number, blocks: Stream.Stream<Block, E>): Stream.Stream<Block, E> =>
  blocks.pipe(
    Stream.dropWhile(({ line, text }) => line + countLineEnds(text) < first),
    Stream.map(({ line, text }) =>
      line >= first
        ? { line, text }
        : { line: first, text: text.replace(new RegExp(`^(?:[^\r\n]*(?:\r\n|\n|\r)){${first - line}}`), "") }
    )
  )

export const csv = Effect.fnUntraced(function* (input: Input, wanted: Wanted, options: Options, limits: Limits) {
  let head = ""
  yield* Stream.runForEachWhile(input.text, (text) => Effect.sync(() => (head += text).length < maxHeadLength))
  const header = yield* Effect.fromResult(findHeader(head, wanted))
  const { columns, delimiter } = header
  const blocks = from(header.line, blocksOf(input.text, limits))
  // `weft query` and PostgreSQL write NULL as an empty cell, and an empty string as `""`.
  const marksEmptyStrings = !header.isQuoted && columns.names.some((_, at) => columns.hasEmptyString(at))
  const notations = columns.names.map(() => new Notation({ ...options, prefersPoint: delimiter === "," }))
  const records = recordsOf(
    blocks,
    { line: header.line, names: columns.names },
    { delimiter, trims: !options.keepsSpaces, marksEmptyStrings },
    limits
  )
  const rows = Stream.suspend(() => {
    const table = new Table(header, options, notations)
    const below = Stream.map(records, (some) =>
      some.map((each) => table.rowOf(each)).filter((row) => row !== undefined)
    )
    return Stream.concat(Stream.succeed(table.above), below)
  })
  return { rows, notations } satisfies Source
})
