/**
 * Checks all rows of a file, and spools their entries.
 *
 * Any cell may show how its column writes numbers or dates, but parsing the file once more just for that would take half
 * as long again. So the rows are observed while they are read. Only if a late cell changes the meaning of an earlier
 * one, the check starts over at the end.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { StepLimit } from "@weft/domain/internal"
import type * as Loader from "@weft/domain/internal/Loader"
import { type Conventions, type Reader, Refusal } from "../../text/TypedText.ts"
import type { Problem } from "./Problem.ts"
import type { Source, TextRow } from "./Source.ts"
import { pageEntries, type Spool } from "./Spool.ts"

/** The check stops when it has found so many. */
export const maxProblems = 20

export interface Readers {
  readonly key: Reader<unknown>
  readonly value: Reader<unknown>
  /** Decodes the JSON of a value. Set if its Schema may wait, or read services. */
  readonly decode: ((json: unknown) => Effect.Effect<unknown, Schema.SchemaError>) | undefined
}

export type Counts = Record<Loader.Outcome, number>

const cures: Readonly<Record<keyof Conventions, string>> = {
  decimal: "--decimal point or --decimal comma",
  dateOrder: "--date-order dmy or --date-order mdy",
  timeZone: "--time-zone"
}

interface Row extends Loader.Row {
  readonly text: TextRow
}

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
    if (!isGivenUp) yield* this.checkBatch(batch)
    this.isOutdated ||= notations.some(({ hasMisread }) => hasMisread)
    return this.isOutdated || this.hasAmbiguity || this.problems.length < maxProblems
  })

  private readonly checkBatch = Effect.fnUntraced({ self: this }, function* (batch: ReadonlyArray<TextRow | Problem>) {
    const rows: Array<Row> = []
    for (const text of batch) {
      const decoded = "cause" in text ? undefined : this.decodeAsEffect(text)
      const row = "cause" in text ? text : this.read(text, decoded && (yield* decoded))
      if (!("isAboveHeader" in text)) "cause" in row ? this.problems.push(row) : rows.push(row)
      else if (!("cause" in row))
        this.problems.push({ line: row.line, cause: "This row is above the header. Move it below, or remove it" })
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

  private read(text: TextRow, decoded?: Result.Result<unknown, Refusal>): Row | Problem {
    const { columns, inputs, line } = text
    const notation = this.source.notations[0]
    for (const name of columns.leftOut) if (this.leftOut.size < maxProblems) this.leftOut.add(name)
    const value = decoded ?? this.readers.value.read(columns.valueOf(inputs), notation)
    if (columns.hasBlankKey(inputs)) return { line, column: columns.ofKey(), cause: "The key is empty" }
    const key = this.readers.key.read(columns.keyOf(inputs), notation)
    if (Result.isFailure(key))
      return { line, column: columns.ofKey(key.failure.path), cause: this.causeOf(key.failure) }
    if (Result.isSuccess(value)) return { line, key: key.success, value: value.success, text }
    const { column, rest } = columns.ofValue(value.failure.path)
    return { line, column, cause: (rest.length === 0 ? "" : `${rest.join(".")}: `) + this.causeOf(value.failure) }
  }

  private decodeAsEffect({ columns, inputs }: TextRow): Effect.Effect<Result.Result<unknown, Refusal>> | undefined {
    const { decode, value } = this.readers
    if (decode === undefined) return undefined
    const read = (how: "read" | "toJson") => value[how](columns.valueOf(inputs), this.source.notations[0])
    const json = read("toJson")
    if (Result.isFailure(json)) return Effect.succeed(json)
    // The reader's own refusal has a path, unless the Schema has failed there for lack of its services.
    const refusalOf = ({ message }: Schema.SchemaError) => {
      const own = read("read")
      return Result.isFailure(own) && own.failure.isMismatch ? own.failure : new Refusal(message)
    }
    return Effect.result(Effect.mapError(decode(json.success), refusalOf))
  }

  private causeOf({ cause, option }: Refusal): string {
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
