/**
 * Finds the entries of a map by key or index, and edits one. With the application's own handle, its checks, indexes and
 * migrations apply. Without it, an edit is refused unless the stored Schema can check all of it.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as Secrets from "@weft/domain/core/values/Secrets"
import * as Shape from "@weft/domain/core/values/Shape"
import type * as DMap from "@weft/domain/DMap"
import { Description, InspectMaps, JsonCodec, toJsonBy } from "@weft/domain/internal"
import type { Bounds, Part } from "@weft/domain/Key"
import { inAnyOrder } from "@weft/domain/internal/client"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { type By, type Entry, pageRows, type Row, type Rows } from "../protocol/operators/AdminAnswers.ts"
import { cellOf, fieldsBy, fromId, isTime, timeFieldsOf } from "./columns.ts"
import { asShown } from "./secrets.ts"
import { type EntryOf, type Read } from "./Viewer.ts"

type AnySchema = Schema.Codec<any, unknown>
type Indexes = Readonly<Record<string, DMap.MapIndex<unknown, Part, unknown>>>
type StoredMap = EntryOf<"DMap">

/** The handles that the application has given to the page, by name. */
export const OwnHandles = Context.Reference<ReadonlyMap<string, object>>("@weft/server/admin/OwnHandles", {
  defaultValue: () => new Map()
})

/** Returns the map as its application has made it, if that is known. */
const ownOf = Effect.fnUntraced(function* (stored: StoredMap) {
  const handle = (yield* OwnHandles).get(stored.name)
  const description = Description.of(handle)
  if (description?.kind !== "DMap") return undefined
  // The description says that this is a map with these Schemas. Their services are those of the page's layer.
  const { indexes = {} } = description
  const [key, value] = [description.key as AnySchema, description.value as AnySchema]
  const map = handle as DMap.DMap<Part, unknown> & { readonly by?: Indexes }
  const redact = Secrets.redactor([Shape.of(value)])
  const entry: StoredMap = { ...stored, handle: map, key, value, toJson: toJsonBy(value), redact, readOnly: undefined }
  return { entry: yield* asShown(entry), by: map.by ?? {}, indexes }
})

const parse = (text: string): unknown =>
  Result.getOrElse(
    Result.try(() => JSON.parse(text)),
    () => text
  )

/** The keys that begin with what somebody has typed, or are equal to it. `undefined` if no key can. */
const boundsOf = (schema: AnySchema, text: string): Bounds<any> | undefined => {
  if (text === "") return {}
  const { ast } = schema
  if (SchemaAST.isString(ast) && ast.encoding === undefined) return { prefix: text }
  const decode = (each: Schema.Constraint, json: unknown) =>
    // `Check` has ensured that a key needs no services.
    Schema.decodeUnknownOption(JsonCodec.of(each as AnySchema))(json)
  const typed = (each: Schema.Constraint) => Option.orElse(decode(each, parse(text)), () => decode(each, text))
  if (SchemaAST.isArrays(ast)) {
    const partAt = (i: number) => Schema.make<AnySchema>(ast.elements[i] ?? ast.rest[0] ?? ast)
    const given = parse(text)
    const parts = Option.all(
      Array.isArray(given) ? given.map((part, i) => decode(partAt(i), part)) : [typed(partAt(0))]
    )
    return Option.getOrUndefined(Option.map(parts, (prefix) => ({ prefix })))
  }
  return Option.getOrUndefined(Option.map(typed(schema), (key) => ({ equals: key })))
}

interface Found {
  readonly key: unknown
  readonly value: Result.Result<unknown, StoreError>
  readonly cells?: Row["cells"]
}

/** A way to find entries: by their keys, or by an index. */
interface Finder {
  readonly by: By
  readonly key: AnySchema
  readonly page: (
    bounds: Bounds<any>,
    cursor: string | undefined
  ) => Read<{
    readonly found: ReadonlyArray<Found>
    readonly next: string | undefined
    readonly warning?: string | undefined
  }>
}

const byKey = ({ handle, key }: StoredMap): Finder => ({
  by: "key",
  key: key!,
  // Not `page`, which fails if one value can't be read.
  page: Effect.fnUntraced(function* (bounds, cursor) {
    const after = cursor === undefined ? undefined : yield* fromId<any>(key!, cursor)
    const range = { ...(bounds as Bounds<Part>), after, limit: pageRows + 1, [inAnyOrder]: true }
    const entries = yield* handle.results(range)
    const found = entries.slice(0, pageRows).map(([key, value]) => ({ key, value }))
    return { found, next: entries.length > pageRows ? JSON.stringify(toJsonBy(key)(found.at(-1)!.key)) : undefined }
  })
})

const byOwnIndex = (name: string, index: Indexes[string], key: AnySchema): Finder => ({
  by: { index: name },
  key,
  page: (bounds, cursor) =>
    Effect.map(index.page({ ...bounds, cursor, limit: pageRows }), ({ entries, next }) => ({
      found: entries.map(([key, value]) => ({ key, value: Result.succeed(value) })),
      next
    }))
})

/** Shows the index key beside each entry, because only the application can tell whether it is stale. */
const byStoredIndex = ({ handle }: StoredMap, { key, name, page }: InspectMaps.Index): Finder => ({
  by: { index: name },
  key,
  page: Effect.fnUntraced(function* (bounds, cursor) {
    const { entries, next } = yield* page({ ...bounds, cursor, limit: pageRows })
    const read = entries.map(({ entryKey, indexKey }) => {
      // The map's own Schema has decoded it.
      const at = entryKey as Part
      const cells = { [`by ${name}`]: cellOf(toJsonBy(key)(indexKey), false) }
      return Effect.map(handle.results({ equals: at }), (found) => found.map(([key, value]) => ({ key, value, cells })))
    })
    const warning = entries.some(({ mayBeStale }) => mayBeStale)
      ? `Some of these entries have changed since they were indexed, and may no longer match. Compare them with "by ${name}".`
      : undefined
    return { found: (yield* Effect.all(read, { concurrency: pageRows })).flat(), next, warning }
  })
})

const isSame = (a: By, b: By): boolean => (a === "key" || b === "key" ? a === b : a.index === b.index)

/**
 * Returns a page of the entries whose key, or index key, begins with `search`. Without `by`, it tries the keys and then
 * each index, until one has a result. Reads one page of each that it tries.
 */
export const findEntries = Effect.fnUntraced(function* (
  stored: StoredMap,
  query: { readonly search?: string | undefined; readonly by?: By | undefined; readonly cursor?: string | undefined }
): Effect.fn.Return<Rows, StoreError, Effect.Services<Read<void>>> {
  const { by, cursor, search = "" } = query
  const own = yield* ownOf(stored)
  const entry = own?.entry ?? stored
  const indexes =
    own === undefined
      ? (yield* InspectMaps.indexesOf(stored.handle)).map((index) => byStoredIndex(stored, index))
      : Object.entries(own.by).map(([name, index]) => byOwnIndex(name, index, own.indexes[name]!.key as AnySchema))
  const finders = [byKey(entry), ...indexes].filter(
    (each, i, all) => !all.slice(0, i).some(({ by }) => isSame(by, each.by))
  )
  const names = finders.flatMap(({ by }) => (by === "key" ? [] : [by.index]))
  const tried = finders.filter((each) => (by === undefined ? search !== "" || each.by === "key" : isSame(each.by, by)))
  if (tried.length === 0)
    return yield* invalidInput(`${JSON.stringify(entry.name)} has no such index. It has: ${names.join(", ") || "none"}`)
  const [keyJson, fields] = [toJsonBy(entry.key), fieldsBy(entry)]
  const isTimeKey = isTime(Shape.of(entry.key!))
  for (const finder of tried) {
    const bounds = boundsOf(finder.key, search)
    if (bounds === undefined) continue
    const { found, next, warning } = yield* finder.page(bounds, cursor)
    if (found.length === 0 && next === undefined) continue
    const rows = found.map(({ cells, key, value }) => ({
      id: JSON.stringify(keyJson(key)),
      cells: { key: cellOf(keyJson(key), isTimeKey), ...cells },
      fields: fields(value)
    }))
    return { rows, next, indexes: names, by: finder.by, warning }
  }
  return { rows: [], indexes: names }
})

const advice = "To edit it here, give the page this map: `collections` of `Page.routes`, or `weft serve --module`"

/** Why only the application may write an entry. */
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
  return { entry, key, found, readOnly: own === undefined ? yield* whyReadOnly(stored, key) : undefined }
})

/** Returns an entry in full, or `null`. `id` is the JSON of its key. */
export const entryOf = (stored: StoredMap, id: string): Read<Entry | null> =>
  Effect.map(withEntry(stored, id), ({ entry, found, readOnly }) =>
    found === undefined
      ? null
      : { value: entry.toJson(found.value), version: found.version, timeFields: timeFieldsOf(entry), readOnly }
  )

/** Replaces the value that had `version`. The checks and the write are one transaction. The entry keeps its expiry time. */
export const editEntry = (stored: StoredMap, id: string, version: number, json: Schema.Json): Read<void> =>
  Effect.gen(function* () {
    const { entry, found, key, readOnly } = yield* withEntry(stored, id)
    if (readOnly !== undefined) return yield* invalidInput(`Nothing was saved. ${readOnly}`)
    if (found?.version !== version) {
      const what = found === undefined ? "removed" : "changed"
      return yield* invalidInput(`The entry was ${what} since you opened it. Nothing was saved. Look at it again`)
    }
    if (Secrets.hasMask(json))
      return yield* invalidInput(
        "The value has a mask in the place of a secret. Nothing was saved. Show the secrets first"
      )
    const decoded = Schema.decodeEffect(JsonCodec.of(entry.value!))(json, { onExcessProperty: "error" })
    const value = yield* Effect.mapError(decoded, ({ message }) =>
      invalidInput(`The value does not fit its Schema: ${message}. Nothing was saved`)
    )
    yield* entry.handle.modify(key, () => value)
  }).pipe(Tx.transactWith({ label: "edit on the web page" }))
