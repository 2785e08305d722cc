/**
 * Reads a map page by page, for the dashboard and `weft find`. An `Order` is one way to sort and search the entries: by
 * their keys, or by one index. Each order can be read forwards and backwards.
 *
 * If the application has given its own handle of the map to the dashboard, that handle reads the indexes. Otherwise
 * they are read as they are stored.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import { hasSecretAt } from "@weft/domain/core/values/Secrets"
import { fieldOf } from "@weft/domain/core/values/Shape"
import type * as DMap from "@weft/domain/DMap"
import { InspectMaps, toJsonBy, toJsonIn } from "@weft/domain/internal"
import { inAnyOrder, type SchemaContext } from "@weft/domain/internal/client"
import { invalidInput } from "@weft/domain/internal/errors"
import type { Bounds, Part } from "@weft/domain/Key"
import type { StoreError } from "@weft/domain/StoreError"
import { type By, pageRows, type Row, type Rows } from "../protocol/operators/AdminResponses.ts"
import { truncateJson, fieldsBy, fromId, keyShapeOf, shapeOf, withDates } from "./columns.ts"
import { type Search, type Selection, selectionsOf } from "./keySearch.ts"
import { type AnySchema, ownOf } from "./maps.ts"
import { Reveal, secretShapesOf } from "./secrets.ts"
import type { EntryOf, Read } from "./Viewer.ts"

type StoredMap = EntryOf<"DMap">

export interface Found {
  readonly key: unknown
  readonly value: Result.Result<unknown, StoreError>
  /** Further columns of the table on the dashboard, by their titles. Used to show the entry's index key. */
  readonly cells?: Row["cells"] | undefined
}

export interface FoundPage {
  readonly found: ReadonlyArray<Found>
  readonly next: string | undefined
  readonly warning?: string | undefined
  /** Why the text of a search is no key of this order. */
  readonly refusal?: string | undefined
}

interface Position {
  readonly cursor?: string | undefined
  readonly reverse?: boolean | undefined
  /** The length of the page, only for the order of the keys. Default: `pageRows`. */
  readonly rows?: number | undefined
}

export interface Order {
  readonly by: By
  readonly key: AnySchema
  /** The fields of which an index makes its keys. */
  readonly fields?: ReadonlyArray<string> | undefined
  /**
   * Whether its keys may come from `Redacted` fields that are hidden. The sort order, the matches and the cursors would
   * then reveal these secrets.
   */
  readonly needsSecrets: boolean
  readonly read: (selection: Selection, position: Position) => Read<FoundPage>
}

/** A person can page through keys that don't sort by value, too. They are then in the order of their stored form. */
const anyOrder = { [inAnyOrder]: true }

/** Returns the cursor at which the order of the keys continues after an entry. */
export const cursorAfter = (schema: AnySchema | undefined, { key }: Found, context: SchemaContext): string =>
  JSON.stringify(toJsonIn(context, schema)(key))

const byKey = ({ handle, key }: StoredMap, context: SchemaContext): Order => ({
  by: "key",
  key: key!,
  needsSecrets: false,
  // This uses `handle.results`, because `handle.page` fails as a whole if one value can't be read.
  read: Effect.fnUntraced(function* ({ bounds, where }, { cursor, reverse, rows = pageRows }) {
    const last = cursor === undefined ? undefined : yield* fromId<any>(key!, cursor)
    const afterCursor = reverse === true ? { until: last, reverse } : { after: last }
    const entries = yield* handle.results({ ...(bounds as Bounds<Part>), ...afterCursor, ...anyOrder, limit: rows + 1 })
    const found = entries.slice(0, rows).map(([key, value]) => ({ key, value }))
    const next = entries.length > rows ? cursorAfter(key, found.at(-1)!, context) : undefined
    return { found: where === undefined ? found : found.filter((each) => where(each.key)), next }
  })
})

const readIndexByHandle =
  (index: DMap.MapIndex<unknown, Part, unknown>, keysOf: (value: any, key: any) => Iterable<unknown>): Order["read"] =>
  ({ bounds, where }, { cursor, reverse }) =>
    Effect.map(index.page({ ...bounds, ...anyOrder, cursor, reverse, limit: pageRows }), ({ entries, next }) => ({
      found: entries
        .filter(([key, value]) => where === undefined || [...keysOf(value, key)].some(where))
        .map(([key, value]) => ({ key, value: Result.succeed(value) })),
      next
    }))

/**
 * Reads an index without the application's handle. Shows the index key beside each entry in two cases: if the
 * application's code computes that key, or if an entry of this page has changed since it was indexed. Only the
 * application could tell whether such an entry still has the same index key.
 */
const readStoredIndex = (
  { handle }: StoredMap,
  { fields, key, keyShape, name, page }: InspectMaps.Index
): Order["read"] =>
  Effect.fnUntraced(function* ({ bounds, where }, { cursor, reverse }) {
    const { entries: all, next } = yield* page({ ...bounds, ...anyOrder, cursor, reverse, limit: pageRows })
    const entries = all.filter(({ indexKey }) => where?.(indexKey) ?? true)
    const hasChanged = entries.some(({ mayBeStale }) => mayBeStale)
    const read = entries.map(({ entryKey, indexKey }) => {
      // The cast is safe, because this key was decoded by the map's own key Schema.
      const at = entryKey as Part
      const shown = truncateJson(withDates(keyShape, toJsonBy(key)(indexKey)))
      const cells = hasChanged || fields === undefined ? { [`by ${name}`]: shown } : undefined
      return Effect.map(handle.results({ equals: at }), (found) => found.map(([key, value]) => ({ key, value, cells })))
    })
    const warning = hasChanged
      ? `Some of these entries have changed since they were indexed, and may no longer match. Compare them with "by ${name}".`
      : undefined
    return { found: (yield* Effect.all(read, { concurrency: pageRows })).flat(), next, warning }
  })

/**
 * Wraps an order so that it returns encoded values. With the application's handle, `toJson` expects encoded values (see
 * `ownOf` in `maps.ts`).
 */
const withEncodedValues = (order: Order, encode: (value: unknown) => Effect.Effect<Schema.Json>): Order => ({
  ...order,
  read: Effect.fnUntraced(function* (selection, position) {
    const page = yield* order.read(selection, position)
    const found = yield* Effect.forEach(page.found, (each): Effect.Effect<Found> =>
      Result.isFailure(each.value)
        ? Effect.succeed(each)
        : Effect.map(encode(each.value.success), (json) => ({ ...each, value: Result.succeed(json) }))
    )
    return { ...page, found }
  })
})

export interface OrderedMap {
  /** The map. It has the application's own handle, if the dashboard was given one. */
  readonly entry: StoredMap
  /** The order of the keys is first. */
  readonly orders: readonly [Order, ...ReadonlyArray<Order>]
  /** The names of the indexes. */
  readonly indexes: ReadonlyArray<string>
  /** Whether the values have secrets that are hidden. */
  readonly hidesSecrets: boolean
  /** Whether `entry` is the application's handle, which converts the values of older Schemas by its migrations. */
  readonly hasMigrations: boolean
  /** The dashboard's context, in which the application's Schemas convert keys to JSON and back. */
  readonly context: SchemaContext
}

/**
 * Returns a map with all its orders. Reads one cell for each index, unless the dashboard has the application's handle.
 */
export const withOrders = Effect.fnUntraced(function* (stored: StoredMap) {
  const own = yield* ownOf(stored)
  const entry = own?.entry ?? stored
  const context = yield* Effect.context()
  const isRevealed = yield* Reveal
  const shape = shapeOf(entry)!
  const others = isRevealed ? [] : yield* secretShapesOf(entry.name, shape)
  // An index may have the keys of entries in other Schemas, unless these lack its field.
  const shapesWith = (field?: string) =>
    others.filter((each) => field === undefined || fieldOf(each, field) !== undefined)
  const isHidden = (path: ReadonlyArray<string>) =>
    !isRevealed && [shape, ...shapesWith(path[0])].some((each) => hasSecretAt(each, path))
  const declared =
    own === undefined
      ? (yield* InspectMaps.indexesOf(stored.handle)).map((each) => ({ ...each, read: readStoredIndex(stored, each) }))
      : Object.entries(own.indexes).map(([name, each]) => ({
          ...each,
          name,
          read: readIndexByHandle(own.by[name]!, each.of!)
        }))
  // An index may be listed once for each of its generations, the newest first. Keep only the newest.
  const indexes = declared
    .filter(({ name }, i) => declared.findIndex((other) => other.name === name) === i)
    .toSorted((a, b) => a.name.localeCompare(b.name, "en"))
  const orders = indexes.map(({ fields, key, name, read }): Order => ({
    by: { index: name },
    // The cast is safe: when a map is made, `Check` ensures that the Schemas of its keys need no services.
    key: key as AnySchema,
    fields,
    // Code of the application may compute an index key from any field.
    needsSecrets: fields?.some((field) => isHidden(field.split("."))) ?? isHidden([]),
    read
  }))
  const shown = (order: Order) => (own === undefined ? order : withEncodedValues(order, own.encode))
  const names = indexes.map(({ name }) => name)
  return {
    entry,
    orders: [shown(byKey(entry, context)), ...orders.map(shown)],
    indexes: names,
    hidesSecrets: isHidden([]),
    hasMigrations: own !== undefined,
    context
  } satisfies OrderedMap
})

const isSame = (a: By, b: By): boolean => (a === "key" || b === "key" ? a === b : a.index === b.index)

export const orderOf = ({ entry, indexes, orders }: OrderedMap, by: By): Effect.Effect<Order, StoreError> => {
  const order = orders.find((each) => isSame(each.by, by))
  if (order !== undefined) return Effect.succeed(order)
  return Effect.fail(
    invalidInput(`${JSON.stringify(entry.name)} has no such index. It has: ${indexes.join(", ") || "none"}`)
  )
}

/** A page of a search that must test each key reads at most this many pages of keys. */
const maxTestedPages = 20

const pageOf = Effect.fnUntraced(function* (order: Order, selection: Selection, position: Position) {
  let page = yield* order.read(selection, position)
  const isShort = () => selection.where !== undefined && page.next !== undefined && page.found.length < pageRows
  for (let pages = 1; isShort() && pages < maxTestedPages; pages++) {
    const { found, next, warning = page.warning } = yield* order.read(selection, { ...position, cursor: page.next })
    page = { found: [...page.found, ...found], next, warning }
  }
  return page
})

/**
 * Returns a page of the entries whose key in this order a search means (`keySearch.ts`). Of several meanings, the first
 * with a match counts. The page is empty if the order `needsSecrets`.
 */
export const pageIn = Effect.fnUntraced(function* (order: Order, search: Search, position: Position) {
  const empty: FoundPage = { found: [], next: undefined }
  if (order.needsSecrets) return empty
  const { refusal, selections } = selectionsOf(order.key, search, yield* Effect.context())
  for (const selection of selections) {
    if (selections.length === 1 && refusal === undefined) return yield* pageOf(order, selection, position)
    const first = yield* pageOf(order, selection, { ...position, cursor: undefined })
    if (first.found.length > 0 || first.next !== undefined)
      return position.cursor === undefined ? first : yield* pageOf(order, selection, position)
  }
  const { fields = [] } = order
  const hint = fields.length > 1 ? ` Type the fields in this order: ${fields.join(", ")}.` : ""
  return refusal === undefined ? empty : { ...empty, refusal: `No key can match. ${refusal}.${hint}` }
})

export const rowsOf = ({ context, entry }: OrderedMap, found: ReadonlyArray<Found>): ReadonlyArray<Row> => {
  const [keyJson, fields] = [toJsonIn(context, entry.key), fieldsBy(entry)]
  return found.map(({ cells, key, value }) => ({
    id: JSON.stringify(keyJson(key)),
    cells: { key: truncateJson(withDates(keyShapeOf(entry), keyJson(key))), ...cells },
    fields: fields(value)
  }))
}

interface Query extends Omit<Position, "rows"> {
  readonly by?: By | undefined
  /** The beginning of a key of that order. */
  readonly search?: string | undefined
  readonly timeZone?: string | undefined
}

export const listEntries = (
  stored: StoredMap,
  { by = "key", cursor, reverse, search = "", timeZone }: Query
): Read<Rows> =>
  Effect.gen(function* () {
    const map = yield* withOrders(stored)
    const order = yield* orderOf(map, by)
    const {
      found,
      next,
      refusal,
      warning = refusal
    } = yield* pageIn(order, { text: search, timeZone }, { cursor, reverse })
    return { rows: rowsOf(map, found), next, indexes: map.indexes, needsSecrets: order.needsSecrets, warning }
  })
