/**
 * Encodes and decodes the values of one collection. Each stored value has the number of the schema that it was written
 * under. So a value may need a migration, or may come from a newer version of the application (`newerValues.ts`).
 *
 * | method | how it differs from `decode` |
 * | --- | --- |
 * | `decodeUntracked` | a later write of the key replaces the value, instead of updating it |
 * | `decodeOrError` | untracked, and returns `Undecodable` instead of throwing it |
 * | `decodePastOrError` | like `decodeOrError`, for a value that was read outside the transaction |
 * | `decodeKnownField` | throws if this process has no codec for the field |
 * | `decodeIgnoringSchema` | uses the given codec, whatever the value's schema number is |
 */
import * as Result from "effect/Result"
import { undecodable } from "../backend/errors.ts"
import { StoreError } from "../backend/StoreError.ts"
import type { Version } from "../core/commits/Version.ts"
import { fromBytes, type Key } from "../core/keys/Key.ts"
import { format } from "../core/keys/KeyDecode.ts"
import { Value } from "../core/values/Value.ts"
import { schemaNumberOf, withSchemaNumber } from "../core/values/ValueCodec.ts"
import { hasSameContent, withMetadataOf, withoutMetadata } from "../core/values/ValueMetadata.ts"
import type { TxView } from "../transaction/run/TxView.ts"
import { type Codec, undecodableValue } from "./Codec.ts"
import { CodecEffects } from "./CodecEffects.ts"
import type { Reading } from "./Comparison.ts"
import type { PreparedMigration } from "./Migration.ts"
import { newerReads, type ValueReader, wouldLoseFields } from "./newerValues.ts"
import type { Registration } from "./SchemaRegistry.ts"

/**
 * When migrations run, if not at each read of a value. `onWhole`: a migration converts an object of many cells
 * (`collections/base/Parts.ts`). `onRewrite`: only `Migrations.migrate` converts, because the stored form of a value
 * decides where a search finds it.
 */
export type Migrates = "onWhole" | "onRewrite"

export class CollectionValues<A> {
  /** Defined if the Schema needs services or may suspend, so that its codec must run as an effect. */
  readonly effects: CodecEffects | undefined
  readonly #registration: Registration
  readonly #codec: Codec<A> | undefined
  readonly #migrates: Migrates | undefined

  constructor(registration: Registration, codec: Codec<A> | undefined, migrates: Migrates | undefined) {
    this.effects = codec?.mayNeedEffect === true ? new CodecEffects() : undefined
    this.#registration = registration
    this.#codec = codec
    this.#migrates = migrates
  }

  // Schema numbers ---------------------------------------------------------------------------------------------------

  /**
   * Returns the schema number for new values, and registers the schema at the first write. An operation that writes
   * without `encode` must call this first.
   */
  registerSchema(tx: TxView): number {
    const schemas = this.#registration.schemasIn(tx.store)
    return schemas.number ?? this.#registration.register(tx, schemas)
  }

  /** Returns how this process reads the values of a schema number, or `undefined` if its own codec reads them. */
  readingOf(tx: TxView, number: number): Reading | undefined {
    const schemas = this.#registration.schemasIn(tx.store)
    return number === schemas.number ? undefined : this.#registration.reading(tx, schemas, number)
  }

  // Encoding ---------------------------------------------------------------------------------------------------------

  /**
   * Encodes a value to be written at `key`. Throws `StoreError`: `InvalidInput`, or `Undecodable` if the write is an
   * update that would lose a field of a newer version of the application.
   */
  encode(tx: TxView, input: unknown, key: Key, codec: Codec<any> = this.#codec!): Value {
    const encoded = this.#encodeAs(this.registerSchema(tx), input, key, codec)
    return newerReads.isAny ? this.#keepNewFields(tx, input, encoded, key, codec) : encoded
  }

  #encodeAs(schemaNumber: number, input: unknown, key: Key, codec: Codec<any>): Value {
    return this.effects === undefined
      ? codec.encode(input, schemaNumber, key)
      : this.effects.encode(codec, input, schemaNumber, key)
  }

  /**
   * A newer version of the application may have stored fields that this process can't see. Encoding what this process
   * has decoded would drop them. So if the caller writes a decoded object back unchanged, under any key, the original
   * bytes are written. Any other write of a key that the transaction has read fails if it would drop such a field.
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

  /** Throws `StoreError` (`Undecodable`) if a stored value has a field that this process can't see. */
  checkComplete(tx: TxView, value: Value, key: Key, codec: Codec<any> = this.#codec!): void {
    const number = schemaNumberOf(value.bytes)
    if (this.readingOf(tx, number)?.how !== "newer") return
    if (!hasSameContent(this.#knownPart(value, key, codec), value)) throw wouldLoseFields(key, number)
  }

  /** Returns what would be left of a newer version's value if this process decoded it and encoded it again. */
  #knownPart(value: Value, key: Key, codec: Codec<any>): Value {
    const decoded = this.#rememberFor(value, key, () => this.#runCodec(undefined, new Value(value.bytes), key, codec))
    return this.#encodeAs(0, decoded, key, codec)
  }

  /**
   * For a caller that has read `stored` in an earlier transaction, and now writes an update of it. This transaction has
   * not decoded the value, so the write would count as a replacement. This makes it count as an update.
   */
  beginUpdate(tx: TxView, stored: Value, key: Key): void {
    if (stored.codec === this.#codec || this.readingOf(tx, schemaNumberOf(stored.bytes))?.how !== "newer") return
    if (Result.isSuccess(this.decodeOrError(tx, stored, key))) newerReads.noteKey(tx, key)
  }

  /** Encodes an old value under the current schema. Keeps its expiry time and its count of deliveries. */
  reencode(tx: TxView, value: Value, key: Key): Value {
    const number = this.registerSchema(tx)
    const reading = this.readingOf(tx, schemaNumberOf(value.bytes))
    if (reading === undefined) return new Value(withSchemaNumber(value.bytes, number))
    const current =
      reading.how === "migrate" && this.#migrates !== "onWhole"
        ? this.#decodeAndMigrate(reading.migrations[0]!, value, key)
        : this.decodeUntracked(tx, value, key)
    return withMetadataOf(this.#encodeAs(number, current, key, this.#codec!), value)
  }

  /**
   * Returns a copy of a collection's initial value. All readers get that value until one is stored, so a caller could
   * otherwise change it for the others. Throws `StoreError` (`InvalidInput`), which names `key`.
   */
  copyInitial(initial: A, key: Key, codec: Codec<any> = this.#codec!): A {
    if (typeof initial !== "object" || initial === null) return initial
    return this.#runCodec(undefined, this.#encodeAs(0, initial, key, codec), key, codec)
  }

  // Decoding ---------------------------------------------------------------------------------------------------------

  /**
   * Decodes the value of `key`, whichever schema it was written under. If the transaction then writes the key, that
   * counts as an update, which must keep the fields of newer versions. Throws `StoreError` (`Undecodable`).
   */
  decode(tx: TxView, value: Value, key: Key, codec: Codec<any> | undefined = this.#codec): A {
    if (codec === undefined || value.codec === codec) return value.decoded as A
    const reading = this.readingOf(tx, schemaNumberOf(value.bytes))
    if (reading?.how === "newer") newerReads.noteKey(tx, key)
    return this.#decodeByReading(tx, reading, value, key, codec)
  }

  /** Like `decode`, for a value that the caller does not update. A later write of the key may replace all its fields. */
  decodeUntracked(tx: TxView, value: Value, key: Key): A {
    const codec = this.#codec
    if (codec === undefined || value.codec === codec) return value.decoded as A
    return this.#decodeByReading(tx, this.readingOf(tx, schemaNumberOf(value.bytes)), value, key, codec)
  }

  /** Like `decodeUntracked`, but returns an `Undecodable` error. Throws all other errors. */
  decodeOrError(tx: TxView, value: Value, key: Key): Result.Result<A, StoreError> {
    return tryRead(() => this.decodeUntracked(tx, value, key))
  }

  /** Like `decodeOrError`, for a value that was read at `version`, outside this transaction. */
  decodePastOrError(tx: TxView, value: Value, key: Key, version: Version): Result.Result<A, StoreError> {
    return tryRead(() => {
      this.#registration.checkSchemaOf(tx, value, key, version)
      return this.decodeUntracked(tx, value, key)
    })
  }

  /**
   * Decodes a field that has a cell and a codec of its own. `codec` is `undefined` for a field that only a newer version
   * of the application knows. Then this throws `StoreError` (`Undecodable`).
   */
  decodeKnownField(tx: TxView, value: Value, key: Key, codec: Codec<any> | undefined): any {
    if (codec !== undefined) return this.decode(tx, value, key, codec)
    const message = `This process does not know ${format(key)}, which a newer one has written. It is unchanged`
    throw undecodable(message, { key: format(key) })
  }

  /** Decodes a value with the given codec, such as that of a migration. Ignores the value's schema number. */
  decodeIgnoringSchema(codec: Codec<any>, value: Value, key: Key): any {
    return this.#runCodec(undefined, value, key, codec)
  }

  #decodeByReading(tx: TxView, reading: Reading | undefined, value: Value, key: Key, codec: Codec<any>): A {
    if (reading === undefined) return this.#runCodec(undefined, value, key, codec)
    if (reading.how === "refuse") throw reading.error(key)
    if (reading.how === "migrate") {
      if (this.#migrates !== undefined) throw notMigrated(key, this.#migrates)
      return this.#decodeAndMigrate(reading.migrations[0]!, value, key)
    }
    const decoded = this.#runCodec(reading.read, value, key, codec)
    if (reading.how === "newer") newerReads.noteOrigin(decoded, { store: tx.store, codec, value })
    return decoded
  }

  #decodeAndMigrate(migration: PreparedMigration, value: Value, key: Key): A {
    return this.#rememberFor(value, key, () =>
      this.runMigration(migration, this.decodeIgnoringSchema(migration.codec, value, key), key)
    )
  }

  /** Converts a decoded value. Throws `StoreError` (`Undecodable`) if the migration throws, or its result does not fit. */
  runMigration({ up }: PreparedMigration, old: unknown, key: Key): A {
    let migrated: unknown
    try {
      migrated = up(old)
    } catch (error) {
      throw undecodableValue(key, `the migration threw ${String(error)}`)
    }
    this.#codec!.checkMigrated(migrated, key)
    return migrated as A
  }

  #runCodec(reader: ValueReader | undefined, value: Value, key: Key, codec: Codec<any>): A {
    const read = () => (reader === undefined ? codec.decode(value, key) : reader(value, key, codec))
    return (this.effects === undefined ? read() : this.effects.decode(codec, value, key, read)) as A
  }

  // Codecs that run as effects. The operation stops for such a codec, and then runs again (`CodecEffects.ts`). ---------

  /** Decodes or encodes many values. The operation stops once for all their codecs, not once for each. */
  convertAll<B, C>(items: ReadonlyArray<B>, convert: (item: B) => C): ReadonlyArray<C> {
    return this.effects === undefined ? items.map(convert) : this.effects.convertAll(items, convert)
  }

  /** Calls the user's function, and not again when the operation runs again. An operation can have one such call. */
  callOnce<B, C>(f: (given: B) => C, given: B): C {
    return this.effects === undefined ? f(given) : this.effects.callOnce(f, given)
  }

  /**
   * Returns the same object for `id` each time the operation runs. The result of a codec is found by the identity of its
   * input. With a new object in each run, the operation would stop for the codec for ever.
   */
  remember<B>(id: string, make: () => B): B {
    return this.effects === undefined ? make() : this.effects.remember(id, make)
  }

  #rememberFor<B>(value: Value, key: Key, make: () => B): B {
    return this.effects === undefined ? make() : this.remember(`${key}\xff${fromBytes(value.bytes)}`, make)
  }
}

/** Returns the result of `read`, or the `Undecodable` error that it throws. Throws all other errors. */
export const tryRead = <A>(read: () => A): Result.Result<A, StoreError> => {
  try {
    return Result.succeed(read())
  } catch (error) {
    if (StoreError.is(error) && error.reason._tag === "Undecodable") return Result.fail(error)
    throw error
  }
}

const notMigrated = (key: Key, migrates: Migrates): StoreError => {
  const advice =
    migrates === "onRewrite"
      ? "Stop the old process, and run Migrations.migrate"
      : "A migration converts only the whole object, not this part alone. Set the part again, or reset the object"
  const message = `The value of ${format(key)} was written by an old process. It is unchanged. ${advice}`
  return undecodable(message, { key: format(key) })
}
