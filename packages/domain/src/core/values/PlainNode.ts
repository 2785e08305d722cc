/**
 * Prepares a Schema for the fast encoder of plain values: structs, arrays and tuples of numbers, strings, booleans and
 * literals. Other Schemas are not supported.
 */
import type * as SchemaAST from "effect/SchemaAST"
import { fieldIdKey, fixedWidthOf } from "./Shape.ts"

/** The kind of a part. */
export const Kind = { string: 0, number: 1, int: 2, boolean: 3, literal: 4, array: 5, struct: 6, tuple: 7 } as const
export type Kind = (typeof Kind)[keyof typeof Kind]

type Filter = SchemaAST.Filter<unknown>

/** A part of a Schema. */
export interface Node {
  readonly kind: Kind
  readonly ast: SchemaAST.AST
  readonly checks: ReadonlyArray<Filter>
  /** For a literal: its value, and the kind of its bytes. */
  readonly literal: unknown
  readonly byteKind: Kind
  /** For an array. */
  readonly element: Node | undefined
  /** For a tuple. */
  readonly elements: ReadonlyArray<Node>
  /** For a struct: its fields in the order of the Schema. */
  readonly fields: ReadonlyArray<Field>
  /** For a struct: copies of it become values. */
  readonly template: Readonly<Record<string, unknown>>
  /** For a struct: its fields in the order of the bytes. */
  readonly byId: ReadonlyArray<Field>
}

export interface Field {
  readonly name: string
  readonly id: number
  /** `id * 8`. The kind of the payload is added. */
  readonly tag: Uint8Array
  readonly isOptional: boolean
  readonly node: Node
}

const maxDepth = 8
const maxFields = 64

/** Returns `undefined` if any part of the Schema is not supported. */
export const nodeOf = (ast: SchemaAST.AST, depth = 0): Node | undefined => {
  if (ast.encoding !== undefined || fixedWidthOf(ast) !== undefined || depth > maxDepth) return undefined
  switch (ast._tag) {
    case "String":
      return node(Kind.string, ast)
    case "Number":
      return node(isInteger(ast.checks) ? Kind.int : Kind.number, ast)
    case "Boolean":
      return node(Kind.boolean, ast)
    case "Literal":
      return literalNode(ast)
    case "Arrays":
      return ast.elements.length > 0 ? tupleNode(ast, depth) : arrayNode(ast, depth)
    case "Objects":
      return structNode(ast, depth)
    default:
      return undefined
  }
}

const none: ReadonlyArray<never> = []

const node = (kind: Kind, ast: SchemaAST.AST, parts: Partial<Node> = {}): Node => ({
  kind,
  ast,
  checks: filtersOf(ast.checks),
  literal: undefined,
  byteKind: kind,
  element: undefined,
  elements: none,
  fields: none,
  template: {},
  byId: none,
  ...parts
})

const filtersOf = (checks: ReadonlyArray<SchemaAST.Check<any>> | undefined): ReadonlyArray<Filter> =>
  checks === undefined
    ? none
    : checks.flatMap((check) => (check._tag === "Filter" ? [check] : [...filtersOf(check.checks)]))

/** `SchemaBinary` has a separate format for numbers that a check guarantees to be integers. */
const isInteger = (checks: ReadonlyArray<SchemaAST.Check<any>> | undefined): boolean =>
  checks !== undefined &&
  checks.some(
    (check) =>
      check.annotations?.representation?.id === "effect/schema/isInt" ||
      (check._tag === "FilterGroup" && isInteger(check.checks))
  )

const literalNode = (ast: SchemaAST.Literal): Node | undefined => {
  const { literal } = ast
  if (ast.checks !== undefined || typeof literal === "bigint") return undefined
  const byteKind = typeof literal === "string" ? Kind.string : typeof literal === "number" ? Kind.number : Kind.boolean
  return node(Kind.literal, ast, { literal, byteKind })
}

const arrayNode = (ast: SchemaAST.Arrays, depth: number): Node | undefined => {
  if (ast.isMutable || ast.checks !== undefined || ast.rest.length !== 1) return undefined
  if ((ast as { encodingChecks?: unknown }).encodingChecks !== undefined) return undefined
  const element = nodeOf(ast.rest[0]!, depth + 1)
  // Arrays of other types have their own formats, where speed gains little.
  if (element?.kind !== Kind.string && element?.kind !== Kind.int && element?.kind !== Kind.boolean) return undefined
  return node(Kind.array, ast, { element })
}

/** Supports a tuple only as the whole value, and only with single values in it. */
const tupleNode = (ast: SchemaAST.Arrays, depth: number): Node | undefined => {
  if (depth > 0 || ast.isMutable || ast.checks !== undefined || ast.rest.length > 0) return undefined
  if ((ast as { encodingChecks?: unknown }).encodingChecks !== undefined || ast.elements.length > maxFields)
    return undefined
  const elements: Array<Node> = []
  for (const element of ast.elements) {
    const inner = nodeOf(element, depth + 1)
    if (inner === undefined || inner.kind >= Kind.array) return undefined
    if (element.context?.isOptional === true || element.context?.isMutable === true) return undefined
    elements.push(inner)
  }
  return node(Kind.tuple, ast, { elements })
}

const structNode = (ast: SchemaAST.Objects, depth: number): Node | undefined => {
  if (ast.checks !== undefined || (ast as { encodingChecks?: unknown }).encodingChecks !== undefined) return undefined
  const { indexSignatures, propertySignatures } = ast
  if (indexSignatures.length > 0 || propertySignatures.length === 0 || propertySignatures.length > maxFields)
    return undefined
  const fields: Array<Field> = []
  for (const { name, type } of propertySignatures) {
    const inner = nodeOf(type, depth + 1)
    // Every object inherits these names, so an absent field can't be recognised.
    if (inner === undefined || typeof name !== "string" || name in Object.prototype) return undefined
    const { annotations, isMutable, isOptional } = type.context ?? {}
    if (isMutable === true || annotations?.[fieldIdKey] !== undefined) return undefined
    const id = hash(name)
    fields.push({ name, id, tag: uvarint(id * 8), isOptional: isOptional === true, node: inner })
  }
  const byId = fields.toSorted((a, b) => a.id - b.id)
  return node(Kind.struct, ast, { fields, byId, template: templateOf(fields) })
}

/**
 * An object made by `JSON.parse` has room for exactly its fields, and so have its copies. An empty literal has room for
 * four fields, and needs a second object for more. Optional fields must be absent from the template.
 */
const templateOf = (fields: ReadonlyArray<Field>): Readonly<Record<string, unknown>> =>
  fields.some(({ isOptional }) => isOptional)
    ? {}
    : (JSON.parse(`{${fields.map(({ name }) => `${JSON.stringify(name)}:0`).join()}}`) as Record<string, unknown>)

const utf8 = new TextEncoder()

/** FNV-1a, 32 bits. */
const hash = (name: string): number => {
  let h = 0x811c9dc5
  for (const byte of utf8.encode(name)) h = Math.imul(h ^ byte, 0x01000193)
  return h >>> 0
}

const uvarint = (n: number): Uint8Array => {
  const bytes: Array<number> = []
  for (; n >= 0x80; n = Math.floor(n / 0x80)) bytes.push((n % 0x80) | 0x80)
  return Uint8Array.from([...bytes, n])
}

const parseOptions: SchemaAST.ParseOptions = {}

/** Largest magnitude that stays exact when doubled. */
const maxMagnitude = 2 ** 52 - 1

/** Whether a string, number or boolean has the type of its node, and passes the user's checks. */
export const isValidLeaf = ({ ast, checks, kind }: Node, input: unknown): boolean => {
  if (kind === Kind.string ? typeof input !== "string" : kind === Kind.boolean && typeof input !== "boolean")
    return false
  if (kind === Kind.number && typeof input !== "number") return false
  if (kind === Kind.int && !(Number.isSafeInteger(input) && Math.abs(input as number) <= maxMagnitude)) return false
  for (let i = 0; i < checks.length; i++) if (checks[i]!.run(input, ast, parseOptions) !== undefined) return false
  return true
}
