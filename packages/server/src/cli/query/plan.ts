/**
 * Checks a query before anything is copied, and finds the tables and columns that it names.
 *
 * Weft has no parser of SQL. It prepares the query on empty tables, and watches what SQLite does. The query names a table if
 * it can't be prepared without it. It names a column if renaming that column changes a view of the query. SQLite's authorizer
 * would say the same, but Node 22 does not offer it.
 */
import * as Result from "effect/Result"
import { ofTime } from "./cells.ts"
import { folded, freeName, quoted } from "./names.ts"
import { createTable, type Database, messageOf } from "./sqlite.ts"
import type { Column, Table } from "./Table.ts"

/** What a query can ask for. */
export interface Catalog {
  readonly tables: ReadonlyArray<Table>
  /** The collections that have no table, each with the reason, as in "is a DQueue". */
  readonly others: ReadonlyMap<string, string>
}

/** A table that a query names, with the columns that it names. `*` names none. */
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
    const uses = tables.map((table) => ({
      table,
      columns: table.columns.filter((column) => mentions(query, column.name) && isNamed(database, view, table, column))
    }))
    const refusal = hiddenColumnIn(uses) ?? foreignTimeIn(query, uses)
    return refusal === undefined ? uses : yield* Result.fail(refusal)
  })

const namesOf = (named: ReadonlyArray<{ readonly name: string }>) => named.map(({ name }) => name)

/** Whether a name occurs in the text of a query, perhaps only in a string or as a part of another name. */
const mentions = (query: string, name: string): boolean =>
  name.split(/["'`]/).every((part) => folded(query).includes(folded(part)))

/**
 * Whether the query names a column. Renames the column for a moment, and looks whether SQLite has rewritten the view.
 */
const isNamed = (database: Database, view: string, table: Table, { name }: Column): boolean => {
  const textOfView = () => database.prepare("SELECT sql FROM sqlite_schema WHERE name = ?").get(view)!["sql"]
  const before = textOfView()
  const other = freeName("another column", namesOf(table.columns))
  database.exec("BEGIN")
  try {
    database.exec(`ALTER TABLE ${quoted(table.name)} RENAME COLUMN ${quoted(name)} TO ${quoted(other)}`)
    return textOfView() !== before
  } catch {
    // SQLite refuses to rename a column that the query reaches through USING or through the `*` of a subquery, because
    // the view would break. So the query uses it.
    return true
  } finally {
    database.exec("ROLLBACK")
  }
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

/**
 * Matches a string literal with a date and a time of day, unless it is the first argument of a function that converts
 * it.
 */
const timeLiteral =
  /(?<!\b(?:cast|date|datetime|julianday|time|timediff|unixepoch)\s*\(\s*)'(\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::[\d.]+)?)(Z|[+-]\d\d:\d\d)?'/gi

/**
 * Returns a refusal if the query has a time that is not in SQLite's format. Dates are compared as text. So a literal
 * such as '2030-01-31T07:00Z' would compare correctly with times of other days, but wrongly with those of the same day.
 */
const foreignTimeIn = (query: string, uses: ReadonlyArray<Use>): string | undefined => {
  if (!uses.some(({ columns }) => columns.some(({ type }) => ["any", "date", "json"].includes(type)))) return undefined
  for (const [literal, time, zone] of query.matchAll(timeLiteral)) {
    const millis = Date.parse(`${time!.replace(" ", "T")}${zone ?? "Z"}`)
    const own = Number.isNaN(millis) ? undefined : ofTime(millis)
    if (typeof own !== "string" || literal === `'${own}'` || literal === `'${own.replace(/:00$/, "")}'`) continue
    return `${literal} would not compare rightly with dates, which are text in SQLite's format, in UTC. Write '${own}'. If you mean a string, write CAST(${literal} AS TEXT).`
  }
  return undefined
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
