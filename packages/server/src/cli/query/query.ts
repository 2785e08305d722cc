/**
 * The command `weft query`. It copies the maps that a query names into DuckDB, and runs the query there. So joins and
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
import { Store } from "@weft/domain"
import { ReadCacheBytes } from "@weft/domain/internal/client"
import { checkAddress, onStore, refuse, showStoreError, target } from "../common.ts"
import { optional, reveal, toggle } from "../flags.ts"
import { onPartitions } from "../manyStores.ts"
import { type Catalog, readCatalog } from "./catalog.ts"
import { copy, save } from "./copy.ts"
import { attempt, type Database, defaultMegabytes, open } from "./duckdb.ts"
import { newFile } from "./files.ts"
import { asCsv, asJson, asTable, type Format } from "./formats.ts"
import { misreadingIn } from "./misreadings.ts"
import { notesOn } from "./notes.ts"
import { plan, type Use } from "./plan.ts"
import { print, printResult } from "./print.ts"
import { describeType, isShown } from "./SqlType.ts"
import type { Column, Table } from "./Table.ts"

/** The size of the store's read cache. The copy reads each entry once, so a larger one would only take memory. */
const cacheBytes = 16 * 1024

/** Returns the note that the list of columns shows beside the name and the type of a column. */
const remarkOn = (table: Table, column: Column): string =>
  [
    table.name !== table.collection && `of the collection ${JSON.stringify(table.collection)}`,
    column.from === "field" && column.source !== column.name && `the field ${JSON.stringify(column.source)}`,
    column.from === "schema" && "the number of the entry's Schema",
    !isShown(column) && "Redacted: needs --reveal"
  ]
    .filter((remark) => remark !== false)
    .join("; ")

const printTables = (format: Format, tables: ReadonlyArray<Table>) => {
  if (tables.length === 0) return Console.error(`The store has no map or set that you can read. ${checkAddress}`)
  const headings = ["table", "column", "type", "note"].map((name) => ({ name, isJson: false }))
  const rows = tables.flatMap((table) =>
    table.columns.map((column) => [
      table.name,
      column.name,
      isShown(column) ? describeType(column.type) : "",
      remarkOn(table, column)
    ])
  )
  return print(format, headings, Stream.succeed(rows))
}

const planOrRefuse = Effect.fnUntraced(function* (
  database: Database,
  catalog: Catalog,
  sql: string,
  isKept: boolean,
  isCsv: boolean
) {
  const planned = yield* Effect.catch(
    attempt(database, () => plan(database, catalog, sql, isKept, isCsv)),
    refuse
  )
  if (typeof planned === "string") return yield* refuse(planned)
  if (planned.uses.length === 0)
    yield* Console.error("The query names no map, so nothing was copied. `weft query` alone lists all.")
  return planned
})

/** Without a query, `--to` copies all tables. */
const allTables = Effect.fnUntraced(function* ({ others, tables, unreadable }: Catalog) {
  for (const name of unreadable) yield* Console.error(`${name} has no table. It ${others.get(name)}.`)
  const uses = tables.map((table): Use => ({
    table,
    needed: table.columns,
    readAsCurrent: table.columns,
    read: [],
    uncast: [],
    mentioned: []
  }))
  return { sql: undefined, exact: undefined, uses }
})

const noSnapshot =
  "The partitions are copied one after the other, so this is not a snapshot. Data that moves between them may be missing, or counted twice."

export const query = Command.make(
  "query",
  {
    ...target,
    sql: Argument.String("query").pipe(
      Argument.withDescription("One SELECT in DuckDB's dialect. Without it, the command lists the tables and columns"),
      Argument.optional
    ),
    csv: toggle("csv", "Prints CSV with a header"),
    to: optional(
      Flag.withMetavar(Flag.String("to"), "path"),
      "Keeps the copy as a new DuckDB file, or as Parquet files if the path ends with /. Without a query, it has all maps and sets"
    ),
    memory: optional(
      Flag.withMetavar(Flag.Int("memory"), "MB"),
      `DuckDB's memory limit, beyond which it spills to disk. Default: ${defaultMegabytes}, and more for large values`
    ),
    module: optional(
      Flag.String("module"),
      "A module that exports a class of Partitions.Service. The query then covers all its partitions, instead of --store"
    ),
    reveal
  },
  Effect.fnUntraced(
    function* ({ csv, json, memory, module, sql, to, ...options }) {
      if (csv && json) return yield* refuse("Specify either --csv or --json.")
      const [megabytes, isPartitioned] = [Option.getOrUndefined(memory), Option.isSome(module)]
      if (megabytes !== undefined && megabytes <= 0) return yield* refuse("--memory must be more than 0 MB.")
      const format = json ? asJson : csv ? asCsv : asTable(yield* (yield* Stdio.Stdio).stdoutIsTerminal)
      // DuckDB would take a relative name such as "md:a" or ":memory:" for something else.
      const file = Option.isSome(to) ? yield* newFile(resolve(to.value), /[/\\]$/.test(to.value)) : undefined
      const database = Option.isSome(sql) || file !== undefined ? yield* open : undefined
      const copyFrom = Effect.fnUntraced(function* (stores: ReadonlyArray<Store["Service"]>) {
        const catalog = yield* readCatalog(stores, { reveal: options.reveal, isPartitioned })
        if (database === undefined) return { sql: undefined, exact: undefined, tables: catalog.tables }
        const isKept = file !== undefined
        // With `--to`, check the query in a second database, because `plan` disables file access in the one that it
        // gets.
        const { uses, ...planned } = yield* Option.isNone(sql)
          ? allTables(catalog)
          : planOrRefuse(isKept ? yield* open : database, catalog, sql.value, isKept, csv)
        const copies = yield* copy(database, catalog, uses, { isKept, megabytes, reveal: options.reveal })
        const notes = copies.flatMap((each, i) => notesOn(each, uses[i]!, isKept))
        for (const note of isPartitioned ? [noSnapshot, ...notes] : notes) yield* Console.error(note)
        const misreadings = copies.flatMap((each, i) => misreadingIn(each, uses[i]!) ?? [])
        if (misreadings.length > 0) return yield* refuse(misreadings.join("\n"))
        return { sql: planned.sql, exact: planned.exact, tables: uses.map(({ table }) => table) }
      })
      // The stores are closed before the query runs, however long that takes.
      const {
        exact,
        sql: toRun,
        tables
      } = yield* Effect.gen(function* () {
        if (Option.isNone(module))
          return yield* onStore(
            options,
            Store.use((store) => copyFrom([store]))
          )
        return yield* onPartitions(module.value, options, (all) =>
          Effect.scoped(Effect.flatMap(all.openAll(), copyFrom))
        )
      }).pipe(Effect.provideService(ReadCacheBytes, cacheBytes))
      if (file !== undefined) yield* Effect.andThen(save(database!, tables, file.partial, file.isFolder), file.complete)
      yield* toRun === undefined ? printTables(format, tables) : printResult(format, database!, toRun, tables, exact)
    },
    Effect.scoped,
    showStoreError
  )
).pipe(Command.withDescription("Runs an SQL query on a copy of the maps that it names"))
