/**
 * Turns stored values into the columns of a table, and the ids of rows back into keys. The dashboard and the command
 * line use it.
 */
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type * as Catalog from "@weft/domain/Catalog"
import type { Shape } from "@weft/domain/core/values/Shape"
import { childrenOf, Layouts } from "@weft/domain/core/values/ShapeLayout"
import { Description, JsonCodec } from "@weft/domain/internal"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { Row } from "../protocol/operators/AdminResponses.ts"

/** The maximum number of characters of a value in a table. */
const maxCellLength = 200

/**
 * The maximum number of fields of a value that get a column each. A value with more is probably a dictionary, and gets
 * a single column.
 */
const maxColumns = 24

/** Returns a time as a string. A time beyond the range of `Date`, as from `Duration.infinity`, is "never". */
export const dateOf = (millis: number): string =>
  Math.abs(millis) <= 8.64e15 ? new Date(Math.floor(millis)).toISOString() : "never"

/** Returns a value, or the beginning of its text if it is long. */
export const truncateJson = (json: Schema.Json): Schema.Json => {
  const text = typeof json === "string" ? json : JSON.stringify(json)
  return text.length <= maxCellLength ? json : `${text.slice(0, maxCellLength)}…`
}

/**
 * Shortens a value for a list. It cuts each long part by itself, so that no identifying field is lost behind one. Keeps
 * `maxParts` fields or elements, and a third as many of each of those.
 */
export const abridged = (json: Schema.Json, maxParts: number = 24): Schema.Json => {
  const cut = truncateJson(json)
  if (cut === json || maxParts < 6 || typeof json !== "object" || json === null) return cut
  const ofPart = (part: Schema.Json) => abridged(part, maxParts / 3)
  if (Array.isArray(json)) return [...json.slice(0, maxParts).map(ofPart), ...(json.length > maxParts ? ["…"] : [])]
  const fields = Object.entries(json)
  const kept = fields.slice(0, maxParts).map(([name, field]) => [truncateJson(name), ofPart(field)])
  return Object.fromEntries(fields.length > maxParts ? [...kept, ["…", `${fields.length - maxParts} more`]] : kept)
}

const isRecord = (json: Schema.Json): json is Schema.JsonObject => Predicate.isObject(json)

const isAbsence = (shape: Shape): boolean => shape.t === "leaf" && ["Undefined", "Null"].includes(shape.kind)

/** Whether the application sees a time where the store has a number. */
const isTime = (shape: Shape | undefined): boolean =>
  shape?.t === "union"
    ? shape.of.every((each) => isAbsence(each) || isTime(each))
    : shape?.t === "coded" && shape.type.t === "declared" && /^effect\/schema\/Date(TimeUtc)?$/.test(shape.type.id)

const timeFieldsIn = (shape: Shape | undefined): ReadonlyArray<string> => {
  if (shape?.t === "coded") return timeFieldsIn(shape.encoded)
  if (shape?.t === "union") return shape.of.flatMap(timeFieldsIn)
  return shape?.t === "struct" ? Object.keys(shape.fields).filter((name) => isTime(shape.fields[name]!.shape)) : []
}

export const shapeOf = ({ handle }: Pick<Catalog.Entry, "handle">) =>
  Description.of(handle)!.base.registration.description.value

/** The fields of a collection's values that are times, although their JSON is a number. */
export const timeFieldsOf = (entry: Catalog.Entry): ReadonlyArray<string> => timeFieldsIn(shapeOf(entry))

export const keyShapeOf = ({ handle }: Catalog.Entry) => Description.of(handle)!.base.registration.description.key

/** What a number or a string stands for, where JSON does not show it: a time in milliseconds, or a number as text. */
export type Meaning = "time" | "number"

const meaningOf = (shape: Shape): Meaning | undefined => {
  const type = shape.t === "coded" ? shape.type : shape
  const encoded = shape.t === "coded" && shape.encoded.t === "leaf" ? shape.encoded.kind : undefined
  if (encoded === "Number") return isTime(shape) ? "time" : undefined
  if (type.t === "declared") return type.id === "effect/schema/BigDecimal" ? "number" : undefined
  return type.t === "leaf" && (type.kind === "BigInt" || (type.kind === "Number" && encoded === "String"))
    ? "number"
    : undefined
}

/** The fields in the JSON of an `Option`, a `Result` or an `Exit`, and the type parameter that each holds. */
const parameters = new Map(Object.entries({ value: 0, success: 0, failure: 1 }))

const partOf = (shape: Shape, json: object, step: string): Shape | undefined => {
  if (shape.t === "declared") return shape.of[parameters.get(step) ?? -1]
  if (shape.t === "struct") return Object.hasOwn(shape.fields, step) ? shape.fields[step]!.shape : shape.index[0]?.[1]
  if (shape.t !== "array" || !Array.isArray(json)) return undefined
  return shape.elements[Number(step)]?.shape ?? shape.rest[Math.max(0, Number(step) - json.length + shape.rest.length)]
}

type Replace = (json: string | number, meaning: Meaning) => unknown

/** Returns a function that replaces each part of a value's JSON that has a `Meaning`, at any depth. */
export const replacerOf = memoize((root: Shape) => {
  const layouts = new Layouts(root)
  const membersOf: (shape: Shape) => ReadonlyArray<Shape> = memoize((shape: Shape) =>
    layouts.members(shape).flatMap((member) => {
      const encoded = "encoded" in member && meaningOf(member) === undefined ? member.encoded : undefined
      return encoded === undefined ? [member] : membersOf(encoded)
    })
  )
  const hasMeanings = memoize((shape: Shape) => {
    const parts = new Set([shape])
    for (const part of parts) for (const child of childrenOf(layouts.resolve(part))) parts.add(child)
    return { value: parts.values().some((part) => meaningOf(part) !== undefined) }
  })
  const tagsOf = memoize((shape: Shape) => [...layouts.tags(shape)].filter(([, text]) => !text.endsWith("n")))
  const walk = (shapes: ReadonlyArray<Shape>, json: Schema.Json, replace: Replace, isTagged = false): unknown => {
    if (json === null || typeof json === "boolean" || !shapes.some((shape) => hasMeanings(shape).value)) return json
    const members = shapes.flatMap((shape) => membersOf(shape))
    if (typeof json !== "object") {
      const [meaning, plain] =
        typeof json === "number" ? (["time", "Number"] as const) : (["number", "String"] as const)
      // In a union, the plain member has the JSON without a type tag.
      const isPlain = !isTagged && members.some((member) => member.t === "leaf" && member.kind === plain)
      return !isPlain && members.some((member) => meaningOf(member) === meaning) ? replace(json, meaning) : json
    }
    if (isRecord(json) && "$weft" in json && "value" in json)
      return { ...json, value: walk(members, json["value"]!, replace, true) }
    const own = members.filter((member) =>
      tagsOf(member).every(([name, text]) => JSON.stringify(Object(json)[name]) === text)
    )
    const inner = (part: Schema.Json, step: string) =>
      walk(
        own.flatMap((member) => partOf(member, json, step) ?? []),
        part,
        replace
      )
    return isRecord(json)
      ? Object.fromEntries(Object.entries(json).map(([name, part]) => [name, inner(part, name)]))
      : json.map((part, i) => inner(part, String(i)))
  }
  return (json: Schema.Json, replace: Replace): unknown => walk([root], json, replace)
})

const asDate: Replace = (json, meaning) => (meaning === "time" ? dateOf(Number(json)) : json)

/** Returns the JSON of a key or a value with its times as strings, as tables show them. */
export const withDates = (shape: Shape | undefined, json: Schema.Json): Schema.Json =>
  shape === undefined ? json : (replacerOf(shape)(json, asDate) as Schema.Json)

/** With `isWhole`, the rows of a collection have their values uncut. */
export interface Cut {
  readonly isWhole?: boolean
}

/** Returns a function that makes the columns of a value, or of the reason why it can't be read. */
export const fieldsBy =
  (entry: Catalog.Entry & Cut) =>
  (value: Result.Result<unknown, StoreError>): Row["fields"] => {
    if (Result.isFailure(value)) return { unreadable: value.failure.reason.message }
    const json = withDates(shapeOf(entry), entry.toJson(value.success))
    if (entry.isWhole === true) return { value: json }
    const fields = isRecord(json) && !("$weft" in json) ? Object.entries(json) : []
    if (fields.length === 0 || fields.length > maxColumns) return { value: truncateJson(json) }
    return Object.fromEntries(fields.map(([name, field]) => [name, truncateJson(field)]))
  }

const parseJson = Schema.decodeEffect(Schema.fromJsonString(Schema.Unknown))

/** Decodes the id of a row, or a cursor: the JSON of a value. */
export const fromId = <A>(schema: Schema.Codec<A, unknown>, id: string): Effect.Effect<A, StoreError> =>
  Effect.mapError(
    Effect.flatMap(parseJson(id), (json) => Schema.decodeUnknownEffect(JsonCodec.of(schema))(json)),
    () => invalidInput(`${JSON.stringify(id)} does not identify a row. Nothing was read or changed`)
  )

/** Whether an error says that a search text is not a valid key, being too long or NaN. A value may still contain it. */
export const isInvalidKey = ({ reason }: StoreError): boolean =>
  reason._tag === "InvalidInput" ||
  (reason._tag === "LimitExceeded" && ["keyBytes", "bigintBytes"].includes(reason.limit))
