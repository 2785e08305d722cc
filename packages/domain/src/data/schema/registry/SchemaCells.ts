/**
 * Reads and writes the cells in which a store records the schemas of its collections.
 *
 * Each schema has a number, and each value contains the number of its schema. A schema is never changed or deleted,
 * because a running process may still write under that number. The mutable state is in one more cell per collection,
 * the `History`. Each sub-schema, such as that of the results of a job queue, has numbers and a history of its own.
 *
 * All these cells of a name are in one of two key ranges. The end of a drop moves them from `schemasPrefix` to
 * `freedPrefix`, and the next write of a schema or a history moves them back. So a list of the collections reads
 * nothing for the names that were dropped, while a process that opens such a name still finds its history.
 */
import { corrupt } from "../../../backend/errors.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { checkLength, encode, encodePart } from "../../../core/keys/KeyCodec.ts"
import { decode as decodeKey, format } from "../../../core/keys/KeyDecode.ts"
import * as SystemKeys from "../../../core/SystemKeys.ts"
import { equal, type Shape } from "../../../core/values/Shape.ts"
import { Value } from "../../../core/values/Value.ts"
import * as Bytes from "../../../core/values/ValueCodec.ts"
import { readUnlessRestoring } from "../../../stm/store/restoreMarker.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { formatHistory, parseHistory, type RecordedMigrations } from "./historyText.ts"
import { parseOnce, textOf } from "./parsedTexts.ts"

/** What a schema's cell contains. */
export interface Description {
  readonly format: 1
  readonly kind: string
  readonly key: Shape | undefined
  readonly value: Shape | undefined
}

/** A schema as its cell has it. `text` is a `Description` as JSON. */
export interface RegisteredSchema {
  readonly key: Key
  readonly name: string
  readonly number: number
  readonly text: string
}

/** What has happened to the schemas of a collection. */
export interface History extends RecordedMigrations {
  /** The schemas under which `migrate` has forbidden to write. */
  readonly fenced: ReadonlyArray<FencedSchema>
  /** The numbers of the schemas that have no values left after a `migrate`. */
  readonly retired: ReadonlyArray<number>
  /**
   * The schemas that `migrate` is about to retire, each with the revision at which that began. A write under
   * such a schema takes it off this list.
   */
  readonly retiring: ReadonlyArray<{ readonly number: number; readonly revision: number }>
  /** Schemas from before the collection was dropped. */
  readonly dropped: ReadonlyArray<number>
  /** Whether a drop or an import has begun and not ended, so that no process may open the collection. */
  readonly isDropping: boolean
  /** Set for a reset and an import, after which all processes continue. */
  readonly isReset?: true
  /** The mark of an import that is not complete (`importMark.ts`). */
  readonly importing?: { readonly revision: number; readonly hadContent: boolean }
  /** The collection's time to live, or `null` for none, and how often it has changed (`RecordedTimeToLive.ts`). */
  readonly timeToLive?: { readonly millis: number | null; readonly changes: number }
  /** The revision that began with the last drop (`revision.ts`), or 0. */
  readonly droppedIn: number
  /** Set once this name has been counted in `SystemKeys.droppedNames`. */
  readonly isCounted?: true
  /** The defaults with which values are read that lack a field (`recordedDefaults.ts`). */
  readonly defaults?: ReadonlyArray<RecordedDefault>
  /** The fields of each schema that an older worker may overlook, and the schemas of which it may overlook all. */
  readonly harmless?: ReadonlyArray<HarmlessField & { readonly number: number }>
  readonly ignored?: ReadonlyArray<number>
}

/** The field at `path` is harmless if its value has this `hash`. Without a hash, it always is. */
export interface HarmlessField {
  readonly path: string
  readonly hash?: number
}

/** The hash of the default that the values of the schema `number` get for the field at `path`. */
export interface RecordedDefault {
  readonly number: number
  readonly path: string
  readonly hash: number
}

/**
 * A schema under which writes are forbidden, because `migrate` converts its values to the schema `to`. `revision` is
 * the revision that began with that ban.
 */
export interface FencedSchema {
  readonly number: number
  readonly to: number
  readonly revision: number
  /** Set when the schema has come into use again. */
  readonly isLifted?: true
}

export const noHistory: History = {
  migrations: [],
  readThrough: [],
  fenced: [],
  retired: [],
  retiring: [],
  dropped: [],
  isDropping: false,
  droppedIn: 0
}

/** All schemas of a collection by their numbers, also those that were dropped. */
export interface StoredSchemas {
  readonly registered: ReadonlyArray<RegisteredSchema>
  readonly history: History
  /** The same for each sub-schema of the collection, by its name. */
  readonly subSchemas?: ReadonlyMap<string, StoredSchemas>
}

/** The schemas of all collections are below this key. */
export const schemasPrefix = SystemKeys.perCollection.schemas

/** The schemas of dropped collections are below this key instead. */
export const freedPrefix = SystemKeys.perCollection.freed

const historyPart = "history"

const prefixOf = (name: string, subSchema: string | undefined): Key =>
  schemasPrefix + encode(subSchema === undefined ? [name] : [name, true, subSchema])

export const historyKey = (name: string, subSchema?: string): Key =>
  checkLength(prefixOf(name, subSchema) + encodePart(historyPart))

export const schemaKey = (name: string, number: number, subSchema?: string): Key =>
  prefixOf(name, subSchema) + encodePart(number)

/**
 * Returns the range of all keys that consist of `prefix` and further parts. `prefixEnd` would be too wide: it would
 * also cover longer names that continue with a zero byte.
 */
export const keysBelow = (prefix: Key) => ({ start: prefix, end: `${prefix}\xff` })

const rangeOf = (root: Key, name: string) => keysBelow(root + encodePart(name))

/**
 * Reads the schema cells below a key, and groups them by the name of their collection. Ignores cells with malformed
 * keys.
 */
const readByName = (tx: TxView, prefix: Key) => groupByCollection(readUnlessRestoring(tx, keysBelow(prefix)))

const groupByCollection = (cells: ReadonlyArray<Item>): ReadonlyMap<string, StoredSchemas> => {
  const named = cells.flatMap(({ key, value }): ReadonlyArray<SchemaCell> => {
    const [, , name, first, subSchema, last] = partsOf(key)
    if (typeof name !== "string") return []
    const inSubSchema = first === true && typeof subSchema === "string"
    return [{ key, value, name, subSchema: inSubSchema ? subSchema : undefined, number: inSubSchema ? last : first }]
  })
  const byName = Map.groupBy(named, ({ name }) => name)
  return new Map(Array.from(byName, ([name, ofName]) => [name, schemasOf(ofName, undefined)]))
}

/** A cell below `schemasPrefix`. `number` is the last part of its key. */
interface SchemaCell extends Item {
  readonly name: string
  readonly subSchema: string | undefined
  readonly number: unknown
}

/**
 * Joins the schemas of a collection with its history. The history is parsed at its first use. So a corrupted history
 * fails only its own collection, and not a list of all collections.
 */
const schemasOf = (cells: ReadonlyArray<SchemaCell>, subSchema: string | undefined): StoredSchemas => {
  const own = cells.filter((each) => each.subSchema === subSchema)
  const cell = own.find(({ number }) => number === historyPart)
  const subSchemas = new Set(subSchema === undefined ? cells.flatMap((each) => each.subSchema ?? []) : [])
  let history: History | undefined
  return {
    registered: own.flatMap(({ key, name, number, value }) =>
      typeof number !== "number"
        ? []
        : {
            key,
            name,
            number,
            get text() {
              return parse(value, key, (text) => text)
            }
          }
    ),
    subSchemas: new Map(Array.from(subSchemas, (each) => [each, schemasOf(cells, each)])),
    get history() {
      return (history ??=
        cell === undefined
          ? noHistory
          : parse(cell.value, cell.key, (text) => parseOnce(text, parseHistory) as History))
    }
  }
}

const noSchemas: StoredSchemas = { registered: [], history: noHistory }

/** Reads the schemas of one collection. The text of a corrupted schema throws `Corrupt` when it is used. */
export const readStored = (tx: TxView, name: string, subSchema?: string): StoredSchemas => {
  prefetchStored(tx, name, [])
  const inUse = readUnlessRestoring(tx, rangeOf(schemasPrefix, name))
  const stored = storedOf(inUse.length > 0 ? inUse : tx.range(rangeOf(freedPrefix, name)), name)
  return subSchema === undefined ? stored : (stored.subSchemas?.get(subSchema) ?? noSchemas)
}

/** Fetches what `readStored` reads, together with other keys. */
export const prefetchStored = (tx: TxView, name: string, others: ReadonlyArray<Key>): void =>
  tx.prefetch([SystemKeys.restoreMarker, ...others], [rangeOf(schemasPrefix, name), rangeOf(freedPrefix, name)])

/** Like `readStored`, for cells that were read already. */
export const storedOf = (cells: ReadonlyArray<Item>, name: string): StoredSchemas =>
  groupByCollection(cells).get(name) ?? noSchemas

/**
 * Reads the schemas below a key, without those that were dropped. The schemas of each collection are sorted from old to
 * current: first the retired schemas, then those that a migration converts from, then the rest by their numbers.
 */
export const readSchemas = (tx: TxView, prefix: Key): ReadonlyArray<RegisteredSchema> =>
  readCollections(tx, prefix).flatMap(({ schemas }) => schemas)

/** A collection with its `schemas` from old to current. */
export interface StoredCollection {
  readonly name: string
  readonly schemas: ReadonlyArray<RegisteredSchema>
  readonly stored: StoredSchemas
}

/** Like `readSchemas`, grouped by collection. */
export const readCollections = (tx: TxView, prefix: Key): ReadonlyArray<StoredCollection> =>
  Array.from(readByName(tx, prefix), ([name, stored]) => {
    try {
      return { name, stored, schemas: fromOldToCurrent(stored) }
    } catch (error) {
      // One corrupted history must not fail the list of all collections. The error is reported when that collection is
      // used.
      if (prefix === schemasPrefix) return { name, stored, schemas: stored.registered }
      throw error
    }
  }).filter(({ schemas }) => schemas.length > 0)

/** The schemas of one collection, as `readSchemas` has them. */
export const fromOldToCurrent = ({ history, registered }: StoredSchemas): ReadonlyArray<RegisteredSchema> =>
  registered
    .filter(({ number }) => !history.dropped.includes(number))
    .sort((a, b) => rankOf(a, history) - rankOf(b, history))

/**
 * Returns the rank of a schema for `readSchemas`. Numbers alone don't give the order, because an import of old values
 * can give an old schema the highest number.
 */
const rankOf = (schema: RegisteredSchema, { migrations, retired }: History): number => {
  if (retired.includes(schema.number)) return 0
  try {
    const { value } = JSON.parse(schema.text) as Description
    return migrations.some(({ from }) => equal(from, value!)) ? 1 : 2
  } catch {
    // The schema is corrupted. That is reported when the schema is used, and must not fail the sort.
    return 2
  }
}

const move = (tx: TxView, name: string, from: Key, to: Key): void => {
  for (const { key, value } of tx.range(rangeOf(from, name))) {
    tx.delete(key)
    tx.set(to + key.slice(from.length), value)
  }
}

/** Takes a name off the list of collections. A drop calls it after its last write of a history. */
export const moveToFreed = (tx: TxView, name: string): void => move(tx, name, schemasPrefix, freedPrefix)

const write = (tx: TxView, name: string, key: Key, value: Value): void => {
  if (tx.range(rangeOf(schemasPrefix, name)).length === 0) move(tx, name, freedPrefix, schemasPrefix)
  tx.set(key, value)
}

/** Returns the cell that it has written. */
export const writeSchema = (tx: TxView, name: string, number: number, text: string, subSchema?: string): Item => {
  const [key, value] = [schemaKey(name, number, subSchema), jsonValue(text)]
  write(tx, name, key, value)
  return { key, value }
}

export const writeHistory = (tx: TxView, name: string, history: History, subSchema?: string): void =>
  write(tx, name, historyKey(name, subSchema), jsonValue(formatHistory(history)))

export const jsonValue = (text: string): Value => new Value(Bytes.encodeString(text, 0, Bytes.codecBytes.json))

const partsOf = (key: Key): ReadonlyArray<unknown> => {
  try {
    return decodeKey(key)
  } catch {
    return []
  }
}

const parse = <A>(value: Value, key: Key, fromText: (text: string) => A): A => {
  try {
    return fromText(textOf(value, Bytes.codecBytes.json))
  } catch (error) {
    throw corrupt(`A stored schema is corrupted: ${String(error)}. The collection cannot be used. Restore a backup`, {
      key: format(key)
    })
  }
}
