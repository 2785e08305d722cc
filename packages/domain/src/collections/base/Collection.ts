/**
 * The base of all collections, such as `DMap` and `DQueue`. It has the name, the prefix of the keys in the store, the
 * codecs and the registered schema. Each kind adds its own methods.
 */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import { Codec, undecodableValue } from "../../schema/Codec.ts"
import { CodecEffects } from "../../schema/CodecEffects.ts"
import type { Reading } from "../../schema/Comparison.ts"
import type { Migration, PreparedMigration } from "../../schema/Migration.ts"
import { newerReads, type ValueReader, wouldLoseFields } from "../../schema/newerValues.ts"
import {
  expiryOf,
  hasSameContent,
  withExpiry,
  withMetadataOf,
  withoutMetadata
} from "../../core/values/ValueMetadata.ts"
import type { Version } from "../../core/commits/Version.ts"
import { fromBytes, type Key } from "../../core/keys/Key.ts"
import { encode, encodePart } from "../../core/keys/KeyCodec.ts"
import { format } from "../../core/keys/KeyDecode.ts"
import { Value } from "../../core/values/Value.ts"
import { encodeString, schemaNumberOf, withSchemaNumber } from "../../core/values/ValueCodec.ts"
import type { ExpiringCollection } from "../../transaction/engine/Evictor.ts"
import * as Operation from "../../transaction/run/Operation.ts"
import type { Opening } from "../../transaction/run/OperationSpec.ts"
import type { StoreKey } from "../../transaction/engine/StoreKey.ts"
import type { Item, TxView } from "../../transaction/run/TxView.ts"
import type { KeyOf } from "../../schema/Key.ts"
import { Registration } from "../../schema/SchemaRegistry.ts"
import { Store } from "../../transaction/Store.ts"
import { unavailable, undecodable } from "../../backend/errors.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { millisOf, millisOption } from "../../transaction/run/durations.ts"
import { typeId } from "../../core/typeId.ts"
import { sharedByCopies } from "../../backend/copies.ts"

/** Options of all collections. */
export interface Options<Id> {
  /** The store of the collection: `Store` (default), or a class made by `Store.named`. */
  readonly store?: StoreKey<Id> | undefined
  /**
   * How long a value lives after it was set, by the wall clocks of the writer and the reader. A single `set` can
   * override it. Default: forever. A change applies to values that are set from then on. The others keep their expiry
   * time, or stay without one, also when they are updated.
   */
  readonly timeToLive?: Duration.Input | undefined
}

/** Options of a single `set`. */
export interface SetOptions {
  /**
   * How long the value lives. `Duration.infinity` means forever. With 0 or less the value expires at once. Default: the
   * collection's time to live. An update keeps the expiry time of the value that it replaces.
   */
  readonly timeToLive?: Duration.Input | undefined
}

/** Thrown if an operation must first index more entries than fit into one transaction. */
export const outdatedIndex = sharedByCopies("outdatedIndex", () =>
  unavailable("Other processes have changed more entries than this one has indexed. Nothing was written. Try again")
)

/** The value of index cells. Only their presence matters. */
export const presenceMarker = new Value(encodeString("", 0))

/** What changes an item, if not an operation of the user. */
export type ChangedBy = "import" | "migrate"

export interface CollectionOptions<A> {
  readonly name: string
  readonly kind: string
  readonly store?: StoreKey<any> | undefined
  readonly key?: KeyOf<any> | undefined
  readonly value?: Codec<A> | undefined
  readonly timeToLive?: Duration.Input | undefined
  readonly migrations?: ReadonlyArray<Migration<any, unknown>> | undefined
  /**
   * When migrations run, if not at each read of a value. `onWhole`: they convert an object of many cells (`Parts.ts`).
   * `onRewrite`: only in `migrate`, because the stored form of a value decides where it is found.
   */
  readonly migrates?: "onWhole" | "onRewrite" | undefined
}

/** A collection without the methods of its kind. */
export class Collection<A> {
  static readonly is = typeId(this, "Collection")
  readonly name: string
  readonly store: StoreKey<any>
  /** `(name, true)`: items. */
  readonly items: Key
  /** `(name, false)`: indexes. */
  readonly index: Key
  /** `(name, null)`: counters. */
  readonly meta: Key
  /** The counter of the items of a map or set, or of the bytes of a `DBytes`. */
  readonly sizeKey: Key
  /** `undefined` for collections without values. */
  readonly codec: Codec<A> | undefined
  /** `Infinity` if values live forever. */
  readonly timeToLiveMillis: number
  readonly registration: Registration
  /** Removes expired items, for collections that support it. */
  expiring: ExpiringCollection | undefined = undefined
  /** What to do once per store before the first operation. */
  opening: Opening<any>
  /** Called with the cell of an item before it changes, for collections with indexes. */
  beforeChange:
    | ((tx: TxView, at: Key, before: Value | undefined, after: Value | undefined, by?: ChangedBy) => void)
    | undefined = undefined
  /** Runs when an operation has thrown `outdatedIndex`. Then the operation runs again. */
  catchUpIndexes: Effect.Effect<void, StoreError, any> | undefined = undefined
  /**
   * Encodes old values under the current schema, for `migrate`. Returns how to write them. A kind replaces it if other
   * cells follow from its values.
   */
  prepareRewrite = (tx: TxView, items: ReadonlyArray<Item>): (() => void) => {
    const upgraded = this.convertAll(items, ({ key, value }) => this.upgrade(tx, value, key))
    return () => items.forEach(({ key }, i) => tx.set(key, upgraded[i]!))
  }
  readonly #migrates: CollectionOptions<A>["migrates"]
  /** Defined if values may be encoded and decoded by effects. */
  readonly #codecEffects: CodecEffects | undefined

  constructor(options: CollectionOptions<A>) {
    const { key, kind, name } = options
    if (typeof name !== "string" || name.length === 0) throw new RangeError(`A ${kind} needs a name that is not empty`)
    this.name = name
    this.store = options.store ?? Store
    this.items = encode([name, true])
    this.index = encode([name, false])
    this.meta = encode([name, null])
    this.sizeKey = this.meta + encodePart("size")
    this.codec = options.value
    this.timeToLiveMillis = millisOption(`timeToLive of ${JSON.stringify(name)}`, options.timeToLive ?? Infinity)
    this.#codecEffects = options.value?.mayNeedEffect === true ? new CodecEffects() : undefined
    this.registration = new Registration({
      name,
      kind,
      store: this.store,
      key: key?.shape,
      codec: options.value,
      migrations: options.migrations,
      mustMigrateFirst: options.migrates === "onRewrite"
    })
    this.#migrates = options.migrates
    this.opening = this.registration
  }

  /** Whether values may be encoded and decoded by effects. */
  get mayNeedEffect(): boolean {
    return this.#codecEffects !== undefined
  }

  /**
   * Makes an operation. `run` must encode and decode before it writes. Then a run that stops for a codec has written
   * nothing.
   */
  operation<B>(label: string, run: (tx: TxView) => B, opening = this.opening): Effect.Effect<B, StoreError, any> {
    const { catchUpIndexes } = this
    if (this.#codecEffects !== undefined) return this.#codecEffects.operation(this.store, label, run, opening)
    const operation = Operation.make(this.store, label, run, opening)
    if (catchUpIndexes === undefined) return operation
    const again = () => Effect.andThen(catchUpIndexes, this.operation(label, run, opening))
    return Effect.catchIf(operation, (error) => error === outdatedIndex, again)
  }

  /**
   * Returns the schema number for new values. The first write registers the schema. Operations that write without
   * `encode` call this first.
   */
  registerSchema(tx: TxView): number {
    const schemas = this.registration.schemasIn(tx.store)
    return schemas.number ?? this.registration.register(tx, schemas)
  }

  /**
   * Encodes a value to be written at `key`. Throws `StoreError`: `InvalidInput`, or `Undecodable` if it is an update that
   * would lose a field of a newer version of the application.
   */
  encode(tx: TxView, input: unknown, key: Key, codec: Codec<any> = this.codec!): Value {
    const encoded = this.#encodeAs(this.registerSchema(tx), input, key, codec)
    return newerReads.isAny ? this.#keepNewFields(tx, input, encoded, key, codec) : encoded
  }

  /**
   * A value that is written back unchanged keeps its bytes, also under another key. Any other write of a key that the
   * transaction has read is an update, which must not lose what this process could not see.
   */
  #keepNewFields(tx: TxView, input: unknown, encoded: Value, key: Key, codec: Codec<any>): Value {
    const origin = typeof input === "object" && input !== null ? newerReads.origins.get(input) : undefined
    if (origin?.codec === codec && origin.store === tx.store) {
      const known = this.#knownPart(origin.value, key, codec)
      const isUnchanged = hasSameContent(known, encoded) && !hasSameContent(known, origin.value)
      if (isUnchanged) return new Value(withoutMetadata(origin.value.bytes))
    }
    const stored = newerReads.hasKey(tx, key) ? tx.get(key) : undefined
    if (stored !== undefined) this.checkComplete(tx, stored, key, codec)
    return encoded
  }

  /** Throws `StoreError` (`Undecodable`) if a value that this process has read has a field that it could not see. */
  checkComplete(tx: TxView, value: Value, key: Key, codec: Codec<any> = this.codec!): void {
    const number = schemaNumberOf(value.bytes)
    if (this.readingOf(tx, number)?.how !== "newer") return
    if (!hasSameContent(this.#knownPart(value, key, codec), value)) throw wouldLoseFields(key, number)
  }

  /** What is left of a newer value if this process reads and writes it. */
  #knownPart(value: Value, key: Key, codec: Codec<any>): Value {
    const decoded = this.#rememberFor(value, key, () => this.#decodeBy(undefined, new Value(value.bytes), key, codec))
    return this.#encodeAs(0, decoded, key, codec)
  }

  /** Says that the next write of a key is an update of `stored`, which the caller has read in an earlier transaction. */
  beginUpdate(tx: TxView, stored: Value, key: Key): void {
    if (stored.codec === this.codec || this.readingOf(tx, schemaNumberOf(stored.bytes))?.how !== "newer") return
    if (Result.isSuccess(this.tryDecode(tx, stored, key))) newerReads.noteKey(tx, key)
  }

  #encodeAs(schemaNumber: number, input: unknown, key: Key, codec: Codec<any>): Value {
    return this.#codecEffects === undefined
      ? codec.encode(input, schemaNumber, key)
      : this.#codecEffects.encode(codec, input, schemaNumber, key)
  }

  /** Decodes the value of `key`, whichever schema it was written under. Throws `StoreError` (`Undecodable`). */
  decode(tx: TxView, value: Value, key: Key, codec: Codec<any> | undefined = this.codec): A {
    if (codec === undefined || value.codec === codec) return value.decoded as A
    const reading = this.readingOf(tx, schemaNumberOf(value.bytes))
    if (reading?.how === "newer") newerReads.noteKey(tx, key)
    return this.#decodeAs(tx, reading, value, key, codec)
  }

  /** Like `decode`, for a value that the caller does not update: a later write of its key may replace all of it. */
  peek(tx: TxView, value: Value, key: Key): A {
    const { codec } = this
    if (codec === undefined || value.codec === codec) return value.decoded as A
    return this.#decodeAs(tx, this.readingOf(tx, schemaNumberOf(value.bytes)), value, key, codec)
  }

  /** How this process reads the values of a schema number. `undefined`: as they are. */
  readingOf(tx: TxView, number: number): Reading | undefined {
    const schemas = this.registration.schemasIn(tx.store)
    return number === schemas.number ? undefined : this.registration.reading(tx, schemas, number)
  }

  #decodeAs(tx: TxView, reading: Reading | undefined, value: Value, key: Key, codec: Codec<any>): A {
    if (reading === undefined) return this.#decodeBy(undefined, value, key, codec)
    if (reading.how === "refuse") throw reading.error(key)
    if (reading.how === "migrate") {
      if (this.#migrates !== undefined) throw notMigrated(key, this.#migrates)
      return this.#migrate(reading.migrations[0]!, value, key)
    }
    const decoded = this.#decodeBy(reading.read, value, key, codec)
    if (reading.how === "newer") newerReads.noteOrigin(decoded, { store: tx.store, codec, value })
    return decoded
  }

  #migrate(migration: PreparedMigration, value: Value, key: Key): A {
    return this.#rememberFor(value, key, () => this.convert(migration, this.decodeBy(migration.codec, value, key), key))
  }

  /** Runs a migration. Throws `StoreError` (`Undecodable`) if it throws, or if its result does not fit. */
  convert({ up }: PreparedMigration, old: unknown, key: Key): A {
    let migrated: unknown
    try {
      migrated = up(old)
    } catch (error) {
      throw undecodableValue(key, `the migration threw ${String(error)}`)
    }
    this.codec!.checkMigrated(migrated, key)
    return migrated as A
  }

  /** Returns an old value under the current schema, with its expiry time and its deliveries. */
  upgrade(tx: TxView, value: Value, key: Key): Value {
    const number = this.registerSchema(tx)
    const reading = this.readingOf(tx, schemaNumberOf(value.bytes))
    if (reading === undefined) return new Value(withSchemaNumber(value.bytes, number))
    const isConverted = reading.how === "migrate" && this.#migrates !== "onWhole"
    const current = isConverted ? this.#migrate(reading.migrations[0]!, value, key) : this.peek(tx, value, key)
    return withMetadataOf(this.#encodeAs(number, current, key, this.codec!), value)
  }

  /** Decodes a value with a codec, whatever its schema number is. */
  decodeBy(codec: Codec<any>, value: Value, key: Key): any {
    return this.#decodeBy(undefined, value, key, codec)
  }

  /** Returns the same result when an operation runs again for a codec, which knows its input by its identity. */
  remember<B>(id: string, make: () => B): B {
    return this.#codecEffects === undefined ? make() : this.#codecEffects.remember(id, make)
  }

  #rememberFor<B>(value: Value, key: Key, make: () => B): B {
    return this.#codecEffects === undefined ? make() : this.remember(`${key}\xff${fromBytes(value.bytes)}`, make)
  }

  /**
   * Decodes a field that has a codec of its own. Throws `StoreError` (`Undecodable`) if only a newer version of the
   * application has one.
   */
  decodeField(tx: TxView, value: Value, key: Key, codec: Codec<any> | undefined): any {
    if (codec !== undefined) return this.decode(tx, value, key, codec)
    const message = `This process does not know ${format(key)}, which a newer one has written. It is unchanged`
    throw undecodable(message, { key: format(key) })
  }

  #decodeBy(reader: ValueReader | undefined, value: Value, key: Key, codec: Codec<any>): A {
    const read = () => (reader === undefined ? codec.decode(value, key) : reader(value, key, codec))
    return (this.#codecEffects === undefined ? read() : this.#codecEffects.decode(codec, value, key, read)) as A
  }

  /**
   * Copies the initial value, which is not stored, so that a caller can't change it for others. Throws `StoreError`
   * (`InvalidInput`), which names `key`.
   */
  copyInitial(initial: A, key: Key, codec: Codec<any> = this.codec!): A {
    if (typeof initial !== "object" || initial === null) return initial
    return this.#decodeBy(undefined, this.#encodeAs(0, initial, key, codec), key, codec)
  }

  /** Like `peek`, or returns why this process cannot read the value. Throws all errors other than `Undecodable`. */
  tryDecode(tx: TxView, value: Value, key: Key): Result.Result<A, StoreError> {
    return tryRead(() => this.peek(tx, value, key))
  }

  /** Like `tryDecode`, for a value that was read at `version`, outside this transaction. */
  tryDecodeAt(tx: TxView, value: Value, key: Key, version: Version): Result.Result<A, StoreError> {
    return tryRead(() => {
      this.registration.checkSchemaOf(tx, value, key, version)
      return this.peek(tx, value, key)
    })
  }

  /** Decodes the value of a key, if there is one that has not expired. */
  read(tx: TxView, key: Key): Option.Option<A> {
    const value = this.getLive(tx, key)
    return value === undefined ? Option.none() : Option.some(this.decode(tx, value, key))
  }

  /** What a write returns of the value that it replaces or removes. A value that does not decode must not stop it. */
  readable(tx: TxView, stored: Value | undefined, key: Key): Option.Option<A> {
    const live = this.unlessExpired(tx, stored)
    return live === undefined ? Option.none() : Result.getSuccess(this.tryDecode(tx, live, key))
  }

  /**
   * Sets an item without an expiry time, in a map without indexes, and does not read it. If the old one had an expiry
   * time, its cell in the expiry index stays until then.
   */
  overwrite(tx: TxView, key: Key, value: Value): void {
    tx.setCounted(key, value, this.sizeKey)
  }

  /**
   * Writes an item of a map or set. `stored` is the current value of its cell, expired or not. An item with an expiry
   * time also has a cell in an index ordered by expiry time. Writers add to the number of items without reading it, so
   * they don't conflict.
   */
  write(
    tx: TxView,
    key: Key,
    stored: Value | undefined,
    value: Value,
    expiry: number | undefined,
    by?: ChangedBy
  ): void {
    this.beforeChange?.(tx, key, stored, value, by)
    if (stored === undefined) tx.add(this.sizeKey, 1)
    tx.set(key, expiry === undefined ? value : withExpiry(value, expiry))
    // An update that keeps the expiry time leaves the index alone.
    if (stored !== undefined && expiryOf(stored) === expiry) return
    if (stored !== undefined) this.#removeExpiryEntry(tx, key, stored)
    if (expiry === undefined) return
    tx.set(this.expiryKey(expiry, key), presenceMarker)
    tx.scheduleEviction(this.expiring!, expiry, "ownWrite")
  }

  /** Removes an item of a map or set. */
  remove(tx: TxView, key: Key, stored: Value): void {
    this.beforeChange?.(tx, key, stored, undefined)
    this.#removeExpiryEntry(tx, key, stored)
    tx.delete(key, stored)
    tx.add(this.sizeKey, -1)
  }

  #removeExpiryEntry(tx: TxView, key: Key, stored: Value): void {
    const expiry = expiryOf(stored)
    if (expiry !== undefined) tx.delete(this.expiryKey(expiry, key), presenceMarker)
  }

  /** Decodes or encodes many values. Codecs that need effects run together. */
  convertAll<B, C>(items: ReadonlyArray<B>, convert: (item: B) => C): ReadonlyArray<C> {
    return this.#codecEffects === undefined ? items.map(convert) : this.#codecEffects.convertAll(items, convert)
  }

  /**
   * Calls the user's function. An operation that runs again for a codec does not call it again. An operation can have
   * one such call.
   */
  callOnce<B, C>(f: (given: B) => C, given: B): C {
    return this.#codecEffects === undefined ? f(given) : this.#codecEffects.callOnce(f, given)
  }

  /**
   * The expiry time of a value set now, or `undefined` if it lives forever. Throws `StoreError` (`InvalidInput`) if the
   * time to live is not a duration.
   */
  expiry(tx: TxView, timeToLive: Duration.Input | undefined): number | undefined {
    const millis = timeToLive === undefined ? this.timeToLiveMillis : millisOf("A time to live", timeToLive)
    return millis === Number.POSITIVE_INFINITY ? undefined : tx.nowMillis() + millis
  }

  /** The expiry time after an update: that of the replaced value, unless the update has a time to live. */
  expiryAfterUpdate(tx: TxView, before: Value | undefined, timeToLive: Duration.Input | undefined): number | undefined {
    return before === undefined || timeToLive !== undefined ? this.expiry(tx, timeToLive) : expiryOf(before)
  }

  /** The key of an item in the expiry index: `(name, false, expiry, key)`. */
  expiryKey(expiry: number, key: Key): Key {
    return this.index + encodePart(expiry) + key.slice(this.items.length)
  }

  /** The value of a key, or `undefined` if it is absent or expired. */
  getLive(tx: TxView, key: Key): Value | undefined {
    return this.unlessExpired(tx, tx.get(key))
  }

  /** The given value, or `undefined` if it has expired. */
  unlessExpired(tx: TxView, value: Value | undefined): Value | undefined {
    return value === undefined || expiryOf(value) === undefined || !this.isExpired(tx, value) ? value : undefined
  }

  /** Whether a value has expired. If so, schedules its removal. */
  isExpired(tx: TxView, value: Value): boolean {
    if (!isExpiredNow(tx, value)) return false
    if (this.expiring !== undefined) tx.scheduleEviction(this.expiring, expiryOf(value)!, "foreignWrite")
    return true
  }
}

/**
 * Whether a value has expired by the clock of this attempt. If not, a waiting attempt wakes at the expiry time. Reads
 * the clock only for values with an expiry time.
 */
export const isExpiredNow = (tx: TxView, value: Value): boolean => {
  const expiry = expiryOf(value)
  if (expiry === undefined) return false
  if (expiry <= tx.nowMillis()) return true
  tx.wakeAt(expiry)
  return false
}

/** Returns the result, or why this process cannot read it. Throws all errors other than `Undecodable`. */
export const tryRead = <A>(read: () => A): Result.Result<A, StoreError> => {
  try {
    return Result.succeed(read())
  } catch (error) {
    if (StoreError.is(error) && error.reason._tag === "Undecodable") return Result.fail(error)
    throw error
  }
}

const notMigrated = (key: Key, migrates: "onWhole" | "onRewrite"): StoreError => {
  const advice =
    migrates === "onRewrite"
      ? "Stop the old process, and run Migrations.migrate"
      : "A migration converts only the whole object, not this part alone. Set the part again, or reset the object"
  const message = `The value of ${format(key)} was written by an old process. It is unchanged. ${advice}`
  return undecodable(message, { key: format(key) })
}

/** Makes the codec for a collection's values. */
export const codecOf = <S extends Schema.Constraint>(schema: S, isSynchronous = false): Codec<S["Type"]> =>
  new Codec(schema, isSynchronous)
