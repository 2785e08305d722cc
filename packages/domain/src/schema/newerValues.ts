/**
 * Lets an application read values that a newer release has written, which may have optional fields that the application
 * does not know. It reads them without these fields. Writing such a value back would silently lose the fields. So these
 * reads are remembered, and `CollectionValues.encode` either keeps the fields or refuses the update.
 */
import { undecodable } from "../backend/errors.ts"
import type { StoreError } from "../backend/StoreError.ts"
import type { Key } from "../core/keys/Key.ts"
import { format } from "../core/keys/KeyDecode.ts"
import { fits, type Numbered, withoutNewFields } from "../core/values/Lineage.ts"
import { equal, type Shape } from "../core/values/Shape.ts"
import { Value } from "../core/values/Value.ts"
import type { TxView } from "../transaction/run/TxView.ts"
import { Codec } from "./Codec.ts"
import { restoreSchema } from "./restoreSchema.ts"
import { sharedByCopies } from "../backend/copies.ts"

/** Reads values of one schema number. `codec` is the collection's own. */
export type ValueReader = (value: Value, key: Key, codec: Codec<any>) => unknown

/**
 * Makes the reader for the values of a newer schema. `read` is `undefined` if the same bytes could mean another value
 * under this application's Schema. `isComplete` says that `read` accepts every value.
 */
export const newerReader = (
  stored: Numbered,
  own: Shape,
  refuse: (key: Key) => StoreError
): { readonly read: ValueReader | undefined; readonly isComplete: boolean } => {
  // Decodes a copy of the value. The codec would cache its result in the original. A later read would then return that
  // result at once, and `newerReads` would not learn of that read.
  const decode: ValueReader = (value, key, codec) => codec.decode(new Value(value.bytes), key)
  const known = withoutNewFields(stored.shape, own)
  // The new fields must not change how the known fields are laid out in the bytes. If they do, no value can be read.
  if (!fits(known, stored.shape)) return { read: undefined, isComplete: false }
  if (fits(known, own)) return { read: decode, isComplete: true }
  if (!fits(own, known)) return { read: undefined, isComplete: false }
  // A known field has become wider in the newer schema, and the codec may silently drop what it does not expect there.
  // So each value is tested: without its new fields, decoding and encoding it must give the same bytes again.
  const withoutNew = equal(known, stored.shape) ? undefined : transcoderOf(known, stored.number)
  const read: ValueReader = (value, key, codec) => {
    const rest = withoutNew !== undefined && equal(codec.shape, own) ? withoutNew(value, key) : value
    if (!codec.isLossless(rest, stored.number, key)) throw refuse(key)
    return decode(value, key, codec)
  }
  return { read, isComplete: false }
}

/**
 * Returns a function that encodes a value again with only the fields of `shape`. If that fails, the function returns
 * the value unchanged.
 */
const transcoderOf = (shape: Shape, number: number) => {
  let codec: Codec<unknown> | undefined
  return (value: Value, key: Key): Value => {
    try {
      codec ??= new Codec(restoreSchema(shape, "bounded").schema, true)
      return codec.encode(codec.decode(new Value(value.bytes), key), number, key)
    } catch {
      return value
    }
  }
}

/** The stored value from which an object was decoded, with its store and codec. */
export interface Origin {
  readonly store: object
  readonly codec: Codec<any>
  readonly value: Value
}

/**
 * What this process has read of values with newer schemas. All handles share this, because two handles may name the
 * same collection.
 */
class NewerReads {
  /** Whether this process has read any such value. Until then, writes skip all these checks. */
  isAny = false
  readonly origins = new WeakMap<object, Origin>()
  readonly #keysByAttempt = new WeakMap<object, Set<Key>>()

  /** Records what a value of a newer schema was decoded to. */
  noteOrigin(decoded: unknown, origin: Origin): void {
    this.isAny = true
    if (typeof decoded === "object" && decoded !== null) this.origins.set(decoded, origin)
  }

  /** Records that a transaction has seen the value of a key. A later write of that key is an update. */
  noteKey(tx: TxView, key: Key): void {
    this.isAny = true
    const { root } = tx
    this.#keysByAttempt.set(root, (this.#keysByAttempt.get(root) ?? new Set<Key>()).add(key))
  }

  hasKey(tx: TxView, key: Key): boolean {
    return this.isAny && this.#keysByAttempt.get(tx.root)?.has(key) === true
  }
}

export const newerReads = sharedByCopies("newerReads", () => new NewerReads())

export const wouldLoseFields = (key: Key, number: number): StoreError =>
  undecodable(
    `The value of ${format(key)} has a field of a newer version of the application (schema number ${number}), which this update would lose. ` +
      "Nothing was written. Update it with the newer version. To discard the field, remove the value, or set it without reading it first",
    { key: format(key), newerSchema: number }
  )
