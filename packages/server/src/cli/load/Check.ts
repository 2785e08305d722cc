/**
 * Checks all rows of a file, and spools their entries.
 *
 * Any cell may show how its column writes numbers or dates, but parsing the file once more just for that would take half
 * as long again. So the rows are observed while they are read. Only if a late cell changes the meaning of an earlier
 * one, the check starts over at the end.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { StepLimit } from "@weft/domain/internal"
import type * as Loader from "@weft/domain/internal/Loader"
import { isObject } from "../../text/input.ts"
import { Cell, type Conventions, type Reader, Refusal } from "../../text/TypedText.ts"
import { mask, masked, type Problem, quoted } from "./Problem.ts"
import type { Source, TextRow } from "./Source.ts"
import { pageEntries, type Spool } from "./Spool.ts"

/** The check stops when it has found so many. */
export const maxProblems = 20

export interface Readers {
  readonly key: Reader<unknown>
  readonly value: Reader<unknown>
  /** Decodes the JSON of a value. Set if its Schema may wait, or read services. */
  readonly decode: ((json: unknown) => Effect.Effect<unknown, Schema.SchemaError>) | undefined
  /** Makes the JSON of a stored value. Set if a row of a table keeps the fields that have no column. */
  readonly encode: ((value: unknown) => Effect.Effect<unknown, Schema.SchemaError>) | undefined
}

export type Counts = Record<Loader.Outcome, number>

const cures: Readonly<Record<keyof Conventions, string>> = {
  decimal: "--decimal point or --decimal comma",
  dateOrder: "--date-order dmy or --date-order mdy",
  firstYear: "--first-year, such as --first-year 1950 for 1950 to 2049, and --date-order dmy, mdy or ymd",
  timeUnit: "--time-unit s, ms, us or ns",
  timeZone: "--time-zone"
}

/** What statistics programs and spreadsheets write for nothing. */
const marker = /^(?:#?n\/?a|none|nil|\(?null\)?|-+|\.+)$/i

interface Row extends Loader.Row {
  readonly text: TextRow
}

interface Merged extends TextRow {
  /** The input of the whole value, with the parts that are kept of the stored one. */
  readonly merged?: unknown
  readonly basedOn?: Loader.Row["basedOn"]
}

const needsStored = (row: TextRow | Problem): row is TextRow =>
  !("cause" in row) && !row.isAboveHeader && (row.columns.isPartial || row.masked !== undefined)

const inputOf = ({ columns, inputs, merged }: Merged): unknown => merged ?? columns.valueOf(inputs)

/** Whether an input has a cell with a mask. */
const isMasked = (input: unknown): boolean =>
  input instanceof Cell ? mask.test(input.text) : isObject(input) && Object.values(input).some(isMasked)

const unreadable =
  "The map's value for its key can't be read, so the fields without a column can't be kept. Add --module FILE, or --replace"

/** One reading of the file. */
export class Check {
  readonly problems: Array<Problem> = []
  readonly counts: Counts = { added: 0, replaced: 0, unchanged: 0, kept: 0, changed: 0 }
  /** The columns for which the map has no field. */
  readonly leftOut = new Set<string>()
  /** Whether a cell was read in a way that a later one has outdated. All results are void then. */
  isOutdated = false
  private readonly source: Source
  private readonly readers: Readers
  private readonly loader: Loader.Loader
  private readonly spool: Spool | undefined
  private readonly steps = new StepLimit(pageEntries)
  private isFirstBatch = true
  /** Whether a problem may vanish when the rest of the file is observed. */
  private hasAmbiguity = false

  constructor(source: Source, readers: Readers, loader: Loader.Loader, spool: Spool | undefined) {
    this.source = source
    this.readers = readers
    this.loader = loader
    this.spool = spool
  }

  /** `count` gets the number of rows of each batch. */
  run(count: (rows: number) => Effect.Effect<void>) {
    this.loader.forgetKeys()
    return Stream.runForEachWhile(this.source.rows, (batch) => Effect.tap(this.next(batch), count(batch.length))).pipe(
      Effect.catchTag("Unreadable", ({ problem }) => Effect.sync(() => void this.problems.push(problem))),
      Effect.andThen(Effect.suspend(() => this.spool?.flush() ?? Effect.void))
    )
  }

  /** Returns whether to go on. */
  private readonly next = Effect.fnUntraced({ self: this }, function* (batch: ReadonlyArray<TextRow | Problem>) {
    if (batch.length === 0) return true
    const { notations } = this.source
    const isGivenUp = this.isOutdated || this.problems.length >= maxProblems
    // Most files settle their notations in the first batch.
    if (isGivenUp || this.isFirstBatch) for (const row of batch) this.observe(row)
    if (this.isFirstBatch) for (const notation of notations) notation.forgetAnswers()
    this.isFirstBatch = false
    const merges = this.readers.encode !== undefined && batch.some(needsStored)
    for (let from = 0; !isGivenUp && from < batch.length;) {
      // The stored values of a whole batch may not fit into memory.
      const some = merges ? yield* this.steps.run((limit) => this.withStored(batch, from, limit)) : batch
      yield* this.checkBatch(some)
      from += some.length
    }
    this.isOutdated ||= notations.some(({ hasMisread }) => hasMisread)
    return this.isOutdated || this.hasAmbiguity || this.problems.length < maxProblems
  })

  /** Returns the next rows from `from` on, each merged with the value that the map has for its key. */
  private readonly withStored = Effect.fnUntraced(
    { self: this },
    function* (batch: ReadonlyArray<TextRow | Problem>, from: number, limit: number) {
      const rows: Array<Merged | Problem> = batch.slice(from, from + Math.min(limit, this.loader.rowsPerCheck))
      const keyed = rows.flatMap((row, at) => {
        if (!needsStored(row)) return []
        const key = this.readers.key.read(row.columns.keyOf(row.inputs), this.source.notations[0])
        return Result.isSuccess(key) ? { at, row, key: key.success } : []
      })
      const stored = yield* this.loader.read(keyed.map(({ key }) => key))
      for (const [i, { at, row }] of keyed.entries()) {
        const { value, version } = stored[i]!
        if (value === undefined) {
          rows[at] = { ...row, basedOn: 0 }
          continue
        }
        const json = yield* Effect.option(Effect.flatMap(Effect.fromResult(value), this.readers.encode!))
        rows[at] = Option.isNone(json)
          ? { line: row.line, cause: unreadable }
          : { ...row, basedOn: version, merged: this.readers.value.merge(row.columns.valueOf(row.inputs), json.value) }
      }
      return rows
    }
  )

  private readonly checkBatch = Effect.fnUntraced({ self: this }, function* (batch: ReadonlyArray<Merged | Problem>) {
    const rows: Array<Row> = []
    for (const text of batch) {
      const decoded = "cause" in text ? undefined : this.decodeAsEffect(text)
      const row = "cause" in text ? text : this.read(text, decoded && (yield* decoded))
      if (!("isAboveHeader" in text)) "cause" in row ? this.problems.push(row) : rows.push(row)
      else if (!("cause" in row))
        this.problems.push({ line: row.line, cause: "This row is above the header. Move it, or add --header-line" })
    }
    for (let from = 0; from < rows.length;)
      from += yield* this.steps.run((limit) =>
        this.checkInStore(rows.slice(from, from + Math.min(limit, this.loader.rowsPerCheck)))
      )
  })

  private observe(row: TextRow | Problem): void {
    if ("cause" in row || row.isAboveHeader) return
    const [notation] = this.source.notations
    this.readers.key.observe(row.columns.keyOf(row.inputs), notation)
    this.readers.value.observe(row.columns.valueOf(row.inputs), notation)
  }

  private read(text: Merged, decoded?: Result.Result<unknown, Refusal>): Row | Problem {
    const { basedOn, columns, inputs, line } = text
    const notation = this.source.notations[0]
    for (const name of columns.leftOut) if (this.leftOut.size < maxProblems) this.leftOut.add(name)
    const input = inputOf(text)
    if (text.masked !== undefined && [input, columns.keyOf(inputs)].flat().some(isMasked))
      return { line, column: text.masked, cause: masked }
    const value = decoded ?? this.readers.value.read(input, notation)
    if (columns.hasBlankKey(inputs)) return { line, column: columns.ofKey(), cause: "The key is empty" }
    const key = this.readers.key.read(columns.keyOf(inputs), notation)
    if (Result.isFailure(key))
      return { line, column: columns.ofKey(key.failure.path), cause: this.causeOf(key.failure) }
    if (Result.isSuccess(value)) return { line, key: key.success, value: value.success, basedOn, text }
    if (basedOn === 0 && columns.required.length > 0)
      return { line, cause: `Its key is new, and there is no column for ${columns.required.map(quoted).join(", ")}` }
    const { column, rest } = columns.ofValue(value.failure.path)
    return { line, column, cause: (rest.length === 0 ? "" : `${rest.join(".")}: `) + this.causeOf(value.failure) }
  }

  private decodeAsEffect(row: Merged): Effect.Effect<Result.Result<unknown, Refusal>> | undefined {
    const { decode, value } = this.readers
    if (decode === undefined) return undefined
    const read = (how: "read" | "toJson") => value[how](inputOf(row), this.source.notations[0])
    const json = read("toJson")
    if (Result.isFailure(json)) return Effect.succeed(json)
    // The reader's own refusal has a path, unless the Schema has failed there for lack of its services.
    const refusalOf = ({ message }: Schema.SchemaError) => {
      const own = read("read")
      return Result.isFailure(own) && own.failure.isMismatch ? own.failure : new Refusal(message)
    }
    return Effect.result(Effect.mapError(decode(json.success), refusalOf))
  }

  private causeOf({ cause, option, text = "" }: Refusal): string {
    if (marker.test(text)) return `${cause}. If it stands for nothing in CSV, add --null '${text}'`
    this.hasAmbiguity ||= option !== undefined
    return option === undefined ? cause : `${cause}${cause.includes(". Write") ? ", or add" : ". Add"} ${cures[option]}`
  }

  /** Returns the number of rows. */
  private readonly checkInStore = Effect.fnUntraced({ self: this }, function* (rows: ReadonlyArray<Row>) {
    const { entries, results } = yield* this.loader.check(rows)
    for (const [i, result] of results.entries()) {
      if (typeof result === "string") this.counts[result]++
      else this.problems.push({ line: result.line, column: columnOf(rows[i]!.text, result.about), cause: result.why })
    }
    if (this.problems.length === 0 && this.spool !== undefined) yield* this.spool.add(entries)
    return rows.length
  })
}

const columnOf = ({ columns }: TextRow, about: Loader.Problem["about"]): string | undefined =>
  about === "key"
    ? columns.ofKey()
    : about?.map((field) => columns.ofValue(field.split(".")).column ?? field).join(", ")
