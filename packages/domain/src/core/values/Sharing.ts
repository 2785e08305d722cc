/**
 * Decides which decoded values several readers can share: those that nobody can modify. Makes frozen copies of them.
 */
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"

/** Makes a deeply frozen copy of a validated value. It equals the value decoded from the bytes. */
export type Copier = (input: any) => unknown

const identity: Copier = (input) => input

/**
 * Returns a copier for plain Schemas: structs, arrays and tuples of primitives. They may have no transformations,
 * records, mutable parts or unions of anything but primitives. Returns `undefined` for others, whose values are decoded
 * from the bytes.
 */
export const copierOf = (ast: SchemaAST.AST): Copier | undefined => {
  const copier = copierAtDepth(ast, 0)
  return copier === identity ? undefined : copier
}

const maxDepth = 8

const copierAtDepth = (ast: SchemaAST.AST, depth: number): Copier | undefined => {
  if (ast.encoding !== undefined || depth > maxDepth) return undefined
  switch (ast._tag) {
    case "String":
    case "Number":
    case "Boolean":
    case "BigInt":
    case "Literal":
    case "Null":
    case "Undefined":
    case "TemplateLiteral":
    case "Enum":
      return identity
    case "Union":
      return ast.types.every((type) => copierAtDepth(type, depth + 1) === identity) ? identity : undefined
    case "Arrays":
      return arrayCopier(ast, depth)
    case "Objects":
      return structCopier(ast, depth)
    default:
      return undefined
  }
}

const arrayCopier = (ast: SchemaAST.Arrays, depth: number): Copier | undefined => {
  if (ast.elements.length > 0) return tupleCopier(ast, depth)
  if (ast.isMutable || ast.rest.length !== 1) return undefined
  const inner = copierAtDepth(ast.rest[0]!, depth + 1)
  if (inner === undefined) return undefined
  return inner === identity
    ? // A deeply frozen value needs no copy, and copying it would be slow.
      (input: ReadonlyArray<unknown>) => (Object.isFrozen(input) ? input : Object.freeze(input.slice()))
    : (input: ReadonlyArray<unknown>) => Object.freeze(input.map(inner))
}

const tupleCopier = (ast: SchemaAST.Arrays, depth: number): Copier | undefined => {
  if (ast.isMutable || ast.rest.length > 0) return undefined
  const copiers: Array<Copier> = []
  for (const element of ast.elements) {
    const inner = copierAtDepth(element, depth + 1)
    if (inner === undefined || element.context?.isOptional === true || element.context?.isMutable === true)
      return undefined
    copiers.push(inner)
  }
  return (input: ReadonlyArray<unknown>) => Object.freeze(copiers.map((copier, i) => copier(input[i])))
}

const structCopier = (ast: SchemaAST.Objects, depth: number): Copier | undefined => {
  if (ast.indexSignatures.length > 0 || ast.propertySignatures.length > 64) return undefined
  const names: Array<string> = []
  const copiers: Array<Copier> = []
  const optional: Array<boolean> = []
  for (const { name, type } of ast.propertySignatures) {
    const inner = copierAtDepth(type, depth + 1)
    if (inner === undefined || typeof name !== "string" || name === "__proto__") return undefined
    if (type.context?.isMutable === true) return undefined
    names.push(name)
    copiers.push(inner)
    optional.push(type.context?.isOptional === true)
  }
  return (input: Record<string, unknown>) => {
    const out: Record<string, unknown> = {}
    for (let i = 0; i < names.length; i++) {
      const name = names[i]!
      if (optional[i]! && !Object.hasOwn(input, name)) continue
      const copier = copiers[i]!
      out[name] = copier === identity ? input[name] : copier(input[name])
    }
    return Object.freeze(out)
  }
}

/**
 * Whether all decoded values of a Schema can be frozen without surprising anyone. They must consist of primitives, and
 * of plain objects and arrays with readonly types. Class instances, dates, byte arrays and maps don't qualify, so each
 * read decodes them again.
 */
export const isShareable = (ast: SchemaAST.AST, depth = 0): boolean => {
  if (depth > maxDepth) return false
  switch (ast._tag) {
    case "Objects":
      return (
        ast.propertySignatures.every((p) => p.type.context?.isMutable !== true && isShareable(p.type, depth + 1)) &&
        ast.indexSignatures.every((i) => isShareable(i.type, depth + 1))
      )
    case "Arrays":
      return (
        !ast.isMutable &&
        ast.elements.every((e) => isShareable(e, depth + 1)) &&
        ast.rest.every((r) => isShareable(r, depth + 1))
      )
    case "Union":
      return ast.types.every((type) => isShareable(type, depth + 1))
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
