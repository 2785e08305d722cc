/**
 * Encodes templates of tuples as plain data, so that other processes can match them, too. This works for values, `any`,
 * common Schemas and names of predicates. A template with anything else, such as a custom Schema, is *private*: only
 * the process that made it can match it.
 */
import * as Schema from "effect/Schema"
import { any, Is, Where, isAny } from "./Template.ts"

/** One field of a template. The names are short because they are stored. */
type Field =
  /** `any`. */
  | { readonly a: 1 }
  /** The name of a common Schema. */
  | { readonly k: string }
  /** One of several primitive values. */
  | { readonly l: ReadonlyArray<Literal> }
  /** `where`: the name of a predicate. */
  | { readonly w: string }
  /** An object or array that JSON can represent. */
  | { readonly j: unknown }
  /** A primitive value. */
  | { readonly v: Literal }

/** A primitive: its type and its text. */
type Literal = readonly [type: string, text: string]

export type TemplateData = ReadonlyArray<Field>

const schemasByName: Readonly<Record<string, Schema.Constraint>> = {
  String: Schema.String,
  NonEmptyString: Schema.NonEmptyString,
  Number: Schema.Number,
  Int: Schema.Int,
  Finite: Schema.Finite,
  Boolean: Schema.Boolean,
  BigInt: Schema.BigInt,
  Null: Schema.Null,
  Undefined: Schema.Undefined,
  Unknown: Schema.Unknown
}

/** Encodes a template. Returns `undefined` if it is private. */
export const toData = (template: ReadonlyArray<unknown>): TemplateData | undefined => {
  const out: Array<Field> = []
  for (const field of template) {
    const data = fieldToData(field)
    if (data === undefined) return undefined
    out.push(data)
  }
  return out
}

/** Decodes a template. Throws `RangeError` for invalid data. */
export const fromData = (data: TemplateData): ReadonlyArray<unknown> => data.map(fieldFromData)

const fieldToData = (field: unknown): Field | undefined => {
  if (isAny(field)) return { a: 1 }
  if (Where.is(field)) return { w: field.predicate }
  if (Is.is(field)) return schemaToData(field)
  const literal = literalToData(field)
  if (literal !== undefined) return { v: literal }
  return isPreservedByJson(field, 0) ? { j: field } : undefined
}

const schemaToData = ({ schema }: Is<unknown>): Field | undefined => {
  if (schema === undefined) return undefined
  for (const [name, known] of Object.entries(schemasByName))
    if (known === schema || known.ast === schema.ast) return { k: name }
  const { ast } = schema
  const members = ast._tag === "Union" && ast.checks === undefined ? ast.types : [ast]
  const literals: Array<Literal> = []
  for (const member of members) {
    if (member._tag !== "Literal" || member.encoding !== undefined || member.checks !== undefined) return undefined
    literals.push(literalToData(member.literal)!)
  }
  return { l: literals }
}

const fieldFromData = (field: Field): unknown => {
  if ("a" in field) return any
  if ("w" in field) return new Where(field.w)
  if ("v" in field) return literalFromData(field.v)
  if ("j" in field) return field.j
  if ("l" in field) {
    const literals = field.l.map(literalFromData)
    return new Is((value): value is unknown => literals.includes(value))
  }
  const schema = Object.hasOwn(schemasByName, field.k) ? schemasByName[field.k] : undefined
  if (schema === undefined) throw new RangeError(`no kind "${field.k}" is known`)
  return new Is(Schema.is(schema), schema)
}

const literalToData = (value: unknown): Literal | undefined => {
  if (value === null) return ["null", ""]
  switch (typeof value) {
    case "string":
    case "number":
    case "boolean":
    case "bigint":
    case "undefined":
      return [typeof value, String(value)]
    default:
      return undefined
  }
}

const literalFromData = ([type, text]: Literal): unknown => {
  switch (type) {
    case "null":
      return null
    case "undefined":
      return undefined
    case "string":
      return text
    case "number":
      return Number(text)
    case "boolean":
      return text === "true"
    case "bigint":
      return BigInt(text)
    default:
      throw new RangeError(`no literal of type "${type}" is known`)
  }
}

const maxJsonDepth = 32

/** Returns whether JSON preserves the value. */
const isPreservedByJson = (value: unknown, depth: number): boolean => {
  if (value === null || typeof value === "string" || typeof value === "boolean") return true
  if (typeof value === "number") return Number.isFinite(value) && !Object.is(value, -0)
  if (typeof value !== "object" || depth > maxJsonDepth) return false
  if (Array.isArray(value)) return value.every((item) => isPreservedByJson(item, depth + 1))
  if (Object.getPrototypeOf(value) !== Object.prototype || "toJSON" in value) {
    return false
  }
  return Object.values(value).every((item) => isPreservedByJson(item, depth + 1))
}
