/**
 * Checks a query of `weft query` on empty tables before anything is copied. DuckDB's parser says which tables and
 * columns it names.
 */
import * as Predicate from "effect/Predicate"
import type { Catalog } from "./catalog.ts"
import { jsonAsTextIn, otherMeaningIn } from "./dialect.ts"
import { type Database, messageOf, seal } from "./duckdb.ts"
import { type Exact, withExactColumn } from "./exactColumn.ts"
import { foldCase, written } from "./names.ts"
import { rewritten } from "./rewrite.ts"
import { countConditionsOn, scansOf } from "./scans.ts"
import { describeType, isShown } from "./SqlType.ts"
import type { Column, Table } from "./Table.ts"
import { TableCopy } from "./TableCopy.ts"
import { type Node, nodesOf, planOf, subtreesOf, syntaxOf } from "./trees.ts"

/** A table that the query uses. */
export interface Use {
  readonly table: Table
  /** The columns that the query can see. The copy has no others. */
  readonly needed: ReadonlyArray<Column>
  /** The columns that its result depends on. */
  readonly read: ReadonlyArray<Column>
  /** The columns that must have what the application reads, because the query does not choose entries by `_schema`. */
  readonly readAsCurrent: ReadonlyArray<Column>
  /** Those of `read` that the query does not cast to a double at each use. */
  readonly uncast: ReadonlyArray<Column>
  /** The columns that the query names. */
  readonly mentioned: ReadonlyArray<Column>
  /** The hidden column that the copy needs for `--csv`. */
  readonly exact?: Column
}

export interface Planned {
  /** The query to run. */
  readonly sql: string
  readonly uses: ReadonlyArray<Use>
  readonly exact?: Exact | undefined
}

const tableNamesIn = (tree: unknown) => nodesOf(tree).flatMap(({ table_name: name }) => (name ? foldCase(name) : []))

/**
 * Whether the query may use columns that it does not name, as in `*`, `#1`, `t(a, b)`, `to_json(t)` or `t.to_json()`. A
 * table function such as `query`, and a table of another schema such as `information_schema`, may see them, too.
 */
const mayUseAllColumns = (nodes: ReadonlyArray<Node>): boolean => {
  const rows = nodes.flatMap((node) => (node["table_name"] ? [node["table_name"], node["alias"]].map(foldCase) : []))
  const isRow = (name: string | undefined) => name !== undefined && rows.includes(foldCase(name))
  return nodes.some(
    (node) =>
      ["STAR", "POSITIONAL_REFERENCE", "PIVOT", "SHOW_REF"].includes(node["type"]) ||
      node["ref_type"] === "NATURAL" ||
      (node["type"] === "TABLE_FUNCTION" && foldCase(node["function"]?.function_name ?? "") !== "unnest") ||
      (node["table_name"] && (node["column_name_alias"]?.length > 0 || node["qualified_name"].path.length > 1)) ||
      isRow(node["column_names"]?.at(-1) ?? node["qualified_name"]?.path.at(-2))
  )
}

/**
 * The copy omits a `Redacted` column, so most uses of that column are errors. But a subquery would take the column of
 * that name from the outer query, `NATURAL JOIN` would not compare it, and `*` needs some column. Returns a refusal in
 * these three cases.
 */
const hiddenUseIn = (nodes: ReadonlyArray<Node>, tables: ReadonlyArray<Table>): string | undefined => {
  for (const select of nodes.filter((node) => node["type"] === "SELECT_NODE")) {
    const [from, inner] = [tableNamesIn(select["from_table"]), nodesOf({ ...select, cte_map: null })]
    const hasUnknownSource = from.some((name) => !tables.some((table) => foldCase(table.name) === name))
    for (const { columns, name: table } of tables.filter(
      ({ name }) => hasUnknownSource || from.includes(foldCase(name))
    )) {
      const isUsed =
        ({ name }: Column) =>
        (node: Node) =>
          node["ref_type"] === "NATURAL" ||
          (node["type"] === "STAR" && !columns.some(isShown)) ||
          (node["column_names"]?.length === 1 && foldCase(node["column_names"][0]) === foldCase(name))
      const used = columns.find((column) => !isShown(column) && inner.some(isUsed(column)))
      if (used !== undefined)
        return `${table}.${used.name} is Redacted, so the copy would lack it. To use it, add --reveal. If you mean other columns, name each with its table.`
    }
  }
  return undefined
}

const useOf = (tree: Node, table: Table, scans: ReadonlyArray<ReadonlyArray<Column>>, isKept: boolean): Use => {
  const nodes = nodesOf(tree)
  const words = new Set(subtreesOf(tree).filter(Predicate.isString).map(foldCase))
  const mentioned = table.columns.filter(({ name }) => words.has(foldCase(name)))
  const seesAll = mayUseAllColumns(nodes)
  const visible = seesAll ? table.columns : mentioned
  const readBy = (some: typeof scans) => visible.filter((column) => some.some((scan) => scan.includes(column)))
  const schema = table.columns.find(({ from }) => from === "schema")
  const conditions = schema === undefined ? 0 : countConditionsOn(nodes, table, schema)
  // A scan does not say which reference it comes from. So each scan that reads `_schema` needs a condition.
  const others = scans.filter((scan) => !scan.includes(schema!))
  const areChosen = conditions > 0 && scans.length - others.length <= conditions
  const asDoubles = nodes.flatMap((node) =>
    /^(double|float8)/i.test(node["type_expr"]?.type_name) ? node["child"] : []
  )
  const isCast = ({ name }: Column) => {
    const references = nodes.filter((node) => foldCase(node["column_names"]?.at(-1) ?? "") === foldCase(name))
    return references.length > 0 && references.every((reference) => asDoubles.includes(reference))
  }
  return {
    table,
    needed: isKept ? table.columns : visible,
    read: readBy(scans),
    readAsCurrent: areChosen ? readBy(others) : isKept ? table.columns : readBy(scans),
    uncast: readBy(scans).filter((column) => !isCast(column)),
    mentioned
  }
}

/**
 * Returns the tables and columns that a query uses, or else why it is refused. `database` must be empty. This function
 * disables its file access. `isKept` says that `--to` keeps all columns.
 */
export const plan = async (
  database: Database,
  catalog: Catalog,
  sql: string,
  isKept = false,
  isCsv = false
): Promise<Planned | string> => {
  const { connection } = database
  await connection.run(`${seal}; BEGIN`)
  // `getTableNames` finds no table in a query with USING.
  const tree = await syntaxOf(connection, sql)
  if (tree["error_type"] === "parser")
    return `DuckDB can't read the query: ${tree["error_message"]}. A name such as "shop/orders", or an SQL keyword such as "order" or "at", needs double quotes.`
  if (tree["error"] || tree["statements"].length !== 1)
    return `\`weft query\` runs only one SELECT, as in "SELECT * FROM users". It works on a copy, so it can't change the store.`
  const [nodes, tableNames] = [nodesOf(tree), tableNamesIn(tree)]
  const tables = catalog.tables.filter(({ name }) => tableNames.includes(foldCase(name)))
  const refusal = hiddenUseIn(nodes, tables) ?? otherMeaningIn(sql, tree)
  if (refusal !== undefined) return refusal
  for (const empty of tables.map((table) => new TableCopy(database, table, table.columns)))
    await empty.begin().then(() => empty.finish())
  const parameters = await connection.prepare(sql).then(({ parameterCount }) => parameterCount, messageOf)
  if (typeof parameters === "string") return explainError(catalog, tables, parameters)
  if (parameters > 0) return "The query has a parameter, such as ? or $name. Write its value into the query."
  const typed = await planOf(connection, sql)
  const asText = jsonAsTextIn(typed)
  if (asText !== undefined) return asText
  const scansIn = tables.length > 0 ? await scansOf(connection, sql) : () => []
  await connection.run("ROLLBACK")
  const [toRun, uses] = [rewritten(sql, tree, typed), tables.map((table) => useOf(tree, table, scansIn(table), isKept))]
  const [use] = uses
  const exact =
    isCsv && !isKept && uses.length === 1
      ? withExactColumn(toRun, await syntaxOf(connection, toRun), use!.table, mayUseAllColumns)
      : undefined
  if (exact === undefined) return { sql: toRun, uses }
  return { sql: exact.sql, uses: [{ ...use!, exact: exact.column }], exact }
}

/** The maximum number of tables that an error names. */
const maxNamed = 30

/** Adds the right names and types to an error of DuckDB. */
const explainError = ({ others, tables }: Catalog, used: ReadonlyArray<Table>, error: string): string => {
  const missing = /^Catalog Error: Table with name "?(.*?)"? does not exist/.exec(error)?.[1]
  if (missing !== undefined) {
    const other = [...others].find(([name]) => foldCase(name) === foldCase(missing))
    const what = other === undefined ? `There is no table ${missing}.` : `${other[0]} ${other[1]}.`
    if (tables.length === 0) return `${what} The store has no map or set that you can read.`
    const names = tables.slice(0, maxNamed).map(({ name }) => written(name))
    return `${what} The tables are ${names.join(", ")}${tables.length > maxNamed ? ", and others that `weft query` lists" : ""}.`
  }
  const listed = ({ name, type }: Column) => `${written(name)} ${describeType(type)}`
  const lines = used.map(({ columns, name }) => `${written(name)} has the columns ${columns.map(listed).join(", ")}.`)
  return [error, ...lines].join("\n")
}
