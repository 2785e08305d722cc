/** Finds the header of a table: the first line that names the columns of the map, with the delimiter that makes it so. */
import * as Result from "effect/Result"
import { Columns, type Wanted } from "./Columns.ts"
import { firstRecordOf, isQuoted, textOf } from "./csvRecords.ts"
import { Unreadable } from "./Problem.ts"
import { namesOfQuery, type Sibling } from "./queryColumns.ts"

export interface Header {
  readonly line: number
  readonly delimiter: string
  readonly columns: Columns
  readonly siblings: ReadonlyArray<Sibling>
  /** Whether its writer quotes cells without need. Then `""` is just an empty cell. */
  readonly isQuoted: boolean
  /** The cells of each line above it. */
  readonly above: ReadonlyArray<ReadonlyArray<string>>
}

const maxTitleLines = 100

/** The header and the lines above it must end within so many characters. */
export const maxHeadLength = 256 * 1024

/** Of equally good readings, that with the most columns has the right delimiter. */
const isBetter = ({ columns: a }: Header, { columns: b }: Header): boolean =>
  a.matches === b.matches ? a.names.length > b.names.length : a.matches > b.matches

const filledIn = (cells: ReadonlyArray<string>): number => cells.filter((cell) => textOf(cell) !== "").length

/** Some writers end each row with a delimiter, but not the header. */
const widthOf = (cells: ReadonlyArray<string>): number => cells.length - Number(cells.at(-1) === "")

/** Where no name is known, the table is what most lines have: a delimiter, and a number of cells. */
const shapeOf = (lines: ReadonlyArray<string>, delimiters: ReadonlyArray<string>) => {
  const records = delimiters.flatMap((delimiter) =>
    lines.map((_, i) => ({ delimiter, width: widthOf(firstRecordOf(lines.slice(i), delimiter)) }))
  )
  const alike = Map.groupBy(records, ({ delimiter, width }) => width > 1 && `${delimiter}${width}`)
  alike.delete(false)
  const [most] = [...alike.values()].toSorted((a, b) => b.length - a.length || b[0]!.width - a[0]!.width)
  return most?.[0] ?? { delimiter: delimiters[0]!, width: 1 }
}

type Cells = ReadonlyArray<string>

const isFigure = (cell: string): boolean => /^[^\p{L}\d]*\d\P{L}*$/u.test(textOf(cell))

/** Whether a line with the shape of the table is its header, and not a row below a header of another shape. */
const isPlainHeader = (title: Cells, cells: Cells, below: Cells): boolean => {
  const figures = cells.filter(isFigure).length
  const isPadded = title.length >= Math.max(3, cells.length) && filledIn(title) === 1
  return filledIn(title) === 0 ? figures < filledIn(cells) : figures === 0 && (isPadded || below.some(isFigure))
}

/** `head` is the beginning of the file. `given` is the line that the user has named. */
export const findHeader = (head: string, wanted: Wanted, given?: number): Result.Result<Header, Unreadable> => {
  const lines = head.split(/(?<=\n|\r(?!\n))/, maxTitleLines)
  // Excel reads such a first line.
  const declared = /^"?sep=([^"\r\n\uFEFF])"?\s*$/i.exec(lines[0]!)?.[1]
  const delimiters = declared === undefined ? [",", ";", "\t", "|"] : [declared]
  const fail = (line: number, cause: string) => Result.fail(new Unreadable({ problem: { line, cause } }))
  const needsShape = wanted.isNumbered && wanted.value.fields.length === 0 && given === undefined
  const shape = needsShape ? shapeOf(lines, delimiters) : undefined
  const cellsAt = (i: number, delimiter: string) => firstRecordOf(lines.slice(i), delimiter)
  let closest: Header | undefined
  for (const [i, text] of lines.entries()) {
    if (text.trim() === "" || (i === 0 && declared !== undefined) || (given ?? i + 1) !== i + 1) continue
    if (shape !== undefined) {
      const [cells, { delimiter, width }] = [cellsAt(i, shape.delimiter), shape]
      // A title fills few of the cells. pandas leaves the first name empty.
      const isSparse = 2 * filledIn(cells) <= width && filledIn(cells.slice(1)) < Math.max(1, width - 1)
      if (widthOf(cells) < width || isSparse) continue
      const title = i > Number(declared !== undefined) ? cellsAt(i - 1, delimiter) : []
      const next = lines.findIndex((_, j) => j > i && filledIn(cellsAt(j, delimiter)) > 0)
      if (!isPlainHeader(title, cells, cellsAt(Math.max(i, next), delimiter)))
        return fail(i + 1, "It may be the header, or a row. Add --header-line with the line that names the columns")
    }
    const readings = (shape === undefined ? delimiters : [shape.delimiter]).map((delimiter): Header => {
      const cells = cellsAt(i, delimiter)
      const names = cells.map((cell) => textOf(cell))
      const { fields, siblings } = namesOfQuery(names, wanted)
      const quotesAll = isQuoted(cells[0] ?? "") && !/[",;\t\r\n]/.test(names[0]!)
      const columns = new Columns(names, wanted, fields)
      return { line: i + 1, delimiter, columns, siblings, isQuoted: quotesAll, above: [] }
    })
    const best = readings.reduce((a, b) => (isBetter(b, a) ? b : a))
    const { conflict, lacks } = best.columns
    if (lacks === undefined && conflict !== undefined) return fail(best.line, conflict)
    if (lacks === undefined) {
      const above = lines.slice(0, given ? 0 : i).map((_, j) => cellsAt(j, best.delimiter).map((cell) => textOf(cell)))
      return Result.succeed({ ...best, above })
    }
    if (closest === undefined || isBetter(best, closest)) closest = best
  }
  if (closest === undefined) return fail(1, `The first ${maxTitleLines} lines have no header`)
  const { lacks, matches } = closest.columns
  return fail(closest.line, matches === 0 ? `No line names the columns. ${lacks}` : lacks!)
}
