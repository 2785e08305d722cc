/**
 * Checks a query before anything is copied, and finds the tables and columns that it names.
 *
 * Weft has no parser of SQL. It prepares the query on empty tables, and watches what SQLite does. The query names a table if
 * it can't be prepared without it. It names a column if renaming that column changes a view of the query, and all columns
 * if one more would break that view. SQLite's authorizer can't tell a name from `*`, and Node 22 does not offer it.
 */
import * as Result from "effect/Result"
import { wrongDateIn } from "./dateComparisons.ts"
import { folded, freeName, quoted } from "./names.ts"
import { createTable, type Database, messageOf } from "./sqlite.ts"
import type { Column, Table } from "./Table.ts"

/** What a query can ask for. */
export interface Catalog {
  readonly tables: ReadonlyArray<Table>
  /** The collections that have no table, each with the reason, as in "is a DQueue". */
  readonly others: ReadonlyMap<string, string>
}

/** A table that a query names, with the columns that it names. `*` names none, unless their positions matter. */
export interface Use {
  readonly table: Table
  readonly columns: ReadonlyArray<Column>
}

/** White space, comments and empty statements at the start of a text. */
const blank = /^(?:[\s;]|--.*|\/\*[^]*?(?:\*\/|$))*/

const onlySelect = "`weft query` runs only a SELECT. It works on a copy, so it can't change the store."

/** Returns what a query names, or else why it is refused. `database` must be empty. */
export const plan = (database: Database, catalog: Catalog, sql: string): Result.Result<ReadonlyArray<Use>, string> =>
  Result.gen(function* () {
    const query = sql.replace(blank, "")
    // Refuse other statements before `prepare`, because SQLite runs some PRAGMAs while it prepares them.
    if (!/^(select|with|values)\b/i.test(query)) {
      return yield* Result.fail(`${onlySelect} Write the query in quotes, as in "SELECT * FROM users".`)
    }
    for (const table of catalog.tables) database.exec(createTable(table))
    const prepare = () => Result.try({ try: () => database.prepare(query).sourceSQL, catch: messageOf })
    const first = yield* Result.mapError(prepare(), (error) => explain(database, catalog, query, error))
    if (query.slice(first.length).replace(blank, "") !== "") {
      return yield* Result.fail("The query has several statements. Give one, and use WITH for its steps.")
    }
    const tables = catalog.tables.filter((table) => {
      database.exec(`DROP TABLE ${quoted(table.name)}`)
      if (Result.isSuccess(prepare())) return false
      database.exec(createTable(table))
      return true
    })
    const view = freeName("the query", namesOf(tables))
    // Creating a view of the query also checks it. SQLite refuses a view that writes, or one that has parameters, which
    // would otherwise silently be NULL.
    yield* Result.try({
      try: () => database.prepare(`CREATE VIEW ${quoted(view)} AS ${query}`).run(),
      catch: (error) =>
        messageOf(error).includes("parameters")
          ? "The query has a parameter, such as ? or $name. Write its value into the query."
          : onlySelect
    })
    const uses = tables.map((table) => ({ table, columns: namedColumns(database, view, table, query) }))
    const named = uses.flatMap(({ columns }) => columns)
    const refusal = hiddenColumnIn(uses) ?? wrongDateIn(query, named)
    return refusal === undefined ? uses : yield* Result.fail(refusal)
  })

const namesOf = (named: ReadonlyArray<{ readonly name: string }>) => named.map(({ name }) => name)

/** Whether a name occurs in the text of a query, perhaps only in a string or as a part of another name. */
const mentions = (query: string, name: string): boolean =>
  name.split(/["'`]/).every((part) => folded(query).includes(folded(part)))

/** Returns what `look` sees after a change of a table, or `undefined` if the change breaks the view. Undoes the change. */
const afterChange = (database: Database, table: Table, change: string, look: () => string): string | undefined => {
  database.exec("BEGIN")
  try {
    database.exec(`ALTER TABLE ${quoted(table.name)} ${change}`)
    return look()
  } catch {
    return undefined
  } finally {
    database.exec("ROLLBACK")
  }
}

/**
 * Returns the columns of a table that the query names. It renames each column for a moment, and looks whether that changes
 * the view of the query.
 */
const namedColumns = (database: Database, view: string, table: Table, query: string): ReadonlyArray<Column> => {
  const other = quoted(freeName("another column", namesOf(table.columns)))
  // A NATURAL JOIN compares columns that are not in the text. Only its program shows them.
  const textAndProgram = () => {
    const program = database.prepare(`EXPLAIN SELECT * FROM ${quoted(view)}`).all()
    const text = database.prepare("SELECT sql FROM sqlite_schema WHERE name = ?").get(view)!["sql"]
    return [text, ...program.map(({ opcode }) => opcode)].join()
  }
  // `IN`, `UNION` and `WITH t(a, b)` use the columns of `*` by their positions.
  if (afterChange(database, table, `ADD COLUMN ${other}`, textAndProgram) === undefined) return table.columns
  const before = textAndProgram()
  // SQLite can't follow a new name through USING or `*`, so that breaks the view.
  const isNamed = (name: string) =>
    afterChange(database, table, `RENAME COLUMN ${quoted(name)} TO ${other}`, textAndProgram) !== before
  return table.columns.filter(({ name }) => (mentions(query, name) || mentions(query, "natural")) && isNamed(name))
}

/**
 * Returns a refusal if the query names a hidden column. It has only masks, so a condition on it would be answered
 * wrongly.
 */
const hiddenColumnIn = (uses: ReadonlyArray<Use>): string | undefined => {
  const [name] = uses.flatMap(({ columns, table }) =>
    columns.filter(({ isHidden }) => isHidden).map((column) => `${table.name}.${column.name}`)
  )
  return name && `${name} is Redacted, so the copy would have only a mask for it. To use it, add --reveal.`
}

/** The most tables that an error names. */
const maxNamed = 30

/** Adds the right names to an error of SQLite. */
const explain = (database: Database, { others, tables }: Catalog, query: string, error: string): string => {
  const needsQuotes = (name: string) =>
    !/^[a-z_]\w*$/i.test(name) ||
    Result.isFailure(Result.try(() => database.prepare(`SELECT ${name} FROM (SELECT 1 AS ${quoted(name)})`)))
  const listOf = (names: ReadonlyArray<string>) =>
    names.map((name) => (needsQuotes(name) ? quoted(name) : name)).join(", ")
  const failed = `SQLite can't run the query: ${error}${error.endsWith("?") ? "" : "."}`
  const missing = /^no such table: (.*)/s.exec(error)?.[1]
  if (missing !== undefined) {
    const other = [...others].find(([name]) => folded(name) === folded(missing))
    const what = other === undefined ? `There is no table ${missing}.` : `${other[0]} ${other[1]}.`
    if (tables.length === 0) return `${what} The store has no map or set that you may read.`
    const more = tables.length > maxNamed ? ", and others that `weft query` lists" : ""
    return `${what} The tables are ${listOf(namesOf(tables.slice(0, maxNamed)))}${more}.`
  }
  const mentioned = tables.filter(({ name }) => mentions(query, name))
  if (/no such column|cannot join using column/.test(error)) {
    const lines = mentioned.map(({ columns, name }) => `${listOf([name])} has the columns ${listOf(namesOf(columns))}.`)
    return [failed, ...lines].join("\n")
  }
  const names = new Set(mentioned.flatMap(({ columns, name }) => [name, ...namesOf(columns)]))
  const bare = [...names].filter((name) => mentions(query, name) && needsQuotes(name) && !query.includes(quoted(name)))
  return error.includes("syntax error") && bare.length > 0
    ? `${failed} These names need double quotes: ${listOf(bare)}.`
    : failed
}
