/**
 * The keys and values of the *inbox*: jobs that SQL has added to a PostgreSQL store, and that no worker has relayed yet.
 *
 * Each such *row* is a cell, `(null, "inbox", queue, state, position)`. The *position* orders the rows of a queue. So a
 * commit deletes a row and adds its job atomically, and backups, permissions and servers need no special code for rows.
 * But a row is the only cell that appears without a commit: it is in no change stream, and raises no version. So no
 * cache may remember that a range of these keys is empty. A key is never used twice, and a row is removed only by a
 * commit.
 *
 * A row is created and deleted together with its *id cell*, `(null, "inbox", queue, "id", id, position)`. So a caller
 * who has the id of a job finds its row by one read, however many rows wait.
 */
import { type Key, type KeySpan, keysWithin, prefixEnd } from "./keys/Key.ts"
import { encodePart } from "./keys/KeyCodec.ts"
import { perCollection } from "./SystemKeys.ts"
import { Value } from "./values/Value.ts"
import { codecBytes, decodeString, encodeString } from "./values/ValueCodec.ts"

/**
 * A row is `waiting` until a worker relays it, and `refused` if the worker could not make a job of it. The list is in
 * the order of the keys, and both words have the same length.
 */
export const states = ["refused", "waiting"] as const

export type State = (typeof states)[number]

/** The cells of all queues. */
export const all: KeySpan = keysWithin(perCollection.inbox)

/** Whether rows may appear in a range. */
export const overlaps = ({ end, start }: KeySpan): boolean => start < all.end && end > all.start

/** The rows and the id cells of a queue. */
export const cellsOf = (queue: string): KeySpan => keysWithin(all.start + encodePart(queue))

/** `position` is an encoded part of a key, here and below. */
export const rowKey = (queue: string, state: State, position: Key): Key =>
  all.start + encodePart(queue) + encodePart(state) + position

export const positionOf = (queue: string, row: Key): Key => row.slice(rowKey(queue, "waiting", "").length)

/** The rows of a queue, or those of one state. Their order is that in which they were added. */
export const rangeOf = (queue: string, state?: State): KeySpan => ({
  start: rowKey(queue, state ?? "refused", ""),
  end: prefixEnd(rowKey(queue, state ?? "waiting", ""))
})

/** Characters of a position. */
export const positionLength = 68

/** The part of an id cell's key that follows the queue. It sorts before the states. */
export const idsPart: Key = encodePart("id")

export const idKey = (queue: string, id: string, position: Key): Key =>
  all.start + encodePart(queue) + idsPart + encodePart(id) + position

export const idRange = (queue: string, id: string): KeySpan => keysWithin(idKey(queue, id, ""))

/** Returns the value of a row with this JSON. */
export const rowValue = (json: string): Value => new Value(encodeString(json, 0, codecBytes.json))

/** The value of each id cell. */
export const idValue = (): Value => rowValue("0")

/** The maximum size of the JSON of a row, in bytes. A relay reads many rows together. */
export const maxInboxRowBytes = 1024 * 1024

/** Returns the JSON of a row: `error` if it was refused, `id`, `addedMillis`, `options` and `value`. Throws `RangeError`. */
export const textOf = ({ bytes }: Value): string => decodeString(bytes, codecBytes.json)

/** Errors are truncated, because one may quote the value, which the row has already. */
const maxErrorCharacters = 1000

/** Sets the field `error`. The rest is copied as text, because JavaScript would round large numbers. */
export const withError = (row: Value, error: string): Value => {
  const rest = new TextDecoder().decode(row.bytes).replace(/^[^{]*\{(?:"error":"(?:[^"\\]|\\.)*",)?/, "")
  // PostgreSQL rejects JSON with a NUL character or a lone surrogate.
  const text = error.slice(0, maxErrorCharacters).replaceAll("\0", " ").toWellFormed()
  return rowValue(`{"error":${JSON.stringify(text)},${rest}`)
}
