/**
 * Says which types the values of a stored Schema can have, and how their JSON looks. Pure.
 *
 * The store keeps only the shape of a Schema, not its code. So a value that the application transforms is known here
 * only in its encoded form. But the shape still names the decoded type. So if the application decodes a string or a
 * number to a date, it is a date here, too.
 */
import * as Record from "effect/Record"
import { isInt, isRedacted, type Shape, type ShapeOf } from "@weft/domain/core/values/Shape"
import { kindOf, type Layouts, numberLayout } from "@weft/domain/core/values/ShapeLayout"

export type Type =
  | "text"
  | "integer"
  | "bigint"
  | "real"
  | "decimal"
  | "boolean"
  | "date"
  | "duration"
  | "bytes"
  | "json"
  | "any"

/** One of the types that a value can have: a member of a union. A Schema that is no union has a single member. */
export interface Member {
  readonly type: Type | "null" | "option"
  /** The type of its JSON. */
  readonly form: "string" | "number" | "boolean" | "null" | "array" | "object" | "any"
  readonly shape: Shape
  /** Whether it is inside a `Redacted`. */
  readonly isSecret: boolean
}

type Look = Pick<Member, "type" | "form">

const text: Look = { type: "text", form: "string" }
const date: Look = { type: "date", form: "string" }
const nothing: Look = { type: "null", form: "null" }

/**
 * The type and the JSON form of simple shapes. The key is the kind of a primitive, or the name of one of Effect's
 * types. `JsonCodec` uses the same names for its *marks*: the `$weft` tags that tell the members of a union apart.
 */
const looks: ReadonlyMap<string, Look> = new Map<string, Look>([
  ["String", text],
  ["Symbol", text],
  ["Boolean", { type: "boolean", form: "boolean" }],
  ["BigInt", { type: "bigint", form: "string" }],
  ["BigDecimal", { type: "decimal", form: "string" }],
  ["Date", date],
  ["DateTimeUtc", date],
  ["DateTimeZoned", date],
  ["Duration", { type: "duration", form: "object" }],
  ["Uint8Array", { type: "bytes", form: "string" }],
  ["Option", { type: "option", form: "object" }],
  ["Null", nothing],
  ["Undefined", nothing],
  ["Void", nothing]
])

/** The type that a mark of `JsonCodec` names, if its value is a string that stands for something else. */
export const typeOfMark = (name: string): Member["type"] | undefined =>
  name === "bigint" ? "bigint" : name === "number" ? "real" : looks.get(name)?.type

const lookOf = (shape: Shape): Look => {
  if (shape.t === "struct") return { type: "json", form: "object" }
  if (shape.t === "array") return { type: "json", form: "array" }
  const name = shape.t === "declared" ? shape.id.replace("effect/schema/", "") : kindOf(shape)
  if (name !== "Number") return looks.get(name) ?? { type: "any", form: "any" }
  const isWhole = shape.t === "literal" ? /^-?\d+$/.test(shape.value) : numberLayout(shape) !== "number"
  return { type: isWhole ? "integer" : "real", form: "number" }
}

/**
 * Returns the type of a transformed value if it has one of Effect's own encodings of dates and numbers. Returns
 * `undefined` for others, such as an encoding that the application has named with `storedAs`.
 */
const lookOfCoded = (layouts: Layouts, { encoded, storedAs, type: decoded }: ShapeOf<"coded">): Look | undefined => {
  const [stored, ...others] = layouts.stored(encoded)
  if (stored === undefined || others.length > 0 || ![undefined, "HTTP date"].includes(storedAs)) return undefined
  const [{ type }, { form, type: storedType }] = [lookOf(layouts.resolve(decoded)), lookOf(stored)]
  const checks = ("checks" in stored && stored.checks) || []
  const isKnown =
    storedType === "text"
      ? ["date", "decimal", "integer", "real"].includes(type) ||
        (type === "bigint" && checks.includes("effect/schema/isStringBigInt"))
      : (type === "date" && checks.includes(isInt)) || (type === "decimal" && form === "array")
  return isKnown ? { type, form } : undefined
}

const taggedStruct = (fields: Readonly<Record<string, Shape | undefined>>): Shape => ({
  t: "struct",
  fields: {
    _tag: { optional: false, shape: { t: "leaf", kind: "String" } },
    ...Record.map(fields, (shape) => ({ optional: true, shape: shape! }))
  },
  index: []
})

const reasonOf = ([error, defect]: ReadonlyArray<Shape>): Shape => taggedStruct({ error, defect })

const causeOf = (of: ReadonlyArray<Shape>): Shape => ({ t: "array", elements: [], rest: [reasonOf(of)] })

/** How the JSON of some of Effect's types looks, given their type parameters. Their shapes don't say it. */
const jsonShapes = new Map<string, (of: ReadonlyArray<Shape>) => Shape>([
  ["effect/schema/Result", ([success, failure]) => taggedStruct({ success, failure })],
  ["effect/schema/Exit", ([value, ...others]) => taggedStruct({ value, cause: causeOf(others) })],
  ["effect/schema/Cause", causeOf],
  ["effect/schema/CauseReason", reasonOf]
])

/**
 * Returns the shape that determines the JSON of `shape`, such as its encoded side. `undefined` if `shape` itself does.
 */
const encodedOf = (shape: Shape): Shape | undefined => {
  if (shape.t === "declared") return jsonShapes.get(shape.id)?.(shape.of) ?? shape.encoded
  return shape.t === "coded" ? shape.encoded : undefined
}

/** Returns the members of a shape. */
export const membersOf = (layouts: Layouts, given: Shape, isInSecret: boolean): ReadonlyArray<Member> =>
  layouts.members(given).flatMap((shape) => {
    const isSecret = isInSecret || isRedacted(shape)
    const coded = shape.t === "coded" ? lookOfCoded(layouts, shape) : undefined
    const encoded = encodedOf(shape)
    if (coded === undefined && encoded !== undefined) return membersOf(layouts, encoded, isSecret)
    return [{ ...(coded ?? lookOf(shape)), shape, isSecret }]
  })

/** The type of a column that has values of these members. */
export const commonType = (members: ReadonlyArray<Member>): Type => {
  const types = [...new Set(members.map(({ type }) => type))].filter((type) => type !== "null" && type !== "option")
  if (types.length === 1) return types[0]!
  const other = types.filter((type) => type !== "integer")
  return other.length === 1 && ["bigint", "decimal", "real"].includes(other[0]!) ? other[0]! : "any"
}
