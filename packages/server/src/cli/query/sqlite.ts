/** Opens the SQLite databases of `weft query`, and writes the statements that make their tables. */
import type * as Sqlite from "node:sqlite"
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import type * as Scope from "effect/Scope"
import type * as CliError from "effect/cli/CliError"
import { refuse } from "../common.ts"
import type { Type } from "./members.ts"
import { quoted } from "./names.ts"
import type { Column, Table } from "./Table.ts"

export type Database = Sqlite.DatabaseSync

/**
 * The name of a database in a temporary file. SQLite lets only its owner read that file, and removes its name as soon as it
 * is open. So nothing is left behind, even if the process is killed.
 */
export const temporary = ""

export const messageOf = (error: unknown): string => (Predicate.isError(error) ? error.message : String(error))

/** Opens a database until the scope closes. Only this loads `node:sqlite`, so other commands don't get its warning. */
export const open = (file: string): Effect.Effect<Database, CliError.UserError, Scope.Scope> =>
  Effect.gen(function* () {
    const sqlite = process.getBuiltinModule("node:sqlite") as typeof Sqlite | undefined
    if (sqlite === undefined || !("setReturnArrays" in sqlite.StatementSync.prototype)) {
      return yield* refuse(
        `\`weft query\` needs Node 22.19 or later, but not Node 23. This is Node ${process.versions.node}.`
      )
    }
    // Otherwise SQLite would take a misspelt "column" for a string.
    const connect = () => new sqlite.DatabaseSync(file, { enableDoubleQuotedStringLiterals: false })
    return yield* Effect.acquireRelease(
      Effect.catch(Effect.try({ try: connect, catch: messageOf }), (why) =>
        refuse(`SQLite can't open ${file}: ${why}.`)
      ),
      (database) => Effect.sync(() => database.close())
    )
  })

/** The declared type of the columns that have JSON. SQLite treats it as TEXT. */
export const jsonType = "JSON TEXT"

/** SQLite converts what a query compares with a column to the column's type. So `id = '7'` finds the number 7. */
const declaredTypes: Readonly<Record<Type, string>> = {
  text: "TEXT",
  date: "TEXT",
  json: jsonType,
  integer: "INTEGER",
  bigint: "INTEGER",
  boolean: "INTEGER",
  real: "REAL",
  decimal: "REAL",
  duration: "REAL",
  bytes: "BLOB",
  any: ""
}

/** Whether SQLite would turn the text of a number into a number in this column, and round it. */
export const convertsText = ({ type }: Column): boolean => ["INTEGER", "REAL"].includes(declaredTypes[type])

/** The columns in `untyped` keep each value as it is given. */
export const createTable = ({ columns, name }: Table, untyped: ReadonlySet<Column> = new Set()): string => {
  const declared = (column: Column) => `${quoted(column.name)} ${untyped.has(column) ? "" : declaredTypes[column.type]}`
  return `CREATE TABLE ${quoted(name)} (${columns.map((column) => declared(column).trimEnd()).join(", ")})`
}
