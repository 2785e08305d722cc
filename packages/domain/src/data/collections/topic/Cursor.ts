/**
 * The position of a reader in a topic: the encoded stamp and tag of the last message that it has read. `""` is before
 * all messages.
 *
 * Another store, or another copy of this store, gives out the same stamps. So a stamp alone could name the wrong
 * message. The *tag* tells such messages apart: it has the time of publishing and 10 random bits. Imported messages
 * have no tag.
 */
import { fromBytes, type Key, Stamp, toBytes } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { decodeFrom } from "../../../core/keys/KeyDecode.ts"
import { Value } from "../../../core/values/Value.ts"
import { codecBytes, headerBytes, withHeader } from "../../../core/values/ValueCodec.ts"

export type Cursor = Key

/** Makes the tag of a message. `random` is from 0 to 1. Tags compare as their times do. */
export const tagOf = (nowMillis: number, random: number): number =>
  Math.max(0, Math.floor(nowMillis)) * 1024 + Math.floor(random * 1024)

export const millisOfTag = (tag: number): number => Math.floor(tag / 1024)

/** When the message of a cursor was published, by the clock of its publisher. `undefined` for an imported message. */
export const publishedMillisOf = (cursor: Cursor): number | undefined => {
  const { tag } = positionOf(cursor)
  return tag === undefined ? undefined : millisOfTag(tag)
}

/** The cursors of a topic's subscriptions are below this key. `index` is the key `(name, false)` of the topic. */
export const subscriptionPrefixOf = (index: Key): Key => index + encodePart("subscription")

/** Returns the position that readers get for the cursor of a message. */
export const positionOf = (cursor: Cursor): Stamp => {
  const [{ index, version }, tag] = decodeFrom(cursor, 0) as [Stamp, number?]
  return new Stamp(version, index, tag)
}

/** Encodes a cursor as the value of a cell. */
export const cursorValue = (cursor: Cursor): Value => new Value(withHeader(codecBytes.binary, 0, toBytes(cursor)))

/** Decodes the cursor of a cell. If there is no cell, returns the one before all messages. */
export const cursorOf = (value: Value | undefined): Cursor =>
  value === undefined ? "" : fromBytes(value.bytes.subarray(headerBytes))
