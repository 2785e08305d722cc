/**
 * Computes the floating-point accuracy (`Accuracy.ts`) of an expression in a DuckDB query plan, for `comparisons.ts`.
 * Calls `scope.refuse` where the expression compares, groups or sorts an inexact quotient. Pure.
 */
import {
  type Accuracy,
  areComparable,
  arithmetic,
  average,
  doubleDigits,
  exact,
  isQuotient,
  oneOf,
  resultOf,
  rounded,
  sum
} from "./Accuracy.ts"
import { isExplicitCast, isExact, isRounding, scaleOf, typeOf } from "./rounding.ts"
import { calledBy, type Node, nodesOf } from "./trees.ts"

/** The context of an expression in its plan: the query's syntax nodes, and the accuracy of each input column. */
export interface Scope {
  readonly syntax: ReadonlyArray<Node>
  readonly column: (reference: Node) => Accuracy
  /** Whether a column is a parameter of a correlated subquery, and so the same in all its rows. */
  readonly isParameter: (column: Accuracy) => boolean
  readonly refuse: (action: "compare" | "group by" | "sort by") => void
}

/** Functions that return their first argument or a part of it, unchanged except perhaps for the sign. */
const returnsFirstArgument =
  /^(abs|@|min|max|first|last|(any|first|last|nth)_value|mode|quantile_disc|list|array_agg|flatten|(min|max)_by)$|^arg_?(min|max)|_(extract(_at|_value)?|element|slice|sort|reverse|filter|distinct)$/

/** Expressions that return any of their arguments, or all of them in a list or a struct. */
const returnsAnyArgument = /^(OPERATOR_(COALESCE|TRY)|greatest|least|row|struct_pack|(list|array)_(value|concat))$/

/** Functions that search a list or a map. */
const searchFunctions = /^(&&|@>|<@|contains)$|^(list|array|map)_(contains|has|position|indexof|intersect)/

/** Functions that look for equal values within their argument. */
const groupingFunctions = /^(mode|entropy|histogram|(list|array)_(distinct|unique))$/

/** A list or a struct has one accuracy for all its numbers. */
const hasDouble = (type: Node): boolean => nodesOf(type).some(({ id }) => id === "DOUBLE")

export const ofType = (type: Node): Accuracy =>
  hasDouble(type) ? { ...exact, kind: "double" } : { ...exact, isWhole: scaleOf(type) === 0 && isExact(type) }

/** A literal is exact in PostgreSQL, also as `1e2` or in quotes. */
const literalAccuracy = ({ is_null: isNull, type, value }: Node): Accuracy => {
  const isDecimal = type.id === "DECIMAL"
  const literal = isNull ? null : Number(value) / 10 ** (isDecimal ? scaleOf(type) : 0)
  const isNearest = !isExact(type) || isNull || Math.abs(value) < 10 ** doubleDigits
  const wholeDigits = Math.max(0, Math.ceil(Math.log10(Math.abs(literal || 1))))
  return { ...exact, isNearest, wholeDigits, isWhole: Number.isInteger(literal), isConstant: true, literal }
}

/** DuckDB computes a constant operand while it plans, so only the syntax tells where such a double comes from. */
const constantAccuracy = (constant: Node, { syntax }: Scope): Accuracy => {
  const [type, literal] = [typeOf(constant), literalAccuracy(constant["value"])]
  if (type["id"] !== "DOUBLE") return literal
  if (isExplicitCast(constant, type, syntax)) return { ...literal, kind: "double" }
  const written = syntax.filter((node) => node["query_location"] === constant["query_location"]).flatMap(nodesOf)
  if (!written.some((node) => /^\/\/?$/.test(node["function_name"] ?? ""))) return literal
  const value = literal.literal ?? 0
  return { ...literal, kind: "quotient", isNearest: Number(value.toPrecision(doubleDigits)) === value }
}

export const compare = (a: Accuracy, b: Accuracy, scope: Scope): void => {
  if (!areComparable(a, b)) scope.refuse("compare")
}

export const groupBy = (keys: ReadonlyArray<Accuracy>, scope: Scope): void => {
  if (!keys.every((key) => key.keepsTies || scope.isParameter(key))) scope.refuse("group by")
}

/**
 * Checks the keys of a sort. Rows that tie in the last key may come in any order. So that key may be inexact and break
 * ties, unless ties affect the result (`tiesMatter`), as for `rank`.
 */
export const sortBy = (orders: ReadonlyArray<Node> | undefined, scope: Scope, tiesMatter = false): void => {
  const keys = (orders ?? []).map(({ expression }) => accuracyOf(expression, scope))
  if (!(tiesMatter ? keys : keys.slice(0, -1)).every(({ keepsTies }) => keepsTies)) scope.refuse("sort by")
}

export const accuraciesOf = (expressions: ReadonlyArray<Node> | undefined, scope: Scope): ReadonlyArray<Accuracy> =>
  (expressions ?? []).map((each) => accuracyOf(each, scope))

/** Checks the clauses of an aggregate or a window function. */
const checkClauses = (call: Node, operands: ReadonlyArray<Accuracy>, scope: Scope): void => {
  accuraciesOf([call["filter"], call["filters"]].filter(Boolean), scope)
  if (call["aggregate_type"] === "DISTINCT" || call["distinct"] === true) groupBy(operands, scope)
  groupBy(accuraciesOf(call["partitions"], scope), scope)
  const ranks = /RANK|CUME_DIST/.test(call["type"])
  const ignoresFrame = /ROW_NUMBER|NTILE|LAG|LEAD|FIRST_VALUE/.test(call["type"])
  const hasPeers = /RANGE|GROUP|TIES/.test([call["start"], call["end"], call["exclude_clause"]].join())
  sortBy(call["orders"], scope, ranks || (hasPeers && !ignoresFrame))
  sortBy(call["order_bys"]?.orders ?? call["arg_orders"], scope, ranks)
  // A bound such as RANGE 0.1 PRECEDING is compared with the key.
  for (const bound of accuraciesOf([call["start_expr"], call["end_expr"]].filter(Boolean), scope))
    compare(bound, bound, scope)
}

const caseAccuracy = ({ case_checks: checks, else_expr: otherwise }: Node, scope: Scope): Accuracy => {
  // This CASE is a rounding macro of `dialect.ts`. Both branches mean the same, so look only at the ELSE branch.
  if (isRounding(otherwise)) return accuracyOf(otherwise, scope)
  for (const check of checks) accuracyOf(check.when_expr, scope)
  return oneOf(accuraciesOf([...checks.map((check: Node) => check["then_expr"]), otherwise], scope))
}

const castAccuracy = (cast: Node, operand: Accuracy, scope: Scope): Accuracy => {
  const type = typeOf(cast)
  if (type["id"] === "BOOLEAN" && !operand.keepsSign) scope.refuse("compare")
  if (isExact(type)) return { ...operand, kind: "exact" }
  const isAsked = type["id"] === "DOUBLE" && !isQuotient(operand) && isExplicitCast(cast, type, scope.syntax)
  return isAsked ? { ...operand, kind: "double", isNearest: true } : operand
}

/** Whether an expression is `extract(minute FROM …) / 60`. Its sum with an hour is the nearest double whenever it has a finite fraction. */
const isFractionOfHour = (expression: Node, scope: Scope): boolean => {
  if (calledBy(expression) !== "//" || accuracyOf(expression["children"][1], scope).literal !== 60) return false
  const calls = nodesOf(expression["children"][0]).filter((node) => node["type"] === "BOUND_FUNCTION")
  // The macro for `date_part` adds a zero.
  return /^\+,(date_part|minute)$/.test(calls.map(calledBy).join()) && /"minute"/i.test(JSON.stringify(calls[1]))
}

const callAccuracy = (call: Node, name: string, operands: ReadonlyArray<Accuracy>, scope: Scope): Accuracy => {
  const [a = exact, b] = operands
  const isDouble = typeOf(call)["id"] === "DOUBLE"
  if (name === "__cast") return castAccuracy(call, a, scope)
  if (isRounding(call)) return rounded(a, b === undefined ? 0 : (b.literal ?? undefined))
  if (/^(\/\/?|divide)$/.test(name) && isDouble) return arithmetic("/", a, b!)
  if (name === "+" && a.isWhole && b && isFractionOfHour(call["children"][1], scope))
    return resultOf(operands, { isNearest: a.isNearest })
  if (name === "+" || name === "-" || name === "*" || name === "%") return b ? arithmetic(name, a, b) : { ...a }
  if (/^(avg|mean)$/.test(name) && isDouble) return average(a, scaleOf(typeOf(call["children"][0])))
  if (/^(list|array)_(transform|apply)$/.test(name)) return operands.at(-1)!
  if (/^(list|array)_aggr/.test(name) && isDouble) return resultOf([a], { kind: "quotient" })
  if (name === "sum") return sum(a)
  if (/^WINDOW_(LAG|LEAD)$/.test(name)) return oneOf([a, ...operands.slice(2)])
  if (returnsAnyArgument.test(name)) return oneOf(operands)
  if (returnsFirstArgument.test(name.replace("WINDOW_", "").toLowerCase())) {
    const isOtherField = hasDouble(typeOf(call["children"][0])) && !hasDouble(typeOf(call))
    return isOtherField ? ofType(typeOf(call)) : a
  }
  // Text shows the same digits as its number.
  if (typeOf(call)["id"] === "VARCHAR") return oneOf([exact, ...operands.filter(isQuotient)])
  // PostgreSQL computes a percentile with doubles, too.
  if (/^(median|quantile_cont)$/.test(name)) return resultOf([a, ofType(typeOf(call))])
  if (!hasDouble(typeOf(call))) return ofType(typeOf(call))
  // Seconds are exact in PostgreSQL, and count as whole here.
  if (/^(epoch|date_part)$/.test(name)) return { ...exact, isWhole: true }
  // A function with arguments, such as `power`, may be exact in PostgreSQL. One without, such as `random`, is not.
  return operands.length > 0 ? resultOf(operands) : ofType(typeOf(call))
}

/**
 * Returns the accuracies of the arguments. A variable of a lambda may get its value from any of the other arguments.
 */
const operandsOf = ({ children = [] }: Node, scope: Scope): ReadonlyArray<Accuracy> => {
  const isLambda = (child: Node) => child["lambda_expr"] !== undefined
  const plain = accuraciesOf(
    children.filter((child: Node) => !isLambda(child)),
    scope
  )
  const column = (variable: Node) => (hasDouble(typeOf(variable)) ? oneOf(plain) : ofType(typeOf(variable)))
  const bodies = children.filter(isLambda).map((lambda: Node) => lambda["lambda_expr"])
  return [...plain, ...accuraciesOf(bodies, { ...scope, column })]
}

export const accuracyOf = (expression: Node, scope: Scope): Accuracy => {
  const kind: string = expression["type"]
  if (kind === "BOUND_REF" || kind === "BOUND_COLUMN_REF") return scope.column(expression)
  if (kind === "VALUE_CONSTANT") return constantAccuracy(expression, scope)
  if (kind === "CASE_EXPR") return caseAccuracy(expression, scope)
  if (kind === "BOUND_UNNEST") return { ...accuracyOf(expression["child"], scope), isConstant: false }
  const name = calledBy(expression) || kind
  const operands = operandsOf(expression, scope)
  // AND and OR have no type in the plan.
  if (kind.startsWith("CONJUNCTION_")) return exact
  const [first = exact, ...others] = operands
  if (kind.startsWith("COMPARE_") || searchFunctions.test(name))
    for (const other of others) compare(first, other, scope)
  if (name === "sign" && !first.keepsSign) scope.refuse("compare")
  if (groupingFunctions.test(name)) groupBy([first], scope)
  if (/AGGREGATE|WINDOW/.test(kind)) checkClauses(expression, operands, scope)
  const result = callAccuracy(expression, name, operands, scope)
  return ofType(typeOf(expression)).isWhole ? { ...result, isWhole: true } : result
}
