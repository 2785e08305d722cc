/** Decides which decoded values several readers can share: those that nobody can modify. Freezes them. */
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"

const maxDepth = 8

/**
 * Whether all decoded values of a Schema can be frozen without surprising anyone. They must consist of primitives, and
 * of plain objects and arrays with readonly types. Class instances, dates, byte arrays and maps don't qualify.
 */
export const isShareable = (ast: SchemaAST.AST): boolean => isReadonly(ast, 0, true)

/** Like `isShareable`, for a Schema that also has no transformation. Its values are their own encoded form. */
export const isPlain = (ast: SchemaAST.AST): boolean => isReadonly(ast, 0, false)

const isReadonly = (ast: SchemaAST.AST, depth: number, mayTransform: boolean): boolean => {
  if (depth > maxDepth || (ast.encoding !== undefined && !mayTransform)) return false
  const isPartReadonly = (part: SchemaAST.AST) => isReadonly(part, depth + 1, mayTransform)
  switch (ast._tag) {
    case "Objects":
      return (
        ast.propertySignatures.every((p) => p.type.context?.isMutable !== true && isPartReadonly(p.type)) &&
        ast.indexSignatures.every((i) => isPartReadonly(i.parameter) && isPartReadonly(i.type))
      )
    case "Arrays":
      return (
        !ast.isMutable &&
        ast.elements.every((e) => e.context?.isMutable !== true && isPartReadonly(e)) &&
        ast.rest.every(isPartReadonly)
      )
    case "Union":
      return ast.types.every(isPartReadonly)
    case "Declaration":
    case "Suspend":
    case "Any":
    case "Unknown":
    case "ObjectKeyword":
      return false
    default:
      return true
  }
}

/**
 * Freezes arrays, plain objects and instances of `Schema.Class` deeply, also inside an `Option`. Leaves other objects as
 * they are: a byte array can't be frozen, and Effect's types keep caches in their fields.
 */
export const deepFreeze = <A>(value: A): A => {
  if (typeof value !== "object" || value === null || Object.isFrozen(value)) return value
  if (Array.isArray(value)) {
    for (const inner of Object.freeze(value)) deepFreeze(inner)
  } else if (isRecord(value)) {
    for (const inner of Object.values(Object.freeze(value))) deepFreeze(inner)
  }
  return value
}

const isRecord = (value: object): boolean => {
  const prototype = Object.getPrototypeOf(value) as object | null
  if (prototype === Object.prototype || prototype === null) return true
  return (Option.isOption(value) && Option.isSome(value)) || Schema.isSchema(prototype.constructor)
}
