/**
 * Requeues a tuple whose lease has ended without success. This is not in the package of tuple spaces, because any
 * process may have to clean up after another one. `SpaceKeys.ts` of that package lists the keys.
 */
import { buildingValue } from "../../core/commits/TupleMasks.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encodePart, stampLength } from "../../core/keys/KeyCodec.ts"
import type { RequeueTuple, TupleEntries } from "../../core/sessions/SessionCells.ts"
import { jsonValue } from "../../core/values/JsonValue.ts"
import { Value } from "../../core/values/Value.ts"
import { encodeString } from "../../core/values/ValueCodec.ts"
import { expiryOf } from "../../core/values/ValueMetadata.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { afterStoredDelivery, type DeliveryEnd } from "../leases/redelivery.ts"

/** Value of an index entry. Only its key matters. */
export const entryValue = new Value(encodeString("", 0))

/**
 * Returns the prefixes of a space's tuples in backoff and of its dead letters. `meta` is the prefix of the space's
 * metadata cells.
 */
export const asidePrefixes = (meta: Key) => ({ delayed: meta + encodePart("delayed"), dead: meta + encodePart("dead") })

/**
 * `key` is that of a tuple in backoff or of a dead letter. Returns the key under which its `TupleEntries`, the keys of
 * its index entries, are stored.
 */
export const entriesKey = (meta: Key, key: Key): Key => meta + encodePart("entries") + key.slice(meta.length)

/**
 * Writes a tuple in backoff or a dead letter. The keys of its index entries are stored with it, so it can be requeued
 * without being decoded.
 */
export const setTupleAside = (tx: TxView, meta: Key, key: Key, value: Value, entries: TupleEntries): void => {
  tx.set(key, value)
  tx.set(entriesKey(meta, key), jsonValue({ index: entries.index, masks: entries.masks, registry: entries.registry }))
}

/** Writes a tuple at its old position, `ready`, with its index entries. */
export const putTupleBack = (tx: TxView, ready: Key, value: Value, { index, masks, registry }: TupleEntries): void => {
  // An index that is not in `masks` would lack the tuple, so it is set back to `building`.
  for (const { key } of tx.range({ start: registry, end: prefixEnd(registry) })) {
    if (!masks.includes(key)) tx.set(key, buildingValue)
  }
  tx.set(ready, value)
  for (const key of index) tx.set(key, entryValue)
}

/**
 * Ends the delivery of a tuple: it is requeued, backs off, or becomes a dead letter. Does nothing if it is not in
 * flight.
 */
export const requeueTuple = (tx: TxView, cleanup: RequeueTuple, end: DeliveryEnd): void => {
  const { delivery, inFlight, ready } = cleanup
  const stored = tx.get(inFlight)
  if (stored === undefined) return
  tx.delete(inFlight)
  if (delivery === undefined) return putTupleBack(tx, ready, stored, cleanup)
  const stamp = ready.slice(-stampLength)
  const { next, value } = afterStoredDelivery(tx, stored, end, delivery, ["Space", ready, stamp])
  if (next === 0) return putTupleBack(tx, ready, value, cleanup)
  const { dead, delayed } = asidePrefixes(delivery.meta)
  // A backoff ends when its tuple expires. Otherwise the tuple would take up capacity for longer than it lives.
  const prefix =
    next === "dead" ? dead : delayed + encodePart(Math.min(tx.nowMillis() + next, expiryOf(value) ?? Infinity))
  setTupleAside(tx, delivery.meta, prefix + stamp, value, cleanup)
}
