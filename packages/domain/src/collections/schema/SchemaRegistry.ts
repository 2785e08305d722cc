/**
 * Records the schemas that each collection was written under, and decides whether this program can use what is stored.
 * Each schema has a number, and each value contains the number of its schema.
 *
 * Before the first operation, a collection compares its Schema with the stored ones, once per store. A stored schema is
 * the same, compatible, migrated, newer, or a `SchemaMismatch`. This only reads. The first write registers the schema
 * in its own transaction. So after a rollback, an older program finds only schemas under which something was written.
 * Numbers are never changed or removed.
 *
 * A stored schema is newer if it can read everything that this program writes, or if it was registered after this
 * program's own. Its values are readable as long as nothing in them is lost. Others fail one by one.
 */
import type * as Effect from "effect/Effect"
import * as EffectModule from "effect/Effect"
import type * as Schema from "effect/Schema"
import { Codec, undecodable } from "./Codec.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { checkLength, encode } from "../../core/keys/KeyCodec.ts"
import * as SystemKeys from "../../core/SystemKeys.ts"
import { decode as decodeKey, format } from "../../core/keys/KeyDecode.ts"
import type * as Shape from "../../core/values/Shape.ts"
import { differences } from "../../core/values/ShapeDifference.ts"
import { Value } from "../../core/values/Value.ts"
import * as Bytes from "../../core/values/ValueCodec.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import type { StoreKey } from "../../transaction/engine/StoreKey.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import {
  Corrupt,
  LimitExceeded,
  make as storeError,
  SchemaMismatch,
  type StoreError,
  Undecodable
} from "../../backend/StoreError.ts"

/** Converts values of an old Schema to the current one. */
export interface Migration<in out From, out To> {
  readonly from: Schema.Constraint
  readonly up: (value: From) => To
}

/**
 * Makes a migration. `from` is the Schema that old values were written under. `up` converts them to the collection's
 * current Schema.
 */
export const migration = <S extends Schema.Constraint, B>(
  from: S,
  up: (value: S["Type"]) => B
): Migration<S["Type"], B> => ({
  from,
  up
})

/** What a schema's cell contains. */
export interface Description {
  readonly format: 1
  readonly kind: string
  readonly key: Shape.Shape | undefined
  readonly value: Shape.Shape | undefined
}

/** Reads values of one schema number. `codec` is the collection's own. */
export type ValueReader = (value: Value, key: Key, codec: Codec<any>) => unknown

/** A collection's schemas in one store. */
export interface KnownSchemas {
  /** The schema number for new values. `undefined` until the write that registered it is known to be committed. */
  number: number | undefined
  /** The last transaction that registered the schema, and the cell that it wrote. */
  registered?: { readonly tx: TxView; readonly key: Key; readonly value: Value; readonly number: number } | undefined
  /** Readers by schema number. `undefined`: the collection's own codec can read the values. */
  readonly readers: Map<number, ValueReader | undefined>
}

/** A schema as its cell has it. `text` is a `Description` as JSON. */
export interface SchemaRecord {
  readonly key: Key
  readonly name: string
  readonly number: number
  readonly text: string
}

/** The schemas of all collections are below this key. */
export const schemasPrefix = SystemKeys.perCollection.schemas

/**
 * Reads all schemas below a key. Leaves out cells whose keys no program of ours can have written. The text of a damaged
 * schema throws `Corrupt` when it is used.
 */
export const readSchemas = (tx: TxView, prefix: Key): ReadonlyArray<SchemaRecord> =>
  tx.range({ start: prefix, end: prefixEnd(prefix) }).flatMap(({ key, value }) => {
    const [, , name, number] = partsOf(key)
    if (typeof name !== "string" || typeof number !== "number") return []
    const record = {
      key,
      name,
      number,
      get text() {
        return textOf(value, key)
      }
    }
    return [record]
  })

const partsOf = (key: Key): ReadonlyArray<unknown> => {
  try {
    return decodeKey(key)
  } catch {
    return []
  }
}

export interface RegistrationOptions {
  readonly name: string
  /** The kind of the collection, such as `DMap`. It must stay the same. */
  readonly kind: string
  readonly store: StoreKey<any>
  readonly key?: Shape.Shape | undefined
  readonly migrations?: ReadonlyArray<Migration<any, unknown>> | undefined
  /** The codec of current values, which also checks what migrations return. */
  readonly codec?: Codec<any> | undefined
}

/** The schemas of one collection. Reads them once per store. */
export class Registration {
  readonly name: string
  /** The collection's own schema. */
  description: Description
  #text: string
  readonly migrations: ReadonlyArray<
    Migration<any, unknown> & { readonly shape: Shape.Shape; readonly reader: ValueReader }
  >
  readonly #prefix: Key
  /** Readers of schemas that were adopted. */
  #adopted: ReadonlyMap<number, ValueReader | undefined> = new Map()
  readonly #schemasByStore = new WeakMap<object, KnownSchemas>()
  #lastStore: object | undefined = undefined
  #lastSchemas: KnownSchemas | undefined = undefined
  /**
   * Reads the stored schemas. Runs before the first operation on a store, in its own transaction (`Operation.Opening`).
   */
  readonly open: Effect.Effect<void, StoreError, any>
  openedIn: object | undefined = undefined

  constructor(options: RegistrationOptions) {
    const { codec: currentCodec, key, kind, name } = options
    const value = currentCodec?.shape
    this.name = name
    this.description = { format: 1, kind, key, value }
    this.#text = JSON.stringify(this.description)
    this.#prefix = checkLength(schemasPrefix + encode([name]))
    this.migrations = (options.migrations ?? []).map(({ from, up }) => {
      const codec = new Codec<unknown>(from, currentCodec?.mayNeedEffect === false)
      const reader = (value: Value, key: Key) => {
        const old = codec.decode(value, key)
        let migrated: unknown
        try {
          migrated = up(old)
        } catch (error) {
          throw undecodable(key, `the migration threw ${String(error)}`)
        }
        currentCodec?.checkMigrated(migrated, key)
        return migrated
      }
      return { from, up, shape: codec.shape, reader }
    })
    this.open = EffectModule.map(
      Operation.make(options.store, `${name}.open`, (tx) => ({ store: tx.store, opened: this.#compareSchemas(tx) })),
      ({ opened, store }) => {
        this.#schemasByStore.set(store, opened)
        // Opened again, for example after the store was restored. Earlier results are no longer valid.
        this.#lastStore = undefined
      }
    )
  }

  /**
   * Takes a stored schema as the collection's own, for a collection that was made from it (`Catalog.ts`). `readers` are
   * for the schemas that were stored before it.
   */
  adopt(description: Description, readers: ReadonlyMap<number, ValueReader | undefined>): void {
    this.description = description
    this.#text = JSON.stringify(description)
    this.#adopted = readers
  }

  /** Returns the schemas found in `store`. About 2 ns for the store that was used last. */
  schemasIn(store: object): KnownSchemas {
    if (store === this.#lastStore) return this.#lastSchemas!
    const opened = this.#schemasByStore.get(store)
    if (opened === undefined) throw new Error(`collection ${JSON.stringify(this.name)} was used before it was opened`)
    this.#lastStore = store
    this.#lastSchemas = opened
    return opened
  }

  /** Reads all stored schemas. Fails if one of them is incompatible. */
  #compareSchemas(tx: TxView): KnownSchemas {
    const stored = this.#readRecords(tx)
    const own = stored.find(({ text }) => text === this.#text)?.number
    return { number: own, readers: new Map(stored.map((each) => [each.number, this.#readerOf(each, own)])) }
  }

  #readRecords(tx: TxView): ReadonlyArray<SchemaRecord> {
    return readSchemas(tx, this.#prefix)
  }

  /**
   * Returns the schema number for new values. Registers the schema if it is not stored yet. Two first writes conflict,
   * once in the life of the collection.
   */
  register(tx: TxView, schemas: KnownSchemas): number {
    const { registered } = schemas
    // A rollback may have removed the cell.
    if (registered?.tx === tx && tx.get(registered.key) === registered.value) return registered.number
    const stored = this.#readRecords(tx)
    const own = stored.find(({ text }) => text === this.#text)
    if (own !== undefined) {
      // Not in the transaction that registers the schema. If that fails, another program may get the number.
      if (tx.versionOf(own.key) > 0) {
        schemas.number = own.number
        schemas.registered = undefined
      }
      return own.number
    }
    // Another program may have registered its schema since this one opened the collection.
    for (const each of stored) this.#readerOf(each, undefined)
    const number = Math.max(0, ...stored.map((each) => each.number)) + 1
    if (number > Bytes.maxSchemaNumber) throw tooManySchemas(this.name, number)
    const key = this.#prefix + encode([number])
    const value = new Value(Bytes.encodeString(this.#text, 0, Bytes.codecBytes.json))
    tx.set(key, value)
    schemas.registered = { tx, key, value, number }
    return number
  }

  /**
   * Returns the reader for a schema number. Reads the schema from the store if it was registered after this process
   * opened the collection.
   */
  reader(tx: TxView, schemas: KnownSchemas, number: number): ValueReader | undefined {
    if (schemas.readers.has(number)) return schemas.readers.get(number)
    const key = this.#prefix + encode([number])
    const stored = tx.get(key)
    if (stored === undefined) {
      throw storeError(
        new Corrupt({
          message: `A value of ${JSON.stringify(this.name)} was written under schema number ${number}, which is missing from the store. The value is unchanged`,
          key: format(key)
        })
      )
    }
    // After its first write, the program does not know its own number yet.
    const own = schemas.number ?? this.#readRecords(tx).find(({ text }) => text === this.#text)?.number
    const reader = this.#readerOf({ number, text: textOf(stored, key) }, own)
    if (tx.versionOf(key) > 0) schemas.readers.set(number, reader)
    return reader
  }

  #readerOf(
    { number, text }: Pick<SchemaRecord, "number" | "text">,
    ownNumber: number | undefined
  ): ValueReader | undefined {
    if (text === this.#text || this.#adopted.has(number)) return this.#adopted.get(number)
    const own = this.description
    const stored = JSON.parse(text) as Description
    if (stored.format !== 1 || stored.kind !== own.kind) {
      const message =
        `Collection ${JSON.stringify(this.name)} is stored as another kind: it is a ${stored.kind} (format ${stored.format}), not a ${own.kind}. ` +
        "Nothing was read or written. No migration can change this. Declare it as it is stored, or move its items to a collection with another name"
      throw storeError(new SchemaMismatch({ collection: this.name, message }))
    }
    const keys = incompatibilities(stored.key, own.key, "key")
    const values = incompatibilities(stored.value, own.value, "value")
    if (keys.length === 0 && values.length === 0) return undefined
    // Whether the stored schema can read everything that this program writes.
    const isSuccessor =
      incompatibilities(own.key, stored.key, "key").length === 0 &&
      incompatibilities(own.value, stored.value, "value").length === 0
    const isNewer = isSuccessor || (ownNumber !== undefined && number > ownNumber)
    if (keys.length > 0 && !isNewer) throw this.#mismatch(number, keys)
    if (values.length === 0) return undefined
    const migration = this.migrations.find(({ shape }) => incompatibilities(stored.value, shape, "value").length === 0)
    if (migration !== undefined) return migration.reader
    if (!isNewer) throw this.#mismatch(number, values)
    return readNewer(number, isSuccessor, values)
  }

  #mismatch(number: number, why: ReadonlyArray<string>): StoreError {
    return storeError(
      new SchemaMismatch({
        collection: this.name,
        message:
          `Collection ${JSON.stringify(this.name)} was stored under an incompatible schema (number ${number}):\n` +
          why.map((line) => `  - ${line}`).join("\n") +
          "\nNothing was read or written. Add a migration from the old Schema, make the change compatible (only new optional " +
          "fields), or use another name"
      })
    )
  }
}

/**
 * Reads a value of a newer schema if encoding the result gives the same bytes. Then nothing in it is unknown to this
 * program. Otherwise fails. If `isSuccessor` is false, the same bytes may mean another value, so it always fails.
 */
const readNewer =
  (number: number, isSuccessor: boolean, why: ReadonlyArray<string>): ValueReader =>
  (value, key, codec) => {
    if (isSuccessor && codec.isLossless(value, number, key)) return codec.decode(value, key)
    throw storeError(
      new Undecodable({
        message:
          `The value of ${format(key)} was written under another schema (number ${number}), and this program cannot read it:\n` +
          why.map((line) => `  - ${line}`).join("\n") +
          "\nIt is unchanged. Read it with the program that wrote it, or add a migration from its Schema. `set` can replace it and `removeMany` can remove it",
        key: format(key),
        newerSchema: number
      })
    )
  }

/** What keeps values of one shape from being read under another. */
export const incompatibilities = (
  old: Shape.Shape | undefined,
  next: Shape.Shape | undefined,
  path: string
): ReadonlyArray<string> => {
  if (old === undefined || next === undefined) return old === next ? [] : [`${path}: only one of the two has one`]
  return differences(old, next, path)
}

const textOf = (value: Value, key: Key): string => {
  try {
    return Bytes.decodeString(value.bytes, Bytes.codecBytes.json)
  } catch (error) {
    throw storeError(
      new Corrupt({
        message: `A stored schema is damaged: ${String(error)}. The collection cannot be used. Restore a backup`,
        key: format(key)
      })
    )
  }
}

const tooManySchemas = (name: string, actual: number): StoreError =>
  storeError(
    new LimitExceeded({
      message: `Collection ${JSON.stringify(name)} already has ${Bytes.maxSchemaNumber} schemas, the most that are possible. Nothing was written. Copy its values to a new collection`,
      limit: "schemasPerCollection",
      max: Bytes.maxSchemaNumber,
      actual
    })
  )
