/**
 * The keys and values of the *inbox*: jobs that SQL has added to a PostgreSQL store, and that no worker has relayed yet.
 *
 * Each such *row* is a cell, `(null, "inbox", queue, state, position)`. So a commit deletes a row and adds its job at once,
 * and backups, rights and servers need nothing of their own. But a row is the only cell that appears without a commit: it
 * is in no change stream, and raises no version. So no cache may remember that a range of these keys is empty. A key is
 * never used twice, and a row is removed only by a commit.
 */
import { type Key, prefixEnd } from "./keys/Key.ts"
import { encodePart } from "./keys/KeyCodec.ts"
import { perCollection } from "./SystemKeys.ts"
import { Value } from "./values/Value.ts"
import { codecBytes, decodeString, encodeString } from "./values/ValueCodec.ts"

/** A waiting row sorts after a refused one. */
export type State = "refused" | "waiting"

interface KeyRange {
  readonly start: Key
  readonly end: Key
}

/** The rows of all queues. */
export const all: KeyRange = { start: perCollection.inbox, end: prefixEnd(perCollection.inbox) }

/** Whether rows may appear in a range. */
export const overlaps = ({ end, start }: KeyRange): boolean => start < all.end && end > all.start

/** The rows of a queue, or those of one state. Their order is that in which they were added. */
export const rangeOf = (queue: string, state?: State): KeyRange => {
  const start = all.start + encodePart(queue) + (state === undefined ? "" : encodePart(state))
  return { start, end: prefixEnd(start) }
}

/** Returns the key that a row has once it is refused. */
export const refusedKey = (queue: string, key: Key): Key => {
  const { start } = rangeOf(queue, "refused")
  return key.startsWith(start) ? key : start + key.slice(rangeOf(queue, "waiting").start.length)
}

/** Most bytes of the JSON of a row. A relay reads many rows at once. */
export const maxInboxRowBytes = 1024 * 1024

/** Returns the JSON of a row: `error` if it was refused, `id`, `addedMillis`, `options` and `value`. Throws `RangeError`. */
export const textOf = ({ bytes }: Value): string => decodeString(bytes, codecBytes.json)

/** An error may quote the value, which is stored already. */
const maxErrorCharacters = 1000

/** Sets the field `error`. The rest is copied as text, because JavaScript would round large numbers. */
export const withError = (row: Value, error: string): Value => {
  const rest = new TextDecoder().decode(row.bytes).replace(/^[^{]*\{(?:"error":"(?:[^"\\]|\\.)*",)?/, "")
  // PostgreSQL reads no JSON that has a zero or half of a character.
  const text = error.slice(0, maxErrorCharacters).replaceAll("\0", " ").toWellFormed()
  return new Value(encodeString(`{"error":${JSON.stringify(text)},${rest}`, 0, codecBytes.json))
}
