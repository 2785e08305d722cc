/** Finds the inner nodes in the Schema of a `DDoc`. Browsers load this file, so it needs no codec. */
import * as SchemaAST from "effect/SchemaAST"

/**
 * For `Schema.optional(object)`, which is a union with `undefined`, returns the object. Returns other Schemas
 * unchanged.
 */
export const unwrapOptional = (ast: SchemaAST.AST): SchemaAST.AST => {
  if (!SchemaAST.isOptional(ast) || !SchemaAST.isUnion(ast) || ast.checks !== undefined) return ast
  const [object, ...others] = ast.types.filter((type) => !SchemaAST.isUndefined(type))
  return object !== undefined && others.length === 0 && isBranch(object) ? object : ast
}

/** Whether each field can have a cell of its own: nothing is checked or transformed across fields. */
export const isBranch = (ast: SchemaAST.AST): ast is SchemaAST.Objects =>
  SchemaAST.isObjects(ast) &&
  ast.encoding === undefined &&
  ast.checks === undefined &&
  ast.propertySignatures.every(({ name }) => typeof name === "string") &&
  ast.indexSignatures.length <= 1 &&
  ast.indexSignatures.every(({ parameter }) => SchemaAST.isString(parameter) && parameter.checks === undefined)

/** Returns the Schema of a field or an entry of an inner node, or `undefined` if there is none. */
export const docChildOf = (ast: SchemaAST.AST, key: string): SchemaAST.AST | undefined => {
  if (!isBranch(ast)) return undefined
  const child = ast.propertySignatures.find(({ name }) => name === key) ?? ast.indexSignatures[0]
  return child && unwrapOptional(child.type)
}

/** The error for a leaf where an inner node is needed. */
export const storedWhole = (label: string, advice: string): RangeError =>
  new RangeError(
    `${label} can only be stored whole. A DDoc divides only a Schema.Struct, or a Schema.Record with Schema.String as its key, and neither if it has a check or a transformation of its own. ${advice}`
  )

/** The error of `at` for a key that the Schema lacks. `label` names the object that was asked. */
export const noSuchDocChild = (label: string, ast: SchemaAST.AST, key: string): RangeError => {
  if (!isBranch(ast)) return storedWhole(label, `Use its \`get\` or \`update\` instead of at(${JSON.stringify(key)})`)
  const known = ast.propertySignatures.map(({ name }) => name).join(", ")
  return new RangeError(`${label} has no part ${JSON.stringify(key)}. It has: ${known}`)
}
