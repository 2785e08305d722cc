/** Finds the header of a table: the first line that names the columns of the map, with the delimiter that makes it so. */
import * as Result from "effect/Result"
import { Columns, type Wanted } from "./Columns.ts"
import { cellsOfLine } from "./csvRecords.ts"
import { lineEnd } from "./lines.ts"
import { Unreadable } from "./Problem.ts"

export interface Header {
  readonly line: number
  readonly delimiter: string
  readonly columns: Columns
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

/** `head` is the beginning of the file. */
export const findHeader = (head: string, wanted: Wanted): Result.Result<Header, Unreadable> => {
  const lines = head.split(lineEnd, maxTitleLines)
  // Excel reads such a first line.
  const declared = /^"?sep=([^"\uFEFF])"?\s*$/i.exec(lines[0]!)?.[1]
  const fail = (line: number, cause: string) => Result.fail(new Unreadable({ problem: { line, cause } }))
  let closest: Header | undefined
  for (const [i, text] of lines.entries()) {
    if (text.trim() === "" || (i === 0 && declared !== undefined)) continue
    const readings = (declared === undefined ? [",", ";", "\t", "|"] : [declared]).map((delimiter): Header => {
      const columns = new Columns(cellsOfLine(text, delimiter), wanted)
      return { line: i + 1, delimiter, columns, isQuoted: /^"[^",]*"/.test(text), above: [] }
    })
    const best = readings.reduce((a, b) => (isBetter(b, a) ? b : a))
    const { conflict, lacks } = best.columns
    if (lacks === undefined && conflict !== undefined) return fail(best.line, conflict)
    if (lacks === undefined)
      return Result.succeed({ ...best, above: lines.slice(0, i).map((each) => cellsOfLine(each, best.delimiter)) })
    if (closest === undefined || isBetter(best, closest)) closest = best
  }
  if (closest === undefined) return fail(1, `The first ${maxTitleLines} lines have no header`)
  const { lacks, matches } = closest.columns
  return fail(closest.line, matches === 0 ? `No line names the columns. ${lacks}` : lacks!)
}
