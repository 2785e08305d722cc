/**
 * The base of all collections, such as `DMap` and `DQueue`. It has the name, the prefix of the keys in the store, the
 * codecs and the registered schema. Each kind adds its own methods.
 */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import type * as Schema from "effect/Schema"
import { Codec } from "./schema/Codec.ts"
import { CodecEffects } from "./schema/CodecEffects.ts"
import { deadlineOf, withDeadline } from "../core/values/ValueMetadata.ts"
import type { Key } from "../core/keys/Key.ts"
import { encode, encodePart } from "../core/keys/KeyCodec.ts"
import { format } from "../core/keys/KeyDecode.ts"
import { Value } from "../core/values/Value.ts"
import { encodeString, schemaNumberOf } from "../core/values/ValueCodec.ts"
import type { ExpiringCollection } from "../transaction/engine/Evictor.ts"
import * as Operation from "../transaction/run/Operation.ts"
import type { Opening } from "../transaction/run/OperationSpec.ts"
import type { StoreKey } from "../transaction/engine/StoreKey.ts"
import type { TxView } from "../transaction/run/TxView.ts"
import type { KeyOf } from "./schema/Key.ts"
import { type Migration, Registration, type ValueReader } from "./schema/SchemaRegistry.ts"
import { Store } from "../transaction/Store.ts"
import { make as storeError, StoreError, Unavailable, Undecodable } from "../backend/StoreError.ts"
import { millisOf } from "../transaction/run/durations.ts"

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
   * collection's time to live. An update keeps the deadline of the value that it replaces.
   */
  readonly timeToLive?: Duration.Input | undefined
}

/** Thrown if an operation must first index more entries than fit into one transaction. */
export const outdatedIndex = storeError(
  new Unavailable({
    message: "Other programs have changed more entries than this one has indexed. Nothing was written. Try again"
  })
)

/** The value of index cells. Only their presence matters. */
export const presenceMarker = new Value(encodeString("", 0))

export interface CollectionOptions<A> {
  readonly name: string
  readonly kind: string
  readonly store?: StoreKey<any> | undefined
  readonly key?: KeyOf<any> | undefined
  readonly value?: Codec<A> | undefined
  readonly timeToLive?: Duration.Input | undefined
  readonly migrations?: ReadonlyArray<Migration<any, unknown>> | undefined
}

/** A collection without the methods of its kind. */
export class Collection<A> {
  readonly name: string
  readonly store: StoreKey<any>
  /** `(name, true)`: items. */
  readonly items: Key
  /** `(name, false)`: indexes. */
  readonly index: Key
  /** `(name, null)`: counters. */
  readonly meta: Key
  /** The counter of the items of a map or set. */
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
    | ((tx: TxView, at: Key, before: Value | undefined, after: Value | undefined, isImport?: boolean) => void)
    | undefined = undefined
  /** Runs when an operation has thrown `outdatedIndex`. Then the operation runs again. */
  catchUpIndexes: Effect.Effect<void, StoreError, any> | undefined = undefined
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
    this.timeToLiveMillis = timeToLiveMillisOf(options.timeToLive ?? Number.POSITIVE_INFINITY)
    this.#codecEffects = options.value?.mayNeedEffect === true ? new CodecEffects() : undefined
    this.registration = new Registration({
      name,
      kind,
      store: this.store,
      key: key?.shape,
      codec: options.value,
      migrations: options.migrations
    })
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
  operation<B>(label: string, run: (tx: TxView) => B): Effect.Effect<B, StoreError, any> {
    const { catchUpIndexes } = this
    if (this.#codecEffects !== undefined) return this.#codecEffects.operation(this.store, label, run, this.opening)
    const operation = Operation.make(this.store, label, run, this.opening)
    if (catchUpIndexes === undefined) return operation
    const again = () => Effect.andThen(catchUpIndexes, this.operation(label, run))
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

  /** Encodes a value to be written at `key`. Throws `StoreError` (`InvalidInput`). */
  encode(tx: TxView, input: unknown, key: Key, codec: Codec<any> = this.codec!): Value {
    return this.#encodeAs(this.registerSchema(tx), input, key, codec)
  }

  #encodeAs(schemaNumber: number, input: unknown, key: Key, codec: Codec<any>): Value {
    return this.#codecEffects === undefined
      ? codec.encode(input, schemaNumber, key)
      : this.#codecEffects.encode(codec, input, schemaNumber, key)
  }

  /** Decodes the value of `key`, whichever schema it was written under. Throws `StoreError` (`Undecodable`). */
  decode(tx: TxView, value: Value, key: Key, codec: Codec<any> | undefined = this.codec): A {
    if (codec === undefined || value.codec === codec) return value.decoded as A
    const schemas = this.registration.schemasIn(tx.store)
    const number = schemaNumberOf(value.bytes)
    const reader = number === schemas.number ? undefined : this.registration.reader(tx, schemas, number)
    return this.#decodeBy(reader, value, key, codec)
  }

  /** Decodes a field that has a codec of its own. Throws `StoreError` (`Undecodable`) if only a newer program has one. */
  decodeField(tx: TxView, value: Value, key: Key, codec: Codec<any> | undefined): any {
    if (codec !== undefined) return this.decode(tx, value, key, codec)
    const message = `This program does not know ${format(key)}, which a newer one has written. It is unchanged`
    throw storeError(new Undecodable({ message, key: format(key) }))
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

  /** Decodes a value, or returns why this program cannot read it. Throws all errors other than `Undecodable`. */
  tryDecode(tx: TxView, value: Value, key: Key): Result.Result<A, StoreError> {
    return tryRead(() => this.decode(tx, value, key))
  }

  /** Decodes the value of a key, if there is one that has not expired. */
  read(tx: TxView, key: Key): Option.Option<A> {
    const value = this.getLive(tx, key)
    return value === undefined ? Option.none() : Option.some(this.decode(tx, value, key))
  }

  /** Sets an item of a map, and returns the value that it replaces, unless that has expired. */
  replace(tx: TxView, key: Key, input: A, timeToLive: Duration.Input | undefined): Option.Option<A> {
    const stored = tx.get(key)
    const value = this.encode(tx, input, key)
    const live = this.unlessExpired(tx, stored)
    // A value that does not decode can still be replaced.
    const before = live === undefined ? Option.none() : Result.getSuccess(this.tryDecode(tx, live, key))
    this.write(tx, key, stored, value, this.deadline(tx, timeToLive))
    return before
  }

  /**
   * Writes an item of a map or set. `stored` is the current value of its cell, expired or not. An item with a deadline
   * also has a cell in an index ordered by deadline. Writers add to the number of items without reading it, so they
   * don't conflict.
   */
  write(
    tx: TxView,
    key: Key,
    stored: Value | undefined,
    value: Value,
    deadline: number | undefined,
    isImport = false
  ): void {
    this.beforeChange?.(tx, key, stored, value, isImport)
    if (stored === undefined) tx.add(this.sizeKey, 1)
    tx.set(key, deadline === undefined ? value : withDeadline(value, deadline))
    // An update that keeps the deadline leaves the index alone.
    if (stored !== undefined && deadlineOf(stored) === deadline) return
    if (stored !== undefined) this.#removeExpiryEntry(tx, key, stored)
    if (deadline === undefined) return
    tx.set(this.expiryKey(deadline, key), presenceMarker)
    tx.scheduleEviction(this.expiring!, deadline, "ownWrite")
  }

  /** Removes an item of a map or set. */
  remove(tx: TxView, key: Key, stored: Value): void {
    this.beforeChange?.(tx, key, stored, undefined)
    this.#removeExpiryEntry(tx, key, stored)
    tx.delete(key, stored)
    tx.add(this.sizeKey, -1)
  }

  #removeExpiryEntry(tx: TxView, key: Key, stored: Value): void {
    const deadline = deadlineOf(stored)
    if (deadline !== undefined) tx.delete(this.expiryKey(deadline, key), presenceMarker)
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
   * The deadline of a value set now, or `undefined` if it lives forever. Throws `StoreError` (`InvalidInput`) if the
   * time to live is not a duration.
   */
  deadline(tx: TxView, timeToLive: Duration.Input | undefined): number | undefined {
    const millis = timeToLive === undefined ? this.timeToLiveMillis : timeToLiveMillisOf(timeToLive)
    return millis === Number.POSITIVE_INFINITY ? undefined : tx.nowMillis() + millis
  }

  /** The deadline after an update: that of the replaced value, unless the update has a time to live. */
  deadlineAfterUpdate(
    tx: TxView,
    before: Value | undefined,
    timeToLive: Duration.Input | undefined
  ): number | undefined {
    return before === undefined || timeToLive !== undefined ? this.deadline(tx, timeToLive) : deadlineOf(before)
  }

  /** The key of an item in the expiry index: `(name, false, deadline, key)`. */
  expiryKey(deadline: number, key: Key): Key {
    return this.index + encodePart(deadline) + key.slice(this.items.length)
  }

  /** The value of a key, or `undefined` if it is absent or expired. */
  getLive(tx: TxView, key: Key): Value | undefined {
    return this.unlessExpired(tx, tx.get(key))
  }

  /** The given value, or `undefined` if it has expired. */
  unlessExpired(tx: TxView, value: Value | undefined): Value | undefined {
    return value === undefined || deadlineOf(value) === undefined || !this.isExpired(tx, value) ? value : undefined
  }

  /** Whether a value has expired. If so, schedules its removal. */
  isExpired(tx: TxView, value: Value): boolean {
    if (!isExpiredNow(tx, value)) return false
    if (this.expiring !== undefined) tx.scheduleEviction(this.expiring, deadlineOf(value)!, "foreignWrite")
    return true
  }
}

/**
 * Whether a value has expired by the clock of this attempt. If not, a waiting attempt wakes at the deadline. Reads the
 * clock only for values with a deadline.
 */
export const isExpiredNow = (tx: TxView, value: Value): boolean => {
  const deadline = deadlineOf(value)
  if (deadline === undefined) return false
  if (deadline <= tx.nowMillis()) return true
  tx.wakeAt(deadline)
  return false
}

/** Returns the result, or why this program cannot read it. Throws all errors other than `Undecodable`. */
export const tryRead = <A>(read: () => A): Result.Result<A, StoreError> => {
  try {
    return Result.succeed(read())
  } catch (error) {
    if (error instanceof StoreError && error.reason._tag === "Undecodable") return Result.fail(error)
    throw error
  }
}

const timeToLiveMillisOf = (timeToLive: Duration.Input): number => millisOf("A time to live", timeToLive)

/** Makes the codec for a collection's values. */
export const codecOf = <S extends Schema.Constraint>(schema: S, isSynchronous = false): Codec<S["Type"]> =>
  new Codec(schema, isSynchronous)
