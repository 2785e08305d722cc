/**
 * Shows one entry of a map on the dashboard, and edits it. If the application has given its own handle of the map to
 * the dashboard, its checks, indexes and migrations apply. Otherwise an edit is refused, unless the stored Schema can
 * check all of it.
 */
import * as Context from "effect/Context"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type { SchemaContext } from "@weft/domain/internal/client"
import * as Secrets from "@weft/domain/core/values/Secrets"
import * as Shape from "@weft/domain/core/values/Shape"
import type * as DMap from "@weft/domain/DMap"
import { Description, hasRedacted, InspectMaps, JsonCodec, toJsonIn } from "@weft/domain/internal"
import type { Part } from "@weft/domain/Key"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import type { Entry, EntryField } from "../protocol/operators/AdminResponses.ts"
import * as TypedText from "../text/TypedText.ts"
import { fromId, keyShapeOf, timeFieldsOf, withDates } from "./columns.ts"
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

/** Returns the fields that a value has or may have. */
const fieldsOf = (schema: AnySchema, value: unknown): ReadonlyArray<EntryField> => {
  const reader = TypedText.reader(schema)
  // An edit may turn the value into another struct of a union, so what all of them allow counts, too.
  const declared = new Map(reader.fields.map((field) => [field.name, field]))
  return reader.fieldsIn(value).map(({ form, isRequired, name, takes }) => {
    const ofAny = declared.get(name)
    const mayBeSecret = ofAny?.takes().secrets ?? hasRedacted(schema.ast)
    return {
      name,
      isOptional: !isRequired,
      mayBeAbsent: ofAny?.isRequired !== true,
      isNullable: takes().null,
      form: form(),
      mayBeSecret
    }
  })
}

const inFull = (entry: StoredMap, id: string, value: Schema.Json, version: number): Entry => ({
  key: withDates(keyShapeOf(entry), JSON.parse(id)),
  value,
  version,
  timeFields: timeFieldsOf(entry),
  fields: fieldsOf(entry.value!, Secrets.isMask(value) ? undefined : value),
  mayHaveSecrets: hasRedacted(entry.value!.ast)
})

/** Returns an entry in full, or `null`. `id` is the JSON of its key. */
export const entryOf = (stored: StoredMap, id: string): Read<Entry | null> =>
  Effect.gen(function* () {
    const { entry, found, own, readOnly } = yield* withEntry(stored, id)
    if (found === undefined) return null
    const value = entry.toJson(own === undefined ? found.value : yield* own.encode(found.value))
    return { ...inFull(entry, id, value, found.version), readOnly }
  })

interface Edit {
  readonly id: string
  readonly version: number
  readonly value?: Schema.Json
  readonly text?: string
  readonly fields?: ReadonlyArray<readonly [name: string, text: string]>
  readonly json?: ReadonlyArray<readonly [name: string, text: string]>
  readonly exact?: ReadonlyArray<readonly [name: string, value: string | null]>
  readonly absent?: ReadonlyArray<string>
  readonly reveal?: boolean | undefined
  readonly timeZone?: string | undefined
}

/** Returns the input of `TypedText` that an edit makes of the stored JSON. */
const inputOf = ({ absent = [], exact = [], fields = [], json = [], text, value }: Edit, stored: unknown): unknown => {
  if (value !== undefined) return value
  if (text !== undefined) return TypedText.parseJson(text)
  if (!Predicate.isObject(stored)) return new TypedText.Refusal("The value has no fields")
  const typed = [
    ...fields.map(([name, each]) => [name, new TypedText.Cell(each)] as const),
    ...json.map(([name, each]) => [name, TypedText.parseJson(each)] as const)
  ]
  return Object.fromEntries([...Object.entries(stored), ...typed, ...exact].filter(([name]) => !absent.includes(name)))
}

/** Why an edit was not saved. `path` leads to the part of the value that is the cause. */
export class Refused extends Data.TaggedError("Refused")<{
  readonly error: StoreError
  readonly path: ReadonlyArray<string | number>
}> {}

const mismatch = (message: string, { path }: TypedText.Refusal) =>
  new Refused({ error: invalidInput(`The value does not match its Schema: ${message}. Nothing was saved`), path })

type Own = NonNullable<Effect.Success<ReturnType<typeof ownOf>>>

/** Returns the path of the changed field from which an index gets its keys, if one can tell. */
const changedIn = ({ fields }: Own["indexes"][string], before: unknown, after: unknown): ReadonlyArray<string> => {
  const at = (json: unknown, path: ReadonlyArray<string>) => path.reduce((part, name) => Object(part)[name], json)
  const paths = fields?.map((field) => field.split(".")) ?? Object.keys(Object(after)).map((name) => [name])
  const changed = paths.filter((path) => JSON.stringify(at(before, path)) !== JSON.stringify(at(after, path)))
  return fields !== undefined || changed.length === 1 ? (changed[0] ?? []) : []
}

/** Returns a field whose secret an edit keeps, although the field has none in the new member of a union. */
const exposedIn = (schema: AnySchema, before: unknown, after: unknown): string | undefined => {
  const secretsIn = (json: unknown) =>
    TypedText.reader(schema)
      .fieldsIn(json)
      .flatMap(({ name, takes }) => (takes().secrets ? name : []))
  const isKept = (name: string) =>
    Predicate.isNotNullish(Object(before)[name]) && Equal.equals(Object(before)[name], Object(after)[name])
  return secretsIn(before).find((name) => isKept(name) && !secretsIn(after).includes(name))
}

const changedSince = (isRemoved: boolean, outcome: string) =>
  invalidInput(`The entry was ${isRemoved ? "removed" : "changed"} since you opened it. Nothing was ${outcome}`)

/**
 * Replaces the value that had `version`, and returns the new entry. The checks and the write are one transaction. The
 * entry keeps its expiry time.
 */
export const editEntry = (stored: StoredMap, edit: Edit) =>
  Effect.gen(function* () {
    const { entry, found, key, own, readOnly } = yield* withEntry(stored, edit.id)
    if (readOnly !== undefined) return yield* invalidInput(`Nothing was saved. ${readOnly}`)
    if (found?.version !== edit.version) return yield* changedSince(found === undefined, "saved. Reload it")
    const jsonOf = (value: unknown) =>
      Effect.map(own === undefined ? Effect.succeed(value) : own.encode(value), entry.toJson)
    const before = yield* jsonOf(found.value)
    const input = inputOf(edit, before)
    if (Secrets.hasMask(input))
      return yield* invalidInput("The value has a mask in place of a secret. Nothing was saved. Show the secrets first")
    const reader = TypedText.reader(entry.value!)
    const storedTimes = new Set<number>()
    reader.observe(before, new TypedText.Notation({ storedTimes }))
    const json = reader.toJson(
      input,
      new TypedText.Notation({ prefersPoint: true, storedTimes, zoneOfDays: edit.timeZone })
    )
    if (Result.isFailure(json)) return yield* mismatch(json.failure.message, json.failure)
    const exposed = edit.reveal === true ? undefined : exposedIn(entry.value!, before, json.success)
    if (exposed !== undefined) {
      const message = `The hidden secret in ${JSON.stringify(exposed)} would become plain text. Nothing was saved. Show the secrets first`
      return yield* new Refused({ error: invalidInput(message), path: [exposed] })
    }
    const value = yield* Effect.mapError(
      Schema.decodeEffect(JsonCodec.of(entry.value!))(json.success, { onExcessProperty: "error" }),
      (error) => mismatch(TypedText.firstIssueOf(error).message, TypedText.firstIssueOf(error))
    )
    // The write refuses a value that can't be encoded, so it comes first.
    const after = Effect.suspend(() => jsonOf(value))
    yield* Effect.catch(
      entry.handle.modify(key, () => value),
      (error): Effect.Effect<never, StoreError | Refused> => {
        const index = error.reason._tag === "NotUnique" ? own?.indexes[error.reason.index] : undefined
        if (index === undefined) return error
        return Effect.flatMap(after, (now) => new Refused({ error, path: changedIn(index, before, now) }))
      }
    )
    return { entry, json: yield* after }
  }).pipe(
    (self) => Tx.versioned(self, { label: "edit in the dashboard" }),
    Effect.map(({ value: { entry, json }, version }) =>
      inFull(entry, edit.id, edit.reveal === true ? json : entry.redact(json), version)
    )
  )

/** Removes an entry, and returns whether there was one. With `version`, refuses an entry that has changed since. */
export const removeEntry = (stored: StoredMap, id: string, version?: number): Read<boolean> =>
  Effect.gen(function* () {
    const found = version === undefined ? undefined : (yield* withEntry(stored, id)).found
    if (found !== undefined && found.version !== version) return yield* changedSince(false, "removed. Look at it again")
    return (yield* stored.handle.removeMany([yield* fromId<any>(stored.key!, id)])) > 0
  }).pipe(Tx.transact)
