/**
 * Lets an application read values that a newer release has written. The application may see only a part of such a
 * value: it skips optional fields that it does not know, and a reverse migration may drop anything. Writing what it has
 * seen would silently lose the rest. So `CollectionValues.encodeOver` keeps the rest, or refuses the write.
 */
import * as Context from "effect/Context"
import { memoize } from "effect/Function"
import { undecodable } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { atKey, formatEntry } from "../../../core/keys/KeyDecode.ts"
import { isCompatible, type Numbered, withoutNewFields } from "../../../core/values/ShapeOrder.ts"
import { equal, type Shape } from "../../../core/values/Shape.ts"
import { Value } from "../../../core/values/Value.ts"
import { Codec } from "../codec/Codec.ts"
import type { Path } from "./merge.ts"
import type { Visibility } from "./replay.ts"
import { restoreSchema } from "./restoreSchema.ts"
import type { SchemaContext } from "../synchronous.ts"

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
  // Decodes a copy of the value, because a value that the codec has cached counts as completely known.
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

/** Reads and writes the encoded form of a shape. It has none of the application's transformations. */
const storedCodecOf = memoize((shape: Shape) => new Codec<unknown>(restoreSchema(shape, "bounded").schema, true))

export const decodeAs = (shape: Shape, value: Value, key: Key) =>
  storedCodecOf(shape).decode(new Value(value.bytes), key, Context.empty())

export const encodeAs = (shape: Shape, encoded: unknown, number: number, key: Key) =>
  new Value(storedCodecOf(shape).encode(encoded, number, key, Context.empty()).bytes)

/**
 * Returns a function that encodes a value again with only the fields of `shape`. If that fails, the function returns
 * the value unchanged.
 */
export const transcoderOf = (shape: Shape, number: number) => (value: Value, key: Key) => {
  try {
    return encodeAs(shape, decodeAs(shape, value, key), number, key)
  } catch {
    return value
  }
}

const wouldLose = (key: Key, number: number, what: string, advice: string): StoreError =>
  undecodable(
    `The value of ${formatEntry(key)} was written by another release (schema number ${number}). ${what}. Nothing was written. ${advice}`,
    { ...atKey(key), newerSchema: number }
  )

const discardAdvice = "To discard the rest, call getAndSet, or remove the value first"

/** `path` leads to the field. It is empty if that is not known. */
export const wouldLoseFields = (key: Key, number: number, path: Path = []): StoreError =>
  wouldLose(
    key,
    number,
    `This write would lose a field that this process does not know${path.length === 0 ? "" : `, at value.${path.join(".")}`}`,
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
        "It does not survive the reverse migration and `up`, so this write would lose a part of it",
        `Use the newer version, or give the reverse migration \`allowLoss: true\`. ${discardAdvice}`
      )
    : wouldLose(
        key,
        number,
        "This write would lose whatever the migration from its Schema drops",
        "Make that migration with Migrations.migrationBack, and give it `up`, so that Weft can test each value, or `allowLoss: true`"
      )
