/** Reads a table as spreadsheets and databases write it. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { Cell, type Conventions, Notation, Refusal } from "../../text/TypedText.ts"
import type { Input } from "../input.ts"
import { formulaStart } from "../query/formats.ts"
import { indexIn, type Wanted } from "./Columns.ts"
import { findHeader, type Header, maxHeadLength } from "./csvHeader.ts"
import { type CsvRecord, isQuoted, recordsOf, textOf } from "./csvRecords.ts"
import { type Block, blocksOf, countLineEnds } from "./lines.ts"
import { mask, type Problem, quoted, Unreadable } from "./Problem.ts"
import { inputOfSibling } from "./queryColumns.ts"
import type { Source, TextRow } from "./Source.ts"

export interface Options extends Conventions {
  readonly keepsSpaces: boolean
  readonly headerLine: number | undefined
  /** What becomes of the `'` with which `weft query --csv` keeps a spreadsheet from running a text as a formula. */
  readonly apostrophes: "keep" | "remove" | undefined
  /** The texts that stand for nothing, each for one column or for all. */
  readonly nulls: ReadonlyArray<readonly [column: string | undefined, text: string]>
}

const isEmpty = (cell: string): boolean => textOf(cell).trim() === ""

/** What a text stands for in one column, where that is not what a `Cell` makes of it. */
interface Words {
  /** Without quotes, these are like an empty cell. */
  readonly nothing: ReadonlyArray<string>
  /** Those of `--null`. Within quotes, they are nothing only if they can't be text, or all cells have quotes. */
  readonly markers: ReadonlyArray<string>
  /** Without quotes, these may be either nothing or text. */
  readonly doubtful: ReadonlyArray<string>
  /** Within quotes, these are strings. */
  readonly strings: ReadonlyArray<string>
  /** Whether an empty cell is the empty string, which is not nothing. */
  readonly isRequiredText: boolean
}

const unused: Words = { nothing: [], markers: [], doubtful: [], strings: [], isRequiredText: false }

const wordsOf = ({ columns, isQuoted: quotesAll }: Header, at: number, { nulls }: Options): Words => {
  const given = nulls.flatMap(([name, text]) => (name === undefined || indexIn(columns.names, name) === at ? text : []))
  const isText = (text: string) => columns.takesText(at, text)
  const isNull = (text: string) => isText(text) && columns.readsAsNull(at, text)
  if (!columns.isUsed(at)) return unused
  const [markers, isLiteral] = [given.filter((text) => text !== ""), given.includes("")]
  const usual = isLiteral ? [] : ["NULL", "null"].filter((text) => !columns.readsAsNull(at, text))
  return {
    nothing: [...markers, ...(isLiteral ? [] : ["\\N"]), ...usual.filter((text) => !isText(text))],
    markers,
    doubtful: usual.filter(isText),
    // `weft query` and PostgreSQL write NULL as an empty cell, and an empty string as `""`.
    strings: ["NULL", "null", ...(quotesAll && markers.length === 0 ? [] : [""])].filter(
      (text) => isNull(text) || (text === "" && !quotesAll && columns.names[at] === "key")
    ),
    isRequiredText: isText("") && !isNull("")
  }
}

/** Turns the records of one reading of the file into rows. */
class Table {
  private readonly header: Header
  private readonly options: Options
  private readonly notations: ReadonlyArray<Notation>
  private readonly words: ReadonlyArray<Words>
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
    this.words = columns.names.map((_, at) =>
      wordsOf(header, header.siblings.find((each) => each.at === at)?.into ?? at, options)
    )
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

  /** First learns how the file is written. It asks before it shows, so that news outdate the earlier batches. */
  rowsOf(records: ReadonlyArray<CsvRecord>): ReadonlyArray<TextRow | Problem> {
    const has = (test: (cell: string) => boolean) => records.some(({ cells }) => cells.some(test))
    const [{ delimiter }, { nulls }, file] = [this.header, this.options, this.notations[0]!]
    if (delimiter === "\t" && !file.ask("escapes") && has((cell) => cell === "\\N")) file.show("escapes", true)
    if (nulls.length > 0 && !file.ask("isBare") && has((cell) => !isQuoted(cell) && !isEmpty(cell)))
      file.show("isBare", true)
    return records.map((each) => this.rowOf(each)).filter((row) => row !== undefined)
  }

  /** Returns `undefined` for an empty row, and for the header, which joined files repeat. */
  private rowOf(record: CsvRecord): TextRow | Problem | undefined {
    const { cells, line } = record
    const { columns } = this.header
    if (cells.every(isEmpty)) return undefined
    if (columns.names.every((name, i) => i in cells && name.trim() === textOf(cells[i]!).trim())) return undefined
    const misfit = this.misfit(record)
    if (misfit !== undefined) return { line, cause: misfit }
    const inputs: Array<unknown> = []
    let masked: string | undefined
    for (let at = 0; at < this.width; at++) {
      const input = this.inputOf(cells[at]!, at)
      if (input instanceof Refusal) return { line, column: columns.names[at], cause: input.cause }
      if (mask.test(cells[at]!) && this.words[at] !== unused) masked ??= columns.names[at]
      if (columns.names[at] === "" && !isEmpty(cells[at]!) && !columns.leftOut.includes("")) columns.leftOut.push("")
      inputs.push(input)
    }
    for (const sibling of this.header.siblings) {
      const { at, into } = sibling
      const input = inputs[at]
      if (cells[at] === "" || (this.header.isQuoted && isEmpty(cells[at]!))) continue
      if (at !== into && (inputs[into] as Cell).text !== "")
        return { line, column: columns.names[at], cause: "Another column has a value for the same field" }
      inputs[into] = input instanceof Cell ? inputOfSibling(sibling, input) : input
    }
    return { line, columns, inputs, masked }
  }

  private inputOf(cell: string, at: number): unknown {
    const { doubtful, isRequiredText, markers, nothing, strings } = this.words[at]!
    let text = textOf(cell, !this.options.keepsSpaces)
    const [{ columns, isQuoted: quotesAll }, file] = [this.header, this.notations[0]!]
    const isMarker = () => (quotesAll && !file.ask("isBare")) || !columns.takesText(at, text)
    if (isQuoted(cell) && !(markers.includes(text) && isMarker())) {
      if (strings.includes(text)) return text
    } else if (nothing.includes(text)) {
      const cure = isQuoted(cell) ? "name the columns, as in --null COLUMN=TEXT" : "put it in quotes"
      if (isRequiredText)
        return new Refusal(`stands for nothing, but a value is needed. If it is text, ${cure}`, { text })
      text = ""
    } else if (doubtful.includes(text))
      return new Refusal(`may be text, or stand for nothing. Add --null ${text}, or --null "" for text`, { text })
    if (/\\[\\0nrt]/.test(text) && nothing.includes("\\N") && !markers.includes("\\N") && file.ask("escapes"))
      return escaped
    if (text[0] === "'" && formulaStart.test(text)) {
      // `weft query` quotes such a cell, and its file needs no --key.
      const isOfQuery = isQuoted(cell) && this.isOfQuery
      const apostrophes = this.options.apostrophes ?? (isOfQuery ? "remove" : undefined)
      if (apostrophes === undefined && this.words[at] !== unused) return ambiguousApostrophe
      if (apostrophes === "remove") text = text.slice(1)
    }
    return new Cell(text, this.notations[at])
  }

  private get isOfQuery(): boolean {
    return !this.header.isQuoted && this.header.columns.names.some((name) => /^_*key(?:1|_[a-z]+)?$/.test(name))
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
}

const escaped = new Refusal(
  "Its backslash may be a database's escape, as the file has \\N. Export it as CSV. If it is text, add --null '\\N'"
)

const ambiguousApostrophe = new Refusal(
  "The apostrophe at its start may be text, or may only keep a spreadsheet from running a formula. Add --apostrophes keep or --apostrophes remove"
)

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
  const header = yield* Effect.fromResult(findHeader(head, wanted, options.headerLine))
  const { columns, delimiter } = header
  const blocks = from(header.line, blocksOf(input.text, limits))
  const unknown = options.nulls.find(([name]) => name !== undefined && indexIn(columns.names, name) === -1)?.[0]
  if (unknown !== undefined)
    return yield* new Unreadable({
      problem: { line: header.line, cause: `There is no column ${quoted(unknown)} for --null` }
    })
  const notations = columns.names.map(
    (_, at) => new Notation({ ...options, prefersPoint: delimiter === ",", hasOneType: columns.hasNoSchema(at) })
  )
  const records = recordsOf(blocks, { line: header.line, names: columns.names, delimiter }, limits)
  const rows = Stream.suspend(() => {
    const table = new Table(header, options, notations)
    const below = Stream.map(records, (some) => table.rowsOf(some))
    return Stream.concat(Stream.succeed(table.above), below)
  })
  return { rows, notations } satisfies Source
})
