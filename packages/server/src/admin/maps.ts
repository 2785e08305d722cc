/**
 * Shows one entry of a map on the dashboard, and edits it. If the application has given its own handle of the map to
 * the dashboard, its checks, indexes and migrations apply. Otherwise an edit is refused, unless the stored Schema can
 * check all of it.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import type { SchemaContext } from "@weft/domain/internal/client"
import * as Secrets from "@weft/domain/core/values/Secrets"
import * as Shape from "@weft/domain/core/values/Shape"
import type * as DMap from "@weft/domain/DMap"
import { Description, InspectMaps, JsonCodec, toJsonIn } from "@weft/domain/internal"
import type { Part } from "@weft/domain/Key"
import { invalidInput } from "@weft/domain/internal/errors"
import * as Tx from "@weft/domain/Tx"
import { type Entry, isShownPlain } from "../protocol/operators/AdminResponses.ts"
import * as TypedText from "../text/TypedText.ts"
import { fromId, timeFieldsOf } from "./columns.ts"
import { asShown, secretShapesOf } from "./secrets.ts"
import { type EntryOf, type Read } from "./Viewer.ts"

export type AnySchema = Schema.Codec<any, unknown>
type Indexes = Readonly<Record<string, DMap.MapIndex<unknown, Part, unknown>>>
type StoredMap = EntryOf<"DMap">

/** The handles that the application has given to the dashboard, by name. */
export const OwnHandles = Context.Reference<ReadonlyMap<string, object>>("@weft/server/admin/OwnHandles", {
  defaultValue: () => new Map()
})

/**
 * Encodes values as JSON. The fast, synchronous way throws for an asynchronous Schema, which is then encoded as an
 * effect.
 */
const encoderOf = (schema: AnySchema, context: SchemaContext) => {
  const toJson = toJsonIn(context, schema)
  return (value: unknown): Effect.Effect<Schema.Json> =>
    Effect.catchDefect(
      Effect.sync(() => toJson(value)),
      () => Effect.orDie(Schema.encodeEffect(JsonCodec.of(schema))(value))
    )
}

/**
 * Returns the map with the application's own handle, or `undefined` if the dashboard was not given that handle. Its
 * Schema may be asynchronous, so pass each value through `encode` before `entry.toJson`.
 */
export const ownOf = Effect.fnUntraced(function* (stored: StoredMap) {
  const handle = (yield* OwnHandles).get(stored.name)
  const description = Description.of(handle)
  if (description?.kind !== "DMap") return undefined
  // The description says that this is a map with these Schemas. Their services are those of the dashboard's layer.
  const { indexes = {} } = description
  const [key, value] = [description.key as AnySchema, description.value as AnySchema]
  const map = handle as DMap.DMap<Part, unknown> & { readonly by?: Indexes }
  const redact = Secrets.redactor(yield* secretShapesOf(stored.name, Shape.of(value)))
  const toJson = (encoded: unknown) => encoded as Schema.Json
  const entry: StoredMap = { ...stored, handle: map, key, value, toJson, redact, readOnly: undefined }
  return { entry: yield* asShown(entry), encode: encoderOf(value, yield* Effect.context()), by: map.by ?? {}, indexes }
})

const advice =
  "To edit it here, pass this map to the dashboard: `collections` of `Dashboard.routes`, or `weft serve --module`"

/** Returns why the dashboard may not edit this entry without the application's handle, or `undefined` if it may. */
const whyReadOnly = Effect.fnUntraced(function* ({ handle, readOnly }: StoredMap, key: unknown) {
  if (readOnly !== undefined) return `${readOnly}. ${advice}`
  const unique = (yield* InspectMaps.indexesOf(handle)).find(({ isUnique }) => isUnique)
  if (unique !== undefined)
    return `Only its application can check the unique index ${JSON.stringify(unique.name)}. ${advice}`
  const isOld = yield* InspectMaps.needsMigration(handle, key)
  return isOld ? `This entry has an older Schema, and only its application can migrate it. ${advice}` : undefined
})

const withEntry = Effect.fnUntraced(function* (stored: StoredMap, id: string) {
  const own = yield* ownOf(stored)
  const entry = own?.entry ?? stored
  const key = yield* fromId<any>(entry.key!, id)
  const found = Option.getOrUndefined(yield* entry.handle.getVersioned(key))
  return { own, entry, key, found, readOnly: own === undefined ? yield* whyReadOnly(stored, key) : undefined }
})

/** Returns an entry in full, or `null`. `id` is the JSON of its key. */
export const entryOf = (stored: StoredMap, id: string): Read<Entry | null> =>
  Effect.gen(function* () {
    const { entry, found, own, readOnly } = yield* withEntry(stored, id)
    if (found === undefined) return null
    const value = entry.toJson(own === undefined ? found.value : yield* own.encode(found.value))
    return { value, version: found.version, timeFields: timeFieldsOf(entry), readOnly }
  })

interface Edit {
  readonly id: string
  readonly version: number
  readonly value?: Schema.Json
  readonly text?: string
  readonly fields?: ReadonlyArray<readonly [name: string, text: string]>
}

/** Returns the input of `TypedText` that an edit makes of the stored JSON. */
const inputOf = ({ fields = [], text, value }: Edit, stored: unknown): unknown => {
  if (value !== undefined) return value
  if (text !== undefined) return TypedText.parseJson(text)
  if (!Predicate.isObject(stored)) return new TypedText.Refusal("The value has no fields")
  const typed = fields.map(([name, each]) => [name, TypedText.formField(each, isShownPlain(stored[name]))])
  return { ...stored, ...Object.fromEntries(typed) }
}

/** Replaces the value that had `version`. The checks and the write are one transaction. The entry keeps its expiry time. */
export const editEntry = (stored: StoredMap, edit: Edit): Read<void> =>
  Effect.gen(function* () {
    const { entry, found, key, own, readOnly } = yield* withEntry(stored, edit.id)
    if (readOnly !== undefined) return yield* invalidInput(`Nothing was saved. ${readOnly}`)
    if (found?.version !== edit.version) {
      const what = found === undefined ? "removed" : "changed"
      return yield* invalidInput(`The entry was ${what} since you opened it. Nothing was saved. Reload it`)
    }
    const before = entry.toJson(own === undefined ? found.value : yield* own.encode(found.value))
    const input = inputOf(edit, before)
    if (Secrets.hasMask(input))
      return yield* invalidInput("The value has a mask in place of a secret. Nothing was saved. Show the secrets first")
    const value = yield* Effect.fromResult(TypedText.reader(entry.value!).toJson(input)).pipe(
      Effect.flatMap((json) => Schema.decodeEffect(JsonCodec.of(entry.value!))(json, { onExcessProperty: "error" })),
      Effect.mapError(({ message }) =>
        invalidInput(`The value does not match its Schema: ${message}. Nothing was saved`)
      )
    )
    yield* entry.handle.modify(key, () => value)
  }).pipe(Tx.transactWith({ label: "edit in the dashboard" }))
