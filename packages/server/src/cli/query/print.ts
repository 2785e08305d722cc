/** Runs the SQL of `weft query` on the copy in DuckDB, and prints its rows with backpressure from stdout. */
import type * as DuckDb from "@duckdb/node-api"
import * as Arr from "effect/Array"
import * as BigDecimal from "effect/BigDecimal"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Stdio from "effect/Stdio"
import * as Stream from "effect/Stream"
import { refuse } from "../common.ts"
import { escaped } from "../output.ts"
import { writeStdout } from "../stdout.ts"
import { type Cell, jsonOf, JsonText } from "./cells.ts"
import { comparedQuotientIn } from "./comparisons.ts"
import { otherConversionIn } from "./conversions.ts"
import { attempt, type Database, seal } from "./duckdb.ts"
import type { ExactCell } from "./exactCells.ts"
import type { Exact } from "./exactColumn.ts"
import { type Format, type Heading, parsed, type Rows } from "./formats.ts"
import { unaskedRoundingIn } from "./rounding.ts"
import type { Table } from "./Table.ts"
import { planOf, syntaxOf } from "./trees.ts"

/** Lines per write. Few enough that they fit into one string, even with large values. */
const linesInWrite = 64

/** Prints pages of rows. There must be at least one page, which may be empty. */
export const print = Effect.fnUntraced(function* (
  format: Format,
  headings: ReadonlyArray<Heading>,
  pages: Stream.Stream<Rows, Error>
) {
  const isTerminal = yield* (yield* Stdio.Stdio).stdoutIsTerminal
  const linesOf = format(headings)
  const bytes = pages.pipe(
    Stream.flatMap((rows) => Stream.fromIterable(Arr.chunksOf(linesOf(rows), linesInWrite))),
    Stream.map((lines) => `${lines.join("\n")}\n`),
    Stream.map((text) => (isTerminal ? escaped(text) : text)),
    Stream.encodeText
  )
  yield* Effect.catch(Effect.scoped(writeStdout(bytes)), (error) =>
    // A reader such as `head` has closed the pipe, because it has all that it wants. That is not an error.
    Predicate.hasProperty(error, "code") && error.code === "EPIPE"
      ? Effect.void
      : refuse(`The query failed: ${error.message}. Rows that were printed are not the whole result.`)
  )
})

const cellOf = (value: DuckDb.DuckDBValue): Cell => {
  if (typeof value !== "object" || value === null) return value
  if ("bytes" in value) return value.bytes
  return "scale" in value ? BigDecimal.make(value.value, value.scale) : String(value)
}

const isNested = (type: DuckDb.DuckDBType): boolean => "valueType" in type || "entryTypes" in type

/** Returns the JSON of a value of any depth. */
const nestedOf = (value: DuckDb.DuckDBValue, type: DuckDb.DuckDBType): unknown => {
  if (value === null || !isNested(type))
    return type.alias === "JSON" && typeof value === "string" ? parsed(value) : jsonOf(cellOf(value))
  const { entryNames, entryTypes, valueType } = type as Pick<DuckDb.DuckDBStructType, "entryNames" | "entryTypes"> &
    Partial<Pick<DuckDb.DuckDBListType, "valueType">>
  const below = (part: DuckDb.DuckDBValue, i: number) => nestedOf(part, valueType ?? entryTypes[i]!)
  if (Predicate.hasProperty(value, "items")) return (value as DuckDb.DuckDBListValue).items.map(below)
  return Object.fromEntries(
    valueType === undefined
      ? entryNames.map((name, i) => [name, below((value as DuckDb.DuckDBStructValue).entries[name]!, i)])
      : (value as DuckDb.DuckDBMapValue).entries.map((entry) => [String(entry.key), below(entry.value, 0)])
  )
}

const withAdvice = (why: string): string =>
  why.startsWith("Out of Memory") ? `${why.split("\n")[0]} Raise --memory` : why

/** Runs a query that `plan` has accepted, unless it would round, compare or convert the values of the copy wrongly. */
export const printResult = Effect.fnUntraced(function* (
  format: Format,
  database: Database,
  sql: string,
  tables: ReadonlyArray<Table>,
  exact?: Exact
) {
  const { connection } = database
  const started = attempt(database, async () => {
    await connection.run(`${seal}; SET lock_configuration = true`)
    const [syntax, plan] = [await syntaxOf(connection, sql), await planOf(connection, sql)]
    return (
      unaskedRoundingIn(syntax, plan) ??
      comparedQuotientIn(syntax, plan, tables) ??
      otherConversionIn(sql, syntax, plan) ??
      connection.stream(sql)
    )
  })
  const result = yield* Effect.catch(started, (why) => refuse(`The query failed: ${withAdvice(why)}`))
  if (typeof result === "string") return yield* refuse(result)
  const types = result.columnTypes()
  const names = result.columnNames()
  const hidden = exact === undefined ? -1 : names.indexOf(exact.column.name)
  const visible = [...names.keys()].filter((i) => names[i] !== exact?.column.name)
  // `unnest` of a struct makes several columns.
  const positions = exact?.positions.length === visible.length ? exact.positions : []
  const headings = visible.map((i) => ({ name: names[i]!, isJson: isNested(types[i]!) || types[i]!.alias === "JSON" }))
  const shown = (value: DuckDb.DuckDBValue, i: number): Cell =>
    value !== null && isNested(types[i]!) ? JSON.stringify(nestedOf(value, types[i]!)) : cellOf(value)
  const rowOf = (row: ReadonlyArray<DuckDb.DuckDBValue>): Rows[number] => {
    const cells: ReadonlyArray<ExactCell> = hidden === -1 ? [] : JSON.parse(row[hidden] as string)
    return visible.map((i, at) => {
      const cell = cells[positions[at] ?? -1]
      return cell === undefined
        ? shown(row[i]!, i)
        : cell === null || typeof cell === "string"
          ? cell
          : new JsonText(cell[0])
    })
  }
  const pages = Stream.paginate(result, () =>
    attempt(database, () => result.fetchChunk()).pipe(
      Effect.map((chunk) => (chunk?.getRows() ?? []).map(rowOf)),
      Effect.map((rows) => [[rows], rows.length > 0 ? Option.some(result) : Option.none()] as const),
      Effect.mapError((why) => new Cause.UnknownError(why, withAdvice(why)))
    )
  )
  yield* print(format, headings, pages)
})
