/**
 * The command `weft query`. It copies the maps that a query names into SQLite, and runs the query there. So joins and
 * GROUP BY work on every store, and the store or the server has no more work than for an export.
 */
import { resolve } from "node:path"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stdio from "effect/Stdio"
import * as Stream from "effect/Stream"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { ReadCacheBytes } from "@weft/domain/internal/client"
import { checkAddress, onStore, refuse, showStoreError, target } from "../common.ts"
import { optional, reveal, toggle } from "../flags.ts"
import { copy, inNewFile, readCatalog, refuseExisting, type StoreCatalog } from "./copy.ts"
import { asCsv, asJson, asTable, type Format } from "./formats.ts"
import { notesOn } from "./notes.ts"
import { plan, type Use } from "./plan.ts"
import { print, printResult } from "./print.ts"
import { type Database, open, temporary } from "./sqlite.ts"
import type { Column, Table } from "./Table.ts"

/** The size of the store's read cache. The copy reads each entry once, so a larger one would only take memory. */
const cacheBytes = 16 * 1024

/** Returns the note that the list of columns shows beside the name and the type of a column. */
const remarkOn = (table: Table, column: Column): string =>
  [
    table.name !== table.collection && `of the collection ${JSON.stringify(table.collection)}`,
    column.from === "field" && column.field !== column.name && `the field ${JSON.stringify(column.field)}`,
    column.from === "schema" && `the Schema of the entry, of which ${table.schemas.at(-1)!.number} is the current one`,
    column.isHidden && "Redacted: needs --reveal"
  ]
    .filter((remark) => remark !== false)
    .join("; ")

const printTables = (format: Format, tables: ReadonlyArray<Table>) => {
  if (tables.length === 0) return Console.error(`The store has no map or set that you may read. ${checkAddress}`)
  const headings = ["table", "column", "type", "note"].map((name) => ({ name, isJson: false }))
  const rows = tables.flatMap((table) =>
    table.columns.map((column) => [table.name, column.name, column.type, remarkOn(table, column)])
  )
  return print(format, headings, Stream.succeed(rows))
}

const usesOf = Effect.fnUntraced(function* (catalog: StoreCatalog, sql: string) {
  const uses = yield* Effect.catch(Effect.fromResult(plan(yield* open(":memory:"), catalog, sql)), refuse)
  if (uses.length === 0)
    yield* Console.error("The query names no map, so nothing was copied. `weft query` alone lists all.")
  return uses
}, Effect.scoped)

/** Without a query, `--to` copies all tables. */
const allTables = Effect.fnUntraced(function* ({ others, tables, unreadable }: StoreCatalog) {
  for (const name of unreadable) yield* Console.error(`${name} has no table. It ${others.get(name)}.`)
  return tables.map((table): Use => ({ table, columns: [] }))
})

/** Copies the tables that are used, and says what is special about them. */
const fill = Effect.fnUntraced(function* (
  database: Database,
  catalog: StoreCatalog,
  uses: ReadonlyArray<Use>,
  reveal: boolean
) {
  const tables = uses.map(({ table }) => table)
  const copies = yield* copy(database, catalog, tables, reveal)
  for (const each of copies) {
    const named = uses.find(({ table }) => table.name === each.table.name)!.columns.map(({ name }) => name)
    for (const note of notesOn(each, named)) yield* Console.error(note)
  }
  return copies.map(({ table }) => table)
})

export const query = Command.make(
  "query",
  {
    ...target,
    sql: Argument.String("query").pipe(
      Argument.withDescription("One SELECT in SQLite's dialect. Without it, the command lists the tables and columns"),
      Argument.optional
    ),
    csv: toggle("csv", "Prints CSV with a header"),
    to: optional(
      Flag.withMetavar(Flag.String("to"), "file"),
      "Keeps the copy as a new SQLite file. Without a query, it has all maps and sets"
    ),
    reveal
  },
  Effect.fnUntraced(
    function* ({ csv, json, sql, to, ...options }) {
      if (csv && json) return yield* refuse("Give either --csv or --json.")
      const format = json ? asJson : csv ? asCsv : asTable(yield* (yield* Stdio.Stdio).stdoutIsTerminal)
      // SQLite would take a relative name such as "file:a" or ":memory:" for something else.
      const path = Option.getOrUndefined(Option.map(to, (file) => resolve(file)))
      if (path !== undefined) yield* refuseExisting(path)
      const scratch = yield* open(temporary)
      const copied = Effect.gen(function* () {
        const catalog = yield* readCatalog(options.reveal)
        const uses = yield* Option.isSome(sql) ? usesOf(catalog, sql.value) : allTables(catalog)
        const into = (database: Database) => fill(database, catalog, uses, options.reveal)
        if (path !== undefined) return yield* inNewFile(path, into)
        return Option.isSome(sql) ? yield* into(scratch) : catalog.tables
      })
      // The store is closed before the query runs, however long that takes.
      const tables = yield* Effect.provideService(onStore(options, copied), ReadCacheBytes, cacheBytes)
      if (Option.isNone(sql)) return yield* printTables(format, tables)
      yield* printResult(format, path === undefined ? scratch : yield* open(path), sql.value)
    },
    Effect.scoped,
    showStoreError
  )
).pipe(Command.withDescription("Answers a question in SQL, from a copy of the maps that it names"))
