/**
 * Lets an application read values that a newer release has written. The application may see only a part of such a
 * value: it skips optional fields that it does not know, and a reverse migration may drop anything. Writing what it has
 * seen would silently lose the rest. So these reads are remembered, and `CollectionValues.encode` preserves the rest or
 * refuses the write.
 */
import * as Context from "effect/Context"
import { sharedByCopies } from "../../backend/copies.ts"
import { undecodable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Key } from "../../core/keys/Key.ts"
import { atKey, formatEntry } from "../../core/keys/KeyDecode.ts"
import { isCompatible, type Numbered, withoutNewFields } from "../../core/values/ShapeOrder.ts"
import { equal, type Shape } from "../../core/values/Shape.ts"
import { Value } from "../../core/values/Value.ts"
import { hasSameContent } from "../../core/values/ValueMetadata.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { Codec } from "./Codec.ts"
import type { Visibility } from "./replay.ts"
import { restoreSchema } from "./restoreSchema.ts"
import type { SchemaContext } from "./synchronous.ts"

/** The attempts that have read a value of which this process sees only a part. */
export const partialReaders: WeakSet<object> = sharedByCopies("partialReaders", () => new WeakSet())

/** Reads values of one schema number. `codec` is the collection's own. */
export type ValueReader = (value: Value, key: Key, codec: Codec<any>, context: SchemaContext) => unknown

/** How an application reads the values of a newer schema. */
export interface NewerReading {
  readonly how: "newer"
  readonly shape: Shape
  readonly read: ValueReader
  /** Set if only some values can be read. Throws `StoreError` (`Undecodable`) for the others. */
  readonly check?: (value: Value, key: Key, codec: Codec<any>, visibilityOf: (value: Value) => Visibility) => void
}

/** Returns `undefined` if the same bytes could mean another value under this application's Schema. */
export const newerReading = (
  stored: Numbered,
  own: Shape,
  refuse: (key: Key) => StoreError
): NewerReading | undefined => {
  // Decodes a copy of the value. The codec would cache its result in the original. A later read would then return that
  // result immediately, and `newerReads` would not learn of that read.
  const read: ValueReader = (value, key, codec, context) => codec.decode(new Value(value.bytes), key, context)
  const reading: NewerReading = { how: "newer", shape: stored.shape, read }
  const known = withoutNewFields(stored.shape, own)
  // The new fields must not change how the known fields are laid out in the bytes. If they do, no value can be read.
  if (!isCompatible(known, stored.shape)) return undefined
  if (isCompatible(known, own)) return reading
  if (!isCompatible(own, known)) return undefined
  // A known field has become wider in the newer schema, and the codec may silently drop what it does not expect there.
  // So each value is tested: without its new fields, the codec must see all of it.
  const withoutNew = equal(known, stored.shape) ? undefined : transcoderOf(known, stored.number)
  return {
    ...reading,
    check: (value, key, codec, visibilityOf) => {
      const rest = withoutNew !== undefined && equal(codec.shape, own) ? withoutNew(value, key) : value
      const visibility = visibilityOf(rest)
      if (visibility !== "whole") throw visibility === "part" ? refuse(key) : mayLoseParts(key, stored.number)
    }
  }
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
      // A restored Schema has none of the application's transformations.
      const context = Context.empty()
      return codec.encode(codec.decode(new Value(value.bytes), key, context), number, key, context)
    } catch {
      return value
    }
  }
}

/** The stored value from which an object was decoded, with its store and codec. */
export interface Origin {
  readonly store: object
  readonly codec: Codec<any>
  /** `undefined` if different values were decoded to this object, as by a migration that caches its results. */
  readonly value: Value | undefined
}

/** A value that a transaction has read, and of which this process sees only a part. */
export interface PartialRead {
  /** The name of its collection. */
  readonly collection: string
  /** Its shape in this process. A write of a value with this shape may be a copy of it. */
  readonly shape: Shape
  /** Makes the error for a write that would lose the rest. */
  readonly loss: () => StoreError
  /**
   * Whether the transaction has removed the value, and whether it has written a possible copy. Both together would move
   * the value and lose its unseen part, so whichever comes second is refused.
   */
  isRemoved: boolean
  isCopied: boolean
}

/**
 * What this process has read of values with newer schemas. All handles share this, because two handles may name the
 * same collection.
 */
class NewerReads {
  /** Whether this process has read any such value. Until then, writes skip all these checks. */
  isAny = false
  readonly origins = new WeakMap<object, Origin>()
  private readonly byAttempt = new WeakMap<object, Map<Key, PartialRead>>()

  /** Records what a value of a newer schema was decoded to. */
  noteOrigin(decoded: unknown, origin: Origin & { readonly value: Value }): void {
    this.isAny = true
    if (typeof decoded !== "object" || decoded === null) return
    const earlier = (this.origins.get(decoded) ?? origin).value
    const isShared = earlier === undefined || !hasSameContent(earlier, origin.value)
    this.origins.set(decoded, isShared ? { ...origin, value: undefined } : origin)
  }

  /** Records that a transaction has seen a part of the value of a key. A later write of that key is an update. */
  note(tx: TxView, key: Key, seen: Omit<PartialRead, "isCopied" | "isRemoved">): void {
    this.isAny = true
    partialReaders.add(tx.root)
    const partialReads = this.byAttempt.get(tx.root) ?? new Map<Key, PartialRead>()
    this.byAttempt.set(tx.root, partialReads)
    // A transaction that reads a value again may have copied it already.
    partialReads.set(key, { isRemoved: false, isCopied: false, ...partialReads.get(key), ...seen })
  }

  /** Returns a transaction's partial reads by key, or `undefined` if it has none. */
  of(tx: TxView): Map<Key, PartialRead> | undefined {
    return this.isAny ? this.byAttempt.get(tx.root) : undefined
  }

  /** Call this when a transaction removes the value of a key. Throws `StoreError` (`Undecodable`). */
  noteRemoval(tx: TxView, key: Key): void {
    const seen = this.of(tx)?.get(key)
    if (seen !== undefined) noteMoveStep(seen, "isRemoved")
  }

  /** Returns a transaction's partial reads of the keys with a prefix. */
  below(tx: TxView, prefix: Key): ReadonlyArray<PartialRead> {
    const partialReads = this.of(tx)
    return partialReads === undefined
      ? []
      : [...partialReads].flatMap(([key, seen]) => (key.startsWith(prefix) ? [seen] : []))
  }

  /** Like `noteRemoval`, for all keys with a prefix. */
  noteRemovalBelow(tx: TxView, prefix: Key): void {
    for (const seen of this.below(tx, prefix)) noteMoveStep(seen, "isRemoved")
  }
}

export const newerReads = sharedByCopies("newerReads", () => new NewerReads())

/**
 * Records that the transaction has removed a value, or has written a possible copy of it. Throws `StoreError`
 * (`Undecodable`) if it has now done both, because that move would lose the unseen part.
 */
export const noteMoveStep = (seen: PartialRead, half: "isRemoved" | "isCopied"): void => {
  if (half === "isRemoved" ? seen.isCopied : seen.isRemoved) throw seen.loss()
  seen[half] = true
}

const wouldLose = (key: Key, number: number, what: string, advice: string): StoreError =>
  undecodable(
    `The value of ${formatEntry(key)} was written by another release (schema number ${number}). ${what}. Nothing was written. ${advice}`,
    { ...atKey(key), newerSchema: number }
  )

const discardAdvice = "To discard the rest, remove or set the value in a transaction of its own"

export const wouldLoseFields = (key: Key, number: number): StoreError =>
  wouldLose(
    key,
    number,
    "An update or a move would lose a field that this process does not know",
    "If that release is newer, as during a deploy or after a rollback, update the value with it. " +
      `If this release has dropped the field, add a Migrations.migration from the Schema that has it. ${discardAdvice}`
  )

export const mayLoseParts = (key: Key, number: number): StoreError =>
  wouldLose(
    key,
    number,
    "That release has changed what a transformation decodes to. " +
      "Such a transformation has to be deterministic, or this process can't tell whether it sees the whole value",
    "Use the newer release for this value"
  )

/** The error for a value that this process reads through a reverse migration. */
export const wouldLoseByMigration = (key: Key, number: number, hasUp: boolean): StoreError =>
  hasUp
    ? wouldLose(
        key,
        number,
        "It does not survive the reverse migration and `up`, so an update or a move would lose a part of it",
        `Use the newer version, or give the reverse migration \`allowLoss: true\`. ${discardAdvice}`
      )
    : wouldLose(
        key,
        number,
        "An update or a move would lose whatever the migration from its Schema drops",
        "Make that migration with Migrations.migrationBack, and give it `up`, so that Weft can test each value, or `allowLoss: true`"
      )
