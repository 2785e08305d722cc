/**
 * Describes how the content of a collection becomes lines of an export, and how an import stores such lines. There is
 * one `Layout` for each kind of collection.
 */
import * as Schema from "effect/Schema"
import type { Collection } from "../../data/collections/base/Collection.ts"
import { type Key, type KeySpan, type Part, Stamp } from "../../core/keys/Key.ts"
import type { Value } from "../../core/values/Value.ts"
import { expiryOf, withExpiry } from "../../core/values/ValueMetadata.ts"
import { scheduleEviction } from "../../data/expiry/scheduleEviction.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"

/**
 * The content of one line. Its type follows from the collection's kind. If the layout has `pathOf`, the field `value` is
 * a `Value`, as it is stored. The field `schema` is a schema number of the store. `write` always gets that field.
 * `read` sets it only for a cell that has a schema number but no value.
 */
export type Line = Readonly<Record<string, any>>

export interface Layout {
  /** What an export reads, in this order. */
  readonly ranges: readonly [KeySpan, ...ReadonlyArray<KeySpan>]
  /** The Schema of a line, with `storedValue` in place of its value. */
  readonly schemaOf: (line: Line) => Schema.Codec<Line, unknown>
  /** The path, within the collection's Schema, of the value of a line. `undefined` if the kind stores no values. */
  readonly pathOf?: (line: Line) => ReadonlyArray<string>
  /** The key of a line, for kinds with a Schema of keys. */
  readonly keyOf?: (line: Line) => Part
  /** Makes the line of a cell. `undefined` if it needs none. */
  readonly read: (item: Item) => Line | undefined
  /** Makes the line of an expired item. Only for kinds in which its absence affects other lines. */
  readonly readExpired?: (key: Key) => Line
  /**
   * The key of the cell that `write` reads. An import prefetches these cells for many lines together. Throws
   * `StoreError` for a bad key.
   */
  readonly cellOf?: (line: Line) => Key
  /** Fetches what else `write` reads for these lines. */
  readonly prefetch?: (tx: TxView, lines: ReadonlyArray<Line>) => void
  /** The prefixes of content that is neither among the collection's items nor in its index. */
  readonly otherContent?: ReadonlyArray<Key>
  /** The prefixes of settings, which an empty collection may have. Only an import with `replace` deletes them. */
  readonly settings?: ReadonlyArray<Key>
  /** Whether `write` would overwrite content with these lines. `index` is that of the first. Without it, none can. */
  readonly overwrites?: (tx: TxView, lines: ReadonlyArray<Line>, index: number) => boolean
  /** Stores a line. `index`: how many lines of the collection come before. */
  readonly write: (tx: TxView, line: Line, index: number) => void
  /** Puts the lines of a page into their final order. Lines may wait for a later page. Called once per page. */
  readonly arrange?: (lines: ReadonlyArray<Line>, isLast: boolean) => ReadonlyArray<Line>
}

/** A placeholder Schema for the value of a line, which `ValueText` converts. */
export const storedValue = Schema.Any

/** The `pathOf` of kinds that store each value whole, in one cell. */
export const wholeValue = (): ReadonlyArray<string> => []

/** Returns the `overwrites` of a kind whose lines each set at most one cell. */
export const hasCellOf =
  (cellOf: (line: Line) => Key | undefined) =>
  (tx: TxView, lines: ReadonlyArray<Line>): boolean => {
    const keys = lines.flatMap((line) => cellOf(line) ?? [])
    tx.prefetch(keys, [])
    return keys.some((key) => tx.get(key) !== undefined)
  }

/** The expiry time of a value, in milliseconds since 1970. */
export const expiryField = { expiresMillis: Schema.optionalKey(Schema.Number) }

/** Returns the expiry time of a value as a part of its line. */
export const expiryFieldOf = (value: Value): Line => {
  const expiry = expiryOf(value)
  return expiry === undefined ? {} : { expiresMillis: expiry }
}

/** Adds the expiry time of a line to its value. Also schedules its eviction. */
export const withLineExpiry = (base: Collection<any>, tx: TxView, value: Value, { expiresMillis }: Line): Value => {
  if (expiresMillis === undefined) return value
  scheduleEviction(tx, base.expiring!, expiresMillis, "ownWrite")
  return withExpiry(value, expiresMillis)
}

const stampsPerVersion = 0x10000

/**
 * Returns the stamp of the imported item with this index. Items that are added later get higher stamps: an import makes
 * more than one commit per `stampsPerVersion` lines, so the store's version exceeds the version in this stamp.
 */
export const stampOf = (index: number): Stamp =>
  new Stamp(Math.floor(index / stampsPerVersion), index % stampsPerVersion)
