/** The kinds of flags that the commands of `weft` have, and the flags `--json`, `--reveal` and `--limit`. */
import * as Console from "effect/Console"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import * as Flag from "effect/cli/Flag"
import { durationSyntax, millisOfText } from "@weft/domain/internal/durations"
import { printRows, type Row, rowPrinter } from "./output.ts"

export const optional = <A>(flag: Flag.Flag<A>, description: string) =>
  flag.pipe(Flag.withDescription(description), Flag.optional)

export const withDefault = <A>(flag: Flag.Flag<A>, fallback: NoInfer<A>, description: string): Flag.Flag<A> =>
  flag.pipe(Flag.withDescription(description), Flag.withDefault(fallback))

/** A flag without a value. It is off unless it is given. */
export const toggle = (name: string, description: string) => withDefault(Flag.Boolean(name), false, description)

export const json = toggle("json", "Prints JSON to stdout, one object per line")

export const reveal = toggle("reveal", "Shows and searches the fields that the Schema marks as Redacted")

/** A duration such as `5m` or `5 minutes`. */
export const duration = (name: string, description: string) =>
  optional(
    Flag.String(name).pipe(
      Flag.withMetavar("duration"),
      Flag.filter(
        (text) => millisOfText(text) >= 0,
        () => durationSyntax
      ),
      Flag.map((text) => Duration.millis(millisOfText(text)))
    ),
    description
  )

const defaultLimit = 100

export const limit = withDefault(Flag.Int("limit"), defaultLimit, "Maximum number of items to process")

/** Tells people who gave no limit that there may be more. */
export const noteLimit = (limit: number, count: number): Effect.Effect<void> =>
  limit === defaultLimit && count === limit
    ? Console.error(`Stopped after ${limit}. If there are more, add --limit.`)
    : Effect.void

/** Prints rows, and notes if the default `--limit` may have left some out. */
export const printPage = (isJson: boolean, rows: ReadonlyArray<Row>, limit: number): Effect.Effect<void> =>
  Effect.andThen(printRows(isJson, rows), noteLimit(limit, rows.length))

/** Like `printPage`, for rows that may not fit into memory together. Returns their number. */
export const printStream = Effect.fnUntraced(function* <E, R>(
  isJson: boolean,
  rows: Stream.Stream<Row, E, R>,
  limit: number
) {
  const { flush, print } = rowPrinter(isJson)
  const count = yield* Stream.runFoldEffect(
    rows,
    () => 0,
    (sum, row) => Effect.as(print(row), sum + 1)
  )
  yield* Effect.andThen(flush, noteLimit(limit, count))
  return count
})
