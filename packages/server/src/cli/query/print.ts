/** Runs a query on the copy, and prints its rows no faster than the reader of stdout takes them. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Stdio from "effect/Stdio"
import * as Stream from "effect/Stream"
import { refuse } from "../common.ts"
import { escaped } from "../output.ts"
import { writeStdout } from "../stdout.ts"
import type { Cell } from "./cells.ts"
import type { Format, Heading, Rows } from "./formats.ts"
import { type Database, jsonType, messageOf } from "./sqlite.ts"

/** Prints pages of rows. There must be at least one page, which may be empty. */
export const print = Effect.fnUntraced(function* (
  format: Format,
  headings: ReadonlyArray<Heading>,
  pages: Stream.Stream<Rows, Error>
) {
  const isTerminal = yield* (yield* Stdio.Stdio).stdoutIsTerminal
  const linesOf = format(headings)
  const bytes = pages.pipe(
    Stream.map((rows) => linesOf(rows).reduce((text, line) => `${text}${line}\n`, "")),
    Stream.map((text) => (isTerminal ? escaped(text) : text)),
    Stream.encodeText
  )
  yield* Effect.catch(Effect.scoped(writeStdout(bytes)), (error) =>
    // A reader such as `head` has closed the pipe, because it has all that it wants. That is no error.
    Predicate.hasProperty(error, "code") && error.code === "EPIPE"
      ? Effect.void
      : refuse(`The query has failed: ${error.message}. Rows that were printed are not the whole result.`)
  )
})

const maxPageRows = 1000
const maxPageLength = 1_000_000

const lengthOf = (row: ReadonlyArray<Cell>): number =>
  row.reduce((sum: number, cell) => sum + (typeof cell === "string" || cell instanceof Uint8Array ? cell.length : 0), 0)

/** Returns the next rows, and whether more may follow. */
const nextPage = (rows: Iterator<ReadonlyArray<Cell>>): readonly [Rows, boolean] => {
  const page: Array<ReadonlyArray<Cell>> = []
  for (let length = 0; page.length < maxPageRows && length < maxPageLength; length += lengthOf(page.at(-1)!)) {
    const next = rows.next()
    if (next.done === true) return [page, false]
    page.push(next.value)
  }
  return [page, true]
}

/**
 * Removes the signal handlers until the scope ends, so that Ctrl-C ends the process at once. SQLite may compute for
 * hours on one row, and no handler could run meanwhile. Nothing needs a cleanup by then: the store is closed, and the
 * file of a temporary copy is already unlinked.
 */
const endedBySignals = Effect.forEach(["SIGINT", "SIGTERM"] as const, (signal) =>
  Effect.acquireRelease(
    Effect.sync(() => {
      const handlers = process.listeners(signal)
      process.removeAllListeners(signal)
      return handlers
    }),
    (handlers) => Effect.sync(() => handlers.forEach((handler) => process.on(signal, handler)))
  )
)

/** Runs a query that `plan` has accepted. */
export const printResult = Effect.fnUntraced(function* (format: Format, database: Database, sql: string) {
  yield* endedBySignals
  const statement = yield* Effect.catch(Effect.try({ try: () => database.prepare(sql), catch: messageOf }), (why) =>
    refuse(`A Schema has changed while the maps were copied, so SQLite can't run the query: ${why}. Run it again.`)
  )
  statement.setReadBigInts(true)
  statement.setReturnArrays(true)
  const headings = statement.columns().map(({ name, type }) => ({ name, isJson: type === jsonType }))
  // `setReturnArrays` makes each row an array, but the types of node:sqlite only know objects.
  const rows = statement.iterate() as unknown as Iterator<ReadonlyArray<Cell>>
  const pages = Stream.paginate(statement, () =>
    Effect.try({
      try: () => {
        const [page, hasMore] = nextPage(rows)
        // Node 22 may garbage-collect a statement that only its iterator refers to. So the statement is passed on as
        // the state of the stream, which keeps it alive.
        return [[page], hasMore ? Option.some(statement) : Option.none()] as const
      },
      catch: (error) => new Cause.UnknownError(error, messageOf(error))
    })
  )
  yield* print(format, headings, pages)
}, Effect.scoped)
