/**
 * Finds where DuckDB would round a number although the query does not ask for it. Pure.
 *
 * If two decimals have no common type of 38 digits, DuckDB cuts the fraction. That happens to sums and products, which
 * have all 38. It also casts a quoted number, the default of `lag`, and the rows of a recursive query to the type that
 * it has already. Each of these is a cast in the plan. The digits of a column are known only after the copy.
 */
import { folded } from "./names.ts"
import { maxDigits } from "./SqlType.ts"
import { calledBy, type Node, nodesOf } from "./trees.ts"

const typeOf = (expression: Node): Node => expression["return_type"] ?? expression["value"].type

const isInteger = (type: Node): boolean => /INT$|^U?INTEGER$/.test(type["id"])

/** Returns the digits after the point that a type can have. A double or a string can have any number. */
const scaleOf = (type: Node): number =>
  type["id"] === "DECIMAL" ? type["type_info"].scale : /^(DOUBLE|FLOAT|VARCHAR)$/.test(type["id"]) ? Infinity : 0

const isExact = (type: Node): boolean => type["id"] === "DECIMAL" || isInteger(type)

/** Returns the digits after the point that a literal needs, such as 1 for `0.50`. `undefined` if only its type tells. */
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
    const field = fields.find(({ first }) => name && folded(first) === folded(name)) ?? fields[i]
    return pairsOf(field?.["second"] ?? from, type)
  })
}

/** Whether a type in the syntax names the digits of a type in the plan. `numeric` alone names none. */
const names = (written: Node, type: Node): boolean => {
  const name: string = written["type_name"] ?? ""
  if (isInteger(type)) return /int|long|short|signed/i.test(name)
  if (type["id"] === "DOUBLE") return /double|float/i.test(name)
  if (!/^(dec|numeric)/i.test(name)) return false
  const [width, scale] = written["children"]
  return width !== undefined && Number(scale?.literal.text ?? 0) === scaleOf(type)
}

/**
 * Returns the casts that the query has where the plan has one. An alias there, as in `WHERE cents > 0`, stands for its
 * cast in the same SELECT, unless the operand is a column of that name.
 */
const castsAt = (cast: Node, syntax: ReadonlyArray<Node>): ReadonlyArray<Node> => {
  const here = syntax.filter((node) => node["query_location"] === cast["query_location"])
  const aliases = here
    .flatMap(({ column_names: parts }) => (parts?.length === 1 ? [folded(parts[0])] : []))
    .filter((name) => name !== folded(cast["children"][0].alias))
  const select = syntax.findLast((node) => node["select_list"] && nodesOf(node).includes(here[0]!))
  const listed: ReadonlyArray<Node> = select?.["select_list"] ?? []
  const named = listed.filter(({ alias }) => aliases.includes(folded(alias)))
  return [...here, ...named].filter((node) => node["class"] === "CAST")
}

/** Whether the query asks for a cast. A cast that DuckDB adds has the location of its operand, so the type must fit, too. */
const isAskedFor = (cast: Node, to: Node, syntax: ReadonlyArray<Node>): boolean => {
  // SUMMARIZE rounds its own figures, with casts that have no location.
  if (!Number.isSafeInteger(cast["query_location"])) return syntax.some((node) => node["show_type"] === "SUMMARY")
  const types = castsAt(cast, syntax).flatMap((written) => nodesOf(written["type_expr"]))
  return types.some((written) => names(written, to))
}

const roundingCast = (cast: Node, syntax: ReadonlyArray<Node>): string | undefined => {
  const operand: Node = cast["children"][0]
  // These leave no fraction. DuckDB's own `INTERVAL (n) DAY` casts the result of `trunc`.
  if (/^(trunc|floor|ceil|ceiling)$/.test(calledBy(operand)) && operand["children"].length === 1) return undefined
  for (const [from, to] of pairsOf(typeOf(operand), cast["return_type"])) {
    const needed = scaleOfLiteral(operand) ?? scaleOf(from)
    if (!isExact(to) || needed <= scaleOf(to) || isAskedFor(cast, to, syntax)) continue
    const what = `DuckDB would round a number to ${scaleOf(to)} digits after the point`
    return needed === Infinity
      ? `${what}, where a double, a string or JSON becomes a decimal or an integer. Name the type that you want, as in ::double precision or ::numeric(${maxDigits}, 9), for all numbers that meet there.`
      : `${what}, although it may have ${needed}. Cast all numbers that meet there to ::numeric(${maxDigits}, ${needed}), as in sum(fee)::numeric(${maxDigits}, ${needed}).`
  }
  return undefined
}

/** Whether DuckDB has turned an exact number into a double by itself. */
const isMadeDouble = (expression: Node, syntax: ReadonlyArray<Node>): boolean =>
  calledBy(expression) === "__cast" &&
  isExact(typeOf(expression["children"][0])) &&
  expression["return_type"].id === "DOUBLE" &&
  !isAskedFor(expression, expression["return_type"], syntax)

const roundingIn = (node: Node, syntax: ReadonlyArray<Node>): string | undefined => {
  const name = calledBy(node)
  if (name === "__cast") return roundingCast(node, syntax)
  if (/^(median|quantile_cont|mad)$/.test(name) && nodesOf(node["return_type"]).some(({ id }) => id === "DECIMAL"))
    return "DuckDB would cut a median or a percentile of decimals to the digits of its column. Cast the column, as in price::double precision."
  if (/^(%|mod)$/.test(name) && node["children"].every((operand: Node) => isMadeDouble(operand, syntax)))
    return `DuckDB would compute % with doubles, because the two decimals have no common type. Cast both to one type, such as ::numeric(${maxDigits}, 9).`
  return undefined
}

/** Whether a node is the view of a copied table. Its casts keep all digits, because `TableCopy` has counted them. */
const isView = (node: Node): boolean => node["children"]?.[0]?.function_data?.schema === "stored"

/** Returns a refusal if the plan of a query rounds a number by itself. */
export const unaskedRoundingIn = (syntax: Node, plan: Node): string | undefined => {
  const [written, planned] = [nodesOf(syntax), nodesOf(plan)]
  const ofViews = new Set(planned.filter(isView).flatMap(nodesOf))
  return planned
    .filter((node) => !ofViews.has(node))
    .map((node) => roundingIn(node, written))
    .find((refusal) => refusal !== undefined)
}
