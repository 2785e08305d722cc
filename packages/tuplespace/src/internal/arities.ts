/**
 * Finds out how many fields the tuples of a space can have. A template with another number of fields can never match,
 * so it is refused.
 */
import type * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"

/**
 * Returns the possible numbers of fields. Returns `undefined` if any number is possible: for rest elements, and for
 * Schemas that aren't plain tuples.
 */
export const aritiesOf = (schema: Schema.Constraint): ReadonlySet<number> | undefined => {
  const arities = new Set<number>()
  return collect(SchemaAST.toType(schema.ast), arities) ? arities : undefined
}

const collect = (ast: SchemaAST.AST, found: Set<number>): boolean => {
  if (ast._tag === "Union") return ast.types.every((member) => collect(member, found))
  if (ast._tag !== "Arrays" || ast.rest.length > 0) return false
  const required = ast.elements.filter(({ context }) => context?.isOptional !== true).length
  for (let arity = required; arity <= ast.elements.length; arity++) found.add(arity)
  return true
}

/** Returns why a template with this number of fields can't match, or `undefined` if it can. */
export const arityMismatch = (arities: ReadonlySet<number> | undefined, arity: number): string | undefined => {
  if (arities === undefined || arities.has(arity)) return undefined
  const known = [...arities].sort((a, b) => a - b).join(", ")
  return `a template of ${arity} fields can't match, because the tuples have ${known}`
}
