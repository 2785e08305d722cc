/** For `--csv`, adds a hidden column with exact cells (`exactCells.ts`) to a query that selects from one table. Pure. */
import { foldCase, quoted } from "./names.ts"
import { isShown } from "./SqlType.ts"
import type { Column, Table } from "./Table.ts"
import { type Node, nodesOf } from "./trees.ts"

export interface Exact {
  /** The query that selects the hidden column, too. */
  readonly sql: string
  /** Each of its cells is a JSON array, with an `ExactCell` for each of its `parts`. */
  readonly column: Column
  /** For each other column of the result, its position among these parts, or -1. */
  readonly positions: ReadonlyArray<number>
}

const name = "weft exact cells"

const isStar = (item: Node): boolean => item["type"] === "STAR" && !item["columns"] && !item["expr"]

/** Returns the column of the table for each column of the result that an item of the select list makes. */
const sourcesOf = (item: Node, from: Node, shown: ReadonlyArray<Column>): ReadonlyArray<Column | undefined> => {
  const named = (name: string) => shown.find((column) => foldCase(column.name) === foldCase(name))
  if (isStar(item)) {
    const excluded = [...item["exclude_list"], ...item["qualified_exclude_list"].map(({ column }: Node) => column)]
    const replaced = item["replace_list"].map(({ key }: Node) => named(key))
    const left = shown.filter((column) => !excluded.map(named).includes(column))
    return left.map((column) => (replaced.includes(column) ? undefined : column))
  }
  const [first, ...rest]: ReadonlyArray<string> = item["column_names"] ?? []
  const isQualified = rest.length === 1 && foldCase(first!) === foldCase(from["alias"] || from["table_name"])
  return [isQualified ? named(rest[0]!) : first !== undefined && rest.length === 0 ? named(first) : undefined]
}

/**
 * Returns `undefined` if no column needs it, or if the hidden column could change the result. `seesAll` says whether
 * some nodes may use columns that they don't name.
 */
export const withExactColumn = (
  sql: string,
  tree: Node,
  table: Table,
  seesAll: (nodes: ReadonlyArray<Node>) => boolean
): Exact | undefined => {
  const select: Node = tree["statements"][0].node
  const { from_table: from, modifiers, select_list: items } = select
  if (from?.type !== "BASE_TABLE" || select["cte_map"].map.length > 0) return undefined
  const stars: ReadonlyArray<Node> = items.filter(isStar)
  const isGrouped = select["group_expressions"].length > 0 || select["aggregate_handling"] !== "STANDARD_HANDLING"
  const isDistinct = modifiers.some(({ type }: Node) => type === "DISTINCT_MODIFIER")
  // `ORDER BY 3` would count the hidden column.
  const isShifted = items.slice(0, -1).some(isStar) && nodesOf(modifiers).some((node) => node["expression"]?.literal)
  if (isGrouped || isDistinct || isShifted || seesAll(nodesOf(tree).filter((node) => !stars.includes(node))))
    return undefined
  const shown = table.columns.filter(isShown)
  const sources: ReadonlyArray<Column | undefined> = items.flatMap((item: Node) => sourcesOf(item, from, shown))
  const parts = shown.filter((column) => column.spell !== undefined && sources.includes(column))
  const bytes = Buffer.from(sql)
  const head = bytes.toString("utf8", 0, from["query_location"])
  const longer = head.replace(/(?:,((?:\s|--.*\n)*))?\bfrom\s*$/i, `$1, ${quoted(name)} FROM `)
  if (parts.length === 0 || (stars.length === 0 && (longer === head || /^\s*from\s*$/i.test(head)))) return undefined
  return {
    sql: stars.length > 0 ? sql : longer + bytes.toString("utf8", from["query_location"]),
    column: { from: "exact", name, parts, source: undefined, type: { is: "text" }, kinds: undefined, isDirect: false },
    positions: sources.map((source) => parts.indexOf(source!))
  }
}
