/**
 * Converts a value without a Schema (`Schema.Unknown`) to JSON and back. JSON stays as it is. `undefined`, bigints,
 * dates, bytes and the numbers that JSON lacks get a type tag, as in `JsonCodec.ts`. Everything else is refused, such
 * as a `Map` or a function.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as SchemaIssue from "effect/SchemaIssue"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { typeTagKey } from "./forms.ts"

const withTypeTag = (name: string, value: Schema.Json): Schema.Json => ({ [typeTagKey]: name, value })

const [bigints, dates, bytes] = [Schema.BigInt, Schema.Date, Schema.Uint8Array].map((schema) => {
  const codec = Schema.toCodecJson(schema)
  return { encode: Schema.encodeUnknownSync(codec), decode: Schema.decodeUnknownSync(codec) }
})

/** Whether a value is an object without a class. */
export const isPlain = (value: unknown): value is Readonly<Record<PropertyKey, unknown>> =>
  typeof value === "object" && value !== null && [Object.prototype, null].includes(Object.getPrototypeOf(value))

// `fromEntries` is safe for a field named "__proto__". An assignment would set the object's prototype instead.
const mapFields = <A>(value: object, f: (field: any) => A): Record<string, A> =>
  Object.fromEntries(Object.entries(value).map(([name, field]) => [name, f(field)]))

/** Conversions of the parts below `maxRecursion`. They run afterwards, so a stored value of any depth can be sent. */
type Deferred = Array<() => void>

const maxRecursion = 256

/** Returns an empty array or object, which gets the fields of the converted one later. */
const defer = (value: object, deferred: Deferred, convert: () => unknown): any => {
  const result = Array.isArray(value) ? [] : {}
  deferred.push(() => Object.defineProperties(result, Object.getOwnPropertyDescriptors(convert())))
  return result
}

const toJson = (value: unknown, ancestors: Set<unknown>, depth: number, deferred: Deferred): Schema.Json => {
  if (value === null || typeof value === "string" || typeof value === "boolean") return value
  if (value === undefined) return withTypeTag("undefined", null)
  if (typeof value === "bigint") return withTypeTag("bigint", bigints!.encode(value))
  if (Object.is(value, -0)) return withTypeTag("number", "-0")
  if (typeof value === "number") return Number.isFinite(value) ? value : withTypeTag("number", String(value))
  if (value instanceof Date) return withTypeTag("Date", dates!.encode(value))
  if (value instanceof Uint8Array) return withTypeTag("Uint8Array", bytes!.encode(value))
  if (typeof value !== "object" || !(Array.isArray(value) || isPlain(value))) {
    const type = typeof value === "object" ? value.constructor?.name : typeof value
    throw new TypeError(`JSON can't hold a ${type}. Give it a Schema`)
  }
  if (ancestors.has(value)) throw new TypeError("JSON can't hold a value that contains itself")
  if (depth === maxRecursion) {
    const above = new Set(ancestors)
    return defer(value, deferred, () => toJson(value, above, 0, deferred))
  }
  ancestors.add(value)
  const inner = (each: unknown) => toJson(each, ancestors, depth + 1, deferred)
  const json = Array.isArray(value) ? Array.from(value, inner) : mapFields(value, inner)
  ancestors.delete(value)
  return Object.hasOwn(json, typeTagKey) ? withTypeTag("literal", json) : json
}

const fromJson = (json: Schema.Json, depth: number, deferred: Deferred): unknown => {
  if (typeof json !== "object" || json === null) return json
  const isTagged = Object.hasOwn(json, typeTagKey)
  if (depth >= maxRecursion && !isTagged) return defer(json, deferred, () => fromJson(json, 0, deferred))
  const inner = (each: Schema.Json) => fromJson(each, depth + 1, deferred)
  if (Array.isArray(json)) return json.map(inner)
  if (!isTagged) return mapFields(json, inner)
  const { [typeTagKey]: name, value } = json as Schema.JsonObject
  if (name === "undefined") return undefined
  if (name === "bigint") return bigints!.decode(value)
  if (name === "Date") return dates!.decode(value)
  if (name === "Uint8Array") return bytes!.decode(value)
  if (name === "number" && ["NaN", "Infinity", "-Infinity", "-0"].includes(value as string)) return Number(value)
  if (name === "literal" && typeof value === "object" && value !== null) return mapFields(value, inner)
  throw new TypeError(`The type tag ${JSON.stringify(name)} is unknown, or does not match its value`)
}

/**
 * Runs a conversion that may throw, and returns its result as an effect that is already complete. Callers decode
 * synchronously, and could not run any other effect.
 */
const attempt = <A>(input: unknown, convert: (deferred: Deferred) => A): Effect.Effect<A, SchemaIssue.Issue> => {
  try {
    const deferred: Deferred = []
    const result = convert(deferred)
    for (const finish of deferred) finish()
    return Effect.succeed(result)
  } catch (error) {
    return Effect.fail(new SchemaIssue.InvalidValue({ message: (error as Error).message }, input))
  }
}

export const unknownFromJson = SchemaTransformation.transformEffect<unknown, Schema.Json>({
  decode: (json) => attempt(json, (deferred) => fromJson(json, 0, deferred)),
  encode: (value) => attempt(value, (deferred) => toJson(value, new Set(), 0, deferred))
})
