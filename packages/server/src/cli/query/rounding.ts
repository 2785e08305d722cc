/**
 * Finds where DuckDB would round a number although the query does not ask for it. `weft query` refuses such a query.
 * Pure.
 *
 * If two decimals have no common type of 38 digits, DuckDB cuts the fraction. That happens to sums and products, whose
 * types have all 38 digits. DuckDB also casts a quoted number, the default of `lag`, and the rows of a recursive query
 * to the type of the other operand or of the first rows. Each of these is a cast in the plan. The digits of a column
 * are known only after the copy.
 */
import { foldCase } from "./names.ts"
import { maxDigits } from "./SqlType.ts"
import { calledBy, type Node, nodesOf } from "./trees.ts"

export const typeOf = (expression: Node): Node => expression["return_type"] ?? expression["value"].type

const isInteger = (type: Node): boolean => /INT$|^U?INTEGER$/.test(type["id"])

/** Returns the digits after the point that a type can have. A double or a string can have any number. */
export const scaleOf = (type: Node): number =>
  type["id"] === "DECIMAL" ? type["type_info"].scale : /^(DOUBLE|FLOAT|VARCHAR)$/.test(type["id"]) ? Infinity : 0

export const isExact = (type: Node): boolean => type["id"] === "DECIMAL" || isInteger(type)

/**
 * Returns the digits after the point that a literal needs, such as 1 for `0.50`. `undefined` if this can't be read from
 * its value.
 */
const scaleOfLiteral = (expression: Node): number | undefined => {
  if (expression["type"] !== "VALUE_CONSTANT") return undefined
  const { is_null: isNull, type, value } = expression["value"]
  if (isNull) return 0
  if (type.id === "DECIMAL" && Number.isSafeInteger(value))
    return value === 0 ? 0 : scaleOf(type) - /0*$/.exec(String(value))![0].length
  if (typeof value === "object" || type.id === "DECIMAL" || /e-/i.test(value)) return undefined
  return Math.max(0, ...Array.from(String(value).matchAll(/\.(\d*[1-9])/g), ([, fraction]) => fraction!.length))
}

/** Returns the scalar types that a cast turns into each other, also within lists and structs. */
const pairsOf = (from: Node, to: Node): ReadonlyArray<readonly [Node, Node]> => {
  const [source, target] = [from["type_info"], to["type_info"]]
  if (target?.child_type) return pairsOf(source?.child_type ?? from, target.child_type)
  if (!target?.child_types) return [[from, to]]
  return target.child_types.flatMap(({ first: name, second: type }: Node, i: number) => {
    const fields: ReadonlyArray<Node> = source?.child_types ?? []
    const field = fields.find(({ first }) => name && foldCase(first) === foldCase(name)) ?? fields[i]
    return pairsOf(field?.["second"] ?? from, type)
  })
}

/**
 * Whether a type that is written in the query specifies the given type of the plan, including its scale. A bare
 * `numeric` specifies no scale, and so never matches.
 */
const namesType = (written: Node, type: Node): boolean => {
  const name: string = written["type_name"] ?? ""
  if (isInteger(type)) return /int|long|short|signed/i.test(name)
  if (type["id"] === "DOUBLE") return /double|float/i.test(name)
  if (!/^(dec|numeric)/i.test(name)) return false
  const [width, scale] = written["children"]
  return width !== undefined && Number(scale?.literal.text ?? 0) === scaleOf(type)
}

/**
 * Returns the casts that are written in the query at the location of a cast in the plan. An alias there, as in
 * `WHERE cents > 0`, stands for its cast in the same SELECT, unless the operand is a column of that name.
 */
const castsAt = (cast: Node, syntax: ReadonlyArray<Node>): ReadonlyArray<Node> => {
  const here = syntax.filter((node) => node["query_location"] === cast["query_location"])
  const aliases = here
    .flatMap(({ column_names: parts }) => (parts?.length === 1 ? [foldCase(parts[0])] : []))
    .filter((name) => name !== foldCase(cast["children"]?.[0].alias ?? ""))
  const select = syntax.findLast((node) => node["select_list"] && nodesOf(node).includes(here[0]!))
  const listed: ReadonlyArray<Node> = select?.["select_list"] ?? []
  const named = listed.filter(({ alias }) => aliases.includes(foldCase(alias)))
  return [...here, ...named].filter((node) => node["class"] === "CAST")
}

/**
 * Whether a cast is explicit in the query. A cast that DuckDB adds has the location of its operand, so the type must
 * match, too.
 */
export const isExplicitCast = (cast: Node, to: Node, syntax: ReadonlyArray<Node>): boolean => {
  // SUMMARIZE rounds its own figures, with casts that have no location.
  if (!Number.isSafeInteger(cast["query_location"])) return syntax.some((node) => node["show_type"] === "SUMMARY")
  const types = castsAt(cast, syntax).flatMap((written) => nodesOf(written["type_expr"]))
  return types.some((written) => namesType(written, to))
}

export const isRounding = (expression: Node): boolean => /^(round|trunc|floor|ceil|ceiling)$/.test(calledBy(expression))

const roundingCast = (cast: Node, syntax: ReadonlyArray<Node>): string | undefined => {
  const operand: Node = cast["children"][0]
  // The macros of `dialect.ts` cast only in a branch that an exact number never takes.
  if (isRounding(operand)) return undefined
  const rounding: Node | undefined = isRounding(operand["else_expr"] ?? {}) ? operand["else_expr"] : undefined
  // Without digits, a macro leaves no fraction. DuckDB's own `INTERVAL (n) DAY` casts the result of `trunc`.
  if (rounding?.["children"].length === 1) return undefined
  for (const [from, to] of pairsOf(typeOf(operand), cast["return_type"])) {
    const needed = scaleOfLiteral(operand) ?? scaleOf(from)
    if (!isExact(to) || needed <= scaleOf(to)) continue
    // A cast uses all bits of a double, so it would round 19.99 / 2 to 9.99. SUMMARIZE's casts have no location.
    if (from["id"] === "DOUBLE" && rounding === undefined && Number.isSafeInteger(cast["query_location"]))
      return "DuckDB would cast a double, such as the result of / or avg, to a decimal or an integer, and may round it the wrong way. Use round instead of the cast, as in round(avg(x), 2), or before it, as in round(x / 2)::int. If the query has no such cast, cast all numbers involved to ::double precision."
    if (isExplicitCast(cast, to, syntax)) continue
    const what = `DuckDB would round a number to ${scaleOf(to)} digits after the point`
    return needed === Infinity
      ? `${what}, where a double, a string or JSON becomes a decimal or an integer. Name the type that you want, as in ::double precision or ::numeric(${maxDigits}, 9), for all numbers involved.`
      : `${what}, although it may have ${needed}. Cast each of the numbers involved, on all sides of a UNION, a CASE or a function such as coalesce, to ::numeric(${maxDigits}, ${needed}).`
  }
  return undefined
}

/** Whether this is an implicit cast of an exact number to a double. */
const isImplicitDouble = (expression: Node, syntax: ReadonlyArray<Node>): boolean =>
  calledBy(expression) === "__cast" &&
  isExact(typeOf(expression["children"][0])) &&
  expression["return_type"].id === "DOUBLE" &&
  !isExplicitCast(expression, expression["return_type"], syntax)

/** Whether an expression subtracts with a quotient of exact numbers. The leading digits may cancel, and leave noise. */
const isDifferenceOfQuotient = (expression: Node, syntax: ReadonlyArray<Node>): boolean =>
  calledBy(expression) === "-" &&
  expression["children"].length === 2 &&
  nodesOf(expression).some(
    (node) => calledBy(node) === "//" && node["children"].every((operand: Node) => isImplicitDouble(operand, syntax))
  )

const roundingIn = (node: Node, syntax: ReadonlyArray<Node>): string | undefined => {
  const name = calledBy(node)
  if (name === "__cast") return roundingCast(node, syntax)
  if (isRounding(node) && nodesOf(node).some((part) => isDifferenceOfQuotient(part, syntax)))
    return "DuckDB would subtract with a quotient of decimals as a double, and may round the result the wrong way. Divide last: write round((a - b) / b, 2) for round(a / b - 1, 2). If the last digit does not matter, write a::double precision / b."
  if (/^(median|quantile_cont|mad)$/.test(name) && nodesOf(node["return_type"]).some(({ id }) => id === "DECIMAL"))
    return "DuckDB would truncate a median or a percentile of decimals to the digits of its column. Cast the column, as in price::double precision."
  if (/^(%|mod)$/.test(name) && node["children"].every((operand: Node) => isImplicitDouble(operand, syntax)))
    return `DuckDB would compute % with doubles, because the two decimals have no common type. Cast both to one type, such as ::numeric(${maxDigits}, 9).`
  return undefined
}

/** Whether a node is the view of a copied table. Its casts keep all digits, because `TableCopy` has counted them. */
export const isView = (node: Node): boolean => node["children"]?.[0]?.function_data?.schema === "stored"

/** Returns a refusal if the plan of a query rounds a number implicitly. */
export const unaskedRoundingIn = (syntax: Node, plan: Node): string | undefined => {
  const [written, planned] = [nodesOf(syntax), nodesOf(plan)]
  const viewNodes = new Set(planned.filter(isView).flatMap(nodesOf))
  return planned
    .filter((node) => !viewNodes.has(node))
    .map((node) => roundingIn(node, written))
    .find((refusal) => refusal !== undefined)
}
