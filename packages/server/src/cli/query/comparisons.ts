/**
 * Finds where a query of `weft query` compares, groups or sorts a quotient of decimals. DuckDB computes it as a double,
 * so the query could return other rows than in PostgreSQL. Pure.
 *
 * A quotient may be far from its comparison, behind an alias, a subquery or a CTE. So this follows the `Accuracy` of
 * each column through the operators of the plan. An expression there names a column by its position in the input.
 */
import { type Accuracy, doubleDigits, exact, oneOf } from "./Accuracy.ts"
import { accuraciesOf, accuracyOf, compare, groupBy, ofType, type Scope, sortBy } from "./expressions.ts"
import { isView, typeOf } from "./rounding.ts"
import type { Table } from "./Table.ts"
import { type Node, nodesOf } from "./trees.ts"

type Columns = ReadonlyArray<Accuracy>

const projectColumns = (columns: Columns, positions: ReadonlyArray<number> = []): Columns =>
  positions.length === 0 ? columns : positions.map((i) => columns[i]!)

const unionColumns = (all: ReadonlyArray<Columns>): Columns => all[0]!.map((_, i) => oneOf(all.map((each) => each[i]!)))

/** Whether a window function is an aggregate with `OVER ()`. */
const hasEmptyWindow = ({ end, orders, partitions, type }: Node): boolean =>
  type === "WINDOW_AGGREGATE" && partitions.length + orders.length === 0 && end === "CURRENT_ROW_RANGE"

class PlanWalk {
  /** The first unsafe use of a quotient that was found, such as "compare" or "group by". */
  refused: string | undefined
  private readonly syntax: ReadonlyArray<Node>
  private readonly tables: ReadonlyArray<Table>
  /** The columns of CTEs and other operators. The input of a table function names them by this index. */
  private readonly byIndex = new Map<number, Columns>()
  private readonly ctes = new Map<number, Columns>()
  /**
   * The outer column of each parameter of a correlated subquery. DuckDB groups by these parameters, and joins them with
   * their columns again. That grouping and that join are safe even for an inexact double.
   */
  private readonly outerColumns = new Map<Accuracy, Accuracy>()

  constructor(syntax: ReadonlyArray<Node>, tables: ReadonlyArray<Table>) {
    this.syntax = syntax
    this.tables = tables
  }

  private scopeOf(input: Columns): Scope {
    return {
      syntax: this.syntax,
      column: ({ binding, index }) =>
        (binding ? this.byIndex.get(binding.table_index)?.[binding.column_index] : input[index]) ?? oneOf(input),
      isParameter: (column) => this.outerColumns.has(column),
      refuse: (action) => void (this.refused ??= action)
    }
  }

  private registerColumns(index: number, columns: Columns): Columns {
    this.byIndex.set(index, columns)
    return columns
  }

  columnsOf(operator: Node): Columns {
    return this.registerColumns(
      operator["table_index"],
      isView(operator) ? this.columnsOfView(operator) : this.columnsOfOperator(operator)
    )
  }

  private columnsOfView({ children: [scan], expressions }: Node): Columns {
    const table = this.tables.find(({ name }) => name === scan.function_data.table)
    return expressions.map((expression: Node) => {
      const column = table?.columns.find(({ name }) => name === expression["alias"])
      const digits = nodesOf(column?.type).filter((type) => "whole" in type)
      return {
        ...ofType(typeOf(expression)),
        isNearest: digits.every(({ scale, whole }) => whole + scale <= doubleDigits),
        wholeDigits: Math.max(0, ...digits.map(({ whole }) => whole))
      }
    })
  }

  private columnsOfOperator(operator: Node): Columns {
    const { children, expressions, type } = operator
    if (type === "LOGICAL_MATERIALIZED_CTE") return this.columnsOfCte(operator)
    if (type === "LOGICAL_RECURSIVE_CTE") return this.columnsOfRecursion(operator)
    const inputs: ReadonlyArray<Columns> = children.map((child: Node) => this.columnsOf(child))
    const input = inputs.flat()
    const scope = this.scopeOf(input)
    if (operator["join_type"] !== undefined) return this.columnsOfJoin(operator, inputs[0]!, inputs[1]!)
    switch (type) {
      case "LOGICAL_GET":
        return this.columnsOfFunction(operator, input)
      case "LOGICAL_CTE_REF":
        return this.ctes.get(operator["cte_index"])!
      case "LOGICAL_DUMMY_SCAN":
        return [exact]
      case "LOGICAL_CHUNK_GET":
        return operator["chunk_types"].map(ofType)
      case "LOGICAL_EMPTY_RESULT":
        return operator["return_types"].map(ofType)
      case "LOGICAL_EXPRESSION_GET":
        return unionColumns(expressions.map((row: ReadonlyArray<Node>) => accuraciesOf(row, scope)))
      case "LOGICAL_PROJECTION":
        return accuraciesOf(expressions, scope)
      case "LOGICAL_AGGREGATE_AND_GROUP_BY":
        return this.columnsOfGroups(operator, scope)
      case "LOGICAL_WINDOW":
      case "LOGICAL_UNNEST": {
        const added = expressions.map((each: Node) => ({
          ...accuracyOf(each, scope),
          isConstant: hasEmptyWindow(each)
        }))
        return [...input, ...this.registerColumns(operator["window_index"] ?? operator["unnest_index"], added)]
      }
      case "LOGICAL_UNION":
      case "LOGICAL_EXCEPT":
      case "LOGICAL_INTERSECT":
        // A UNION without ALL has a DISTINCT above it.
        if (type !== "LOGICAL_UNION") groupBy(unionColumns(inputs), scope)
        return unionColumns(inputs)
      case "LOGICAL_PIVOT":
        return operator["bound_pivot"].types.map((_: Node, i: number) => {
          const groups: number = operator["bound_pivot"].group_count
          return i < groups ? input[i]! : oneOf(input.slice(groups))
        })
      default:
        // The others only filter, sort or pair rows.
        accuraciesOf(expressions, scope)
        groupBy(accuraciesOf(operator["distinct_targets"], scope), scope)
        sortBy(operator["orders"] ?? operator["order_by"]?.orders, scope)
        return projectColumns(input, operator["projection_map"] ?? operator["projections"])
    }
  }

  /** The results of a table function, such as `unnest`, may come from any of its arguments. */
  private columnsOfFunction(operator: Node, input: Columns): Columns {
    const given = input.slice(0, operator["input_table_types"]?.length)
    const results = operator["column_indexes"].map(({ index }: Node) => {
      const plain = ofType(operator["returned_types"][index] ?? {})
      return plain.kind === "double" && given.length > 0 ? { ...oneOf(given), isConstant: false } : plain
    })
    // A scan of no column returns the number of its row.
    return [...(results.length > 0 ? results : [exact]), ...operator["projected_input"].map((i: number) => input[i]!)]
  }

  private columnsOfGroups(operator: Node, scope: Scope): Columns {
    const keys = this.registerColumns(operator["group_index"], accuraciesOf(operator["groups"], scope))
    groupBy(keys, scope)
    const results = accuraciesOf(operator["expressions"], scope).map((each) => ({
      ...each,
      isConstant: keys.length === 0
    }))
    return [
      ...keys,
      ...this.registerColumns(operator["aggregate_index"], results),
      ...operator["grouping_functions"].map(() => exact)
    ]
  }

  private columnsOfJoin(join: Node, left: Columns, right: Columns): Columns {
    const both = this.scopeOf([...left, ...right])
    if (join["condition"]) accuracyOf(join["condition"], both)
    for (const condition of join["conditions"] ?? []) {
      // A condition that is not a comparison of the two sides has only `left`.
      const a = accuracyOf(condition.left, both)
      if (!condition.right) continue
      const b = accuracyOf(condition.right, this.scopeOf(right))
      const isParameter =
        this.outerColumns.get(a) === b || this.outerColumns.get(b) === a || (a === b && this.outerColumns.has(a))
      if (!isParameter || condition.comparison !== "COMPARE_NOT_DISTINCT_FROM") compare(a, b, both)
    }
    const [first, second] = [
      projectColumns(left, join["left_projection_map"]),
      projectColumns(right, join["right_projection_map"])
    ]
    if (/SEMI|ANTI/.test(join["join_type"])) return join["join_type"].startsWith("RIGHT") ? second : first
    return [...first, ...(join["join_type"] === "MARK" ? [exact] : second)]
  }

  private columnsOfCte({ children: [definition, body], ctename, table_index: index }: Node): Columns {
    const isParameters = ctename.startsWith("__duckdb_delim_dedup")
    const columns = isParameters ? this.parameterColumns(definition) : this.columnsOf(definition)
    this.ctes.set(index, columns)
    // Outside its subquery, a parameter is an ordinary column again.
    return this.columnsOf(body).map((each) =>
      isParameters && columns.includes(each) ? this.outerColumns.get(each)! : each
    )
  }

  private parameterColumns({ children: [rows], groups }: Node): Columns {
    return accuraciesOf(groups, this.scopeOf(this.columnsOf(rows))).map((column) => {
      const parameter = { ...column }
      this.outerColumns.set(parameter, column)
      return parameter
    })
  }

  /**
   * Iterates a recursive CTE to a fixed point. Each round may carry a quotient to one more column, so it runs one round
   * per column, and two more to check the comparisons.
   */
  private columnsOfRecursion(cte: Node): Columns {
    const [start, step] = cte["children"]
    let columns = this.columnsOf(start)
    for (let round = 0; round < columns.length + 2; round++) {
      this.ctes.set(cte["table_index"], columns)
      columns = unionColumns([columns, this.columnsOf(step)])
    }
    if (cte["union_all"] !== true) groupBy(columns, this.scopeOf(columns))
    return columns
  }
}

/**
 * Returns a refusal if the rows of a query may depend on the last bits of a quotient. Call it after `tables` are copied
 * into DuckDB.
 */
export const comparedQuotientIn = (syntax: Node, plan: Node, tables: ReadonlyArray<Table>): string | undefined => {
  const walk = new PlanWalk(nodesOf(syntax), tables)
  for (const root of plan["plans"] ?? []) walk.columnsOf(root)
  if (walk.refused === undefined) return undefined
  return (
    `DuckDB would ${walk.refused} a number that comes from / or avg of decimals. That is a double, so equal amounts may differ, and rows would be wrong. ` +
    `Divide last, and round the result, as in round(a / b, 4) or round(sum(a / b), 4), to at most ${doubleDigits - 1} digits in all. Keep at least the decimal places of the other side. ` +
    "Or multiply instead: a < c * b for a / b < c, if b is positive. If the last digit does not matter, write a::double precision / b, or avg(a::double precision)."
  )
}
