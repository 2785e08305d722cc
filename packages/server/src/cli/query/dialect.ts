/**
 * Makes DuckDB give PostgreSQL's results in `weft query`, and refuses SQL that both accept with different meanings.
 * Pure. `docs/operations/query.md` lists the differences that remain.
 */
import { foldCase } from "./names.ts"
import { calledBy, type Node, nodesOf } from "./trees.ts"

/**
 * Returns a macro that makes a rounding function use only 15 significant digits of a double. `/` and `avg` of decimals
 * give a double, so 19.99 / 2 is 9.99499…, but rounded to 15 digits it equals the exact result.
 *
 * DuckDB can't choose a typed overload for an aggregate. So a CASE chooses, and `cast_to_type` keeps the result a
 * decimal if the argument is one.
 */
const roundingMacro = (name: string): string => {
  const builtin = `system.main.${name}`
  const body = (digits: string, plain: string) => {
    const unit = `pow(10, ${digits})`
    const rounded = `system.main.round(${builtin}(printf('%.14e', x * ${unit})::DOUBLE) / ${unit}, ${digits})`
    return `CASE WHEN typeof(x) = 'DOUBLE' AND abs(x * ${unit}) < 1e14
      THEN cast_to_type(${rounded}, ${plain}) ELSE ${plain} END`
  }
  const withDigits =
    name === "round" || name === "trunc" ? `, (x, digits) AS ${body("digits", `${builtin}(x, digits)`)}` : ""
  return `CREATE MACRO ${name}(x) AS ${body("0", `${builtin}(x)`)}${withDigits}`
}

/**
 * The settings and macros that make DuckDB follow PostgreSQL's rules.
 *
 * `extract` calls `date_part`, which gives integers, so `integer_division` would make 2 of `7 / 3`. Adding a decimal
 * zero turns an integer into a decimal, as in PostgreSQL, and leaves the double of `epoch` as it is.
 */
export const dialect = `SET TimeZone = 'UTC'; SET Calendar = 'gregorian'; SET integer_division = true;
  SET default_null_order = 'nulls_last_on_asc_first_on_desc'; SET ieee_floating_point_ops = false;
  CREATE MACRO date_part(part, source) AS system.main.date_part(part, source) + 0::DECIMAL(1, 0);
  CREATE MACRO array_length(items) AS system.main.array_length(items),
    (items, dimension) AS nullif(system.main.array_length(items, dimension), 0);
  ${["round", "trunc", "floor", "ceil", "ceiling"].map(roundingMacro).join("; ")}`

const firstArgumentOf = (call: Node): Node | undefined => call["arguments"][0]?.expression

/** Returns a refusal for words that mean something else in PostgreSQL. */
export const otherMeaningIn = (sql: string, syntax: Node): string | undefined => {
  const nodes = nodesOf(syntax)
  const callsOf = (name: string) => nodes.filter((node) => foldCase(node["function_name"] ?? "") === name)
  // The parser turns SIMILAR TO into this call.
  if (callsOf("regexp_full_match").length > 0 && /\bSIMILAR\b/i.test(sql))
    return "DuckDB would read the pattern of SIMILAR TO as a regular expression, without % and _. Use LIKE, or ~ with a regular expression such as '^(a|b)'."
  if (callsOf("format").some((call) => !firstArgumentOf(call)?.["literal"]?.text?.includes("{")))
    return "DuckDB's format fills in {}, and would leave %s as it is. Use printf('%s!', name), or format('{}!', name) with a literal pattern."
  const rowProducingCalls = [...nodes.map((node) => node["function"]), ...callsOf("unnest").map(firstArgumentOf)]
  if (callsOf("generate_series").some((call) => !rowProducingCalls.includes(call)))
    return "Outside FROM, DuckDB's generate_series gives one list instead of rows. Write unnest(generate_series(1, 12)) for rows, or range(1, 13) for a list."
  // The parser gives `float` and `real` the same name.
  if (nodes.some((node) => node["class"] === "TYPE" && foldCase(node["type_name"]) === "float"))
    return "DuckDB's float keeps only about 7 digits, as real does. Write ::double precision."
  return undefined
}

/** Returns the expressions whose order a node of a plan depends on. */
const orderedBy = (node: Node): ReadonlyArray<Node | undefined> => {
  const [name, children] = [calledBy(node), node["children"] ?? []]
  if (node["null_order"]) return [node["expression"]]
  if (/LESSTHAN|GREATERTHAN|BETWEEN/.test(node["comparison"] ?? node["comparison_type"] ?? node["type"]))
    return [node["left"], node["right"], node["input"], ...children]
  if (/^(arg_?(min|max)|(min|max)_by)/.test(name)) return [children[1]]
  return /^(min|max|least|greatest|median)$|quantile|sort$|grade_up$/.test(name) ? children : []
}

const hasJson = (expression: Node | undefined): boolean =>
  nodesOf(expression?.["return_type"]).some(({ alias }) => alias === "JSON")

/**
 * Whether an expression is a literal JSON object, or an array with several elements. The text of equal values may
 * differ.
 */
const isCompoundJson = (expression: Node): boolean =>
  calledBy(expression) === "__cast" &&
  hasJson(expression) &&
  /^\s*[[{].*[:,]/s.test(expression["children"][0].value?.value ?? "")

/** Returns a refusal if a plan compares or sorts `JSON` as text, at any depth. */
export const jsonAsTextIn = (plan: Node): string | undefined => {
  const nodes = nodesOf(plan)
  if (nodes.flatMap(orderedBy).some(hasJson))
    return "The query sorts or compares JSON, which DuckDB would do as text, with 10 before 9. Give it a type first: (x->>'$')::double for a number, x->>'$' for text, or (x->>'size')::double for a field."
  if (nodes.some((node) => String(node["type"]).startsWith("COMPARE_") && node["children"]?.some(isCompoundJson)))
    return "The query compares JSON with an object or an array. DuckDB would compare their text, where spaces and the order of fields count. Compare single fields, as in x->>'color' = 'red', or use json_contains."
  return undefined
}
