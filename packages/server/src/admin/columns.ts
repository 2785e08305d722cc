/**
 * Turns stored values into the columns of a table, and the ids of rows back into keys. The dashboard and the command
 * line use it.
 */
import * as Effect from "effect/Effect"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type * as Catalog from "@weft/domain/Catalog"
import type { Shape } from "@weft/domain/core/values/Shape"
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

export const shapeOf = ({ handle }: Catalog.Entry) => Description.of(handle)!.base.registration.description.value

/** The fields of a collection's values that are times, although their JSON is a number. */
export const timeFieldsOf = (entry: Catalog.Entry): ReadonlyArray<string> => timeFieldsIn(shapeOf(entry))

const cellOf = (json: Schema.Json, isOfTime: boolean): Schema.Json =>
  isOfTime && typeof json === "number" ? dateOf(json) : truncateJson(json)

/**
 * Returns the JSON of a key or a value with its times as strings, as tables show them. Converts the elements of tuples,
 * and top-level fields.
 */
export const withDates = (shape: Shape | undefined, json: Schema.Json): Schema.Json => {
  if (typeof json === "number") return isTime(shape) ? dateOf(json) : json
  if (Array.isArray(json))
    return shape?.t === "array" ? json.map((part, i) => withDates(shape.elements[i]?.shape, part)) : json
  if (!isRecord(json)) return json
  const times = timeFieldsIn(shape).filter((name) => typeof json[name] === "number")
  return times.length === 0
    ? json
    : { ...json, ...Object.fromEntries(times.map((name) => [name, dateOf(Number(json[name]))])) }
}

/** With `isWhole`, the rows of a collection have their values uncut. */
export interface Cut {
  readonly isWhole?: boolean
}

/** Returns a function that makes the columns of a value, or of the reason why it can't be read. */
export const fieldsBy = (entry: Catalog.Entry & Cut) => {
  const times = timeFieldsOf(entry)
  return (value: Result.Result<unknown, StoreError>): Row["fields"] => {
    if (Result.isFailure(value)) return { unreadable: value.failure.reason.message }
    const json = entry.toJson(value.success)
    if (entry.isWhole === true) return { value: withDates(shapeOf(entry), json) }
    const fields = isRecord(json) && !("$weft" in json) ? Object.entries(json) : []
    if (fields.length === 0 || fields.length > maxColumns) return { value: cellOf(json, isTime(shapeOf(entry))) }
    return Object.fromEntries(fields.map(([name, field]) => [name, cellOf(field, times.includes(name))]))
  }
}

const parseJson = Schema.decodeEffect(Schema.fromJsonString(Schema.Unknown))

/** Decodes the id of a row, or a cursor: the JSON of a value. */
export const fromId = <A>(schema: Schema.Codec<A, unknown>, id: string): Effect.Effect<A, StoreError> =>
  Effect.mapError(
    Effect.flatMap(parseJson(id), (json) => Schema.decodeUnknownEffect(JsonCodec.of(schema))(json)),
    () => invalidInput(`${JSON.stringify(id)} does not identify a row. Nothing was read or changed`)
  )
