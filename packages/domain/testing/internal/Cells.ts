/**
 * Reads and writes single values in a store by name, for tests of transactions. The values are JSON. Tests use these
 * functions instead of a collection, because a collection has a layout and keys of its own.
 */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { type Key, prefixEnd } from "../../src/core/keys/Key.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import { Value } from "../../src/core/values/Value.ts"
import { Store } from "../../src/stm/store/Store.ts"
import type { TxView } from "../../src/stm/kernel/TxView.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"

const codec = Object.freeze({ codec: "test json" })
const codecByte = 0x7e

/** The values that can be stored. Read-only, because decoded values are shared. */
export type Json = null | boolean | number | string | ReadonlyArray<Json>

/** Encodes a value to be stored. */
export const encode = (json: Json): Value => {
  const body = new TextEncoder().encode(JSON.stringify(json))
  const bytes = new Uint8Array(3 + body.length)
  bytes[0] = codecByte
  bytes.set(body, 3)
  return new Value(bytes, codec, Array.isArray(json) ? Object.freeze(json.slice()) : json)
}

/** Decodes a value that `encode` has made. */
export const decode = (value: Value): Json =>
  value.codec === codec
    ? (value.decoded as Json)
    : (JSON.parse(new TextDecoder().decode(value.bytes.subarray(3))) as Json)

/** The key under which the value of a name is stored. */
export const key = (name: string): Key => encodePart("weft-test") + encodePart(name)

/** The start of all keys of a log. */
export const logPrefix = (name: string): Key => key(name)

const operation = <A>(label: string, run: (tx: TxView) => A): Effect.Effect<A, StoreError, Store> =>
  Operation.make(Store, label, run)

/** Returns the value of a name, or `undefined` if there is none. */
export const get = (name: string): Effect.Effect<Json | undefined, StoreError, Store> =>
  operation(`get ${name}`, (tx) => {
    const value = tx.get(key(name))
    return value === undefined ? undefined : decode(value)
  })

export const set = (name: string, json: Json): Effect.Effect<void, StoreError, Store> => {
  const value = encode(json)
  return operation(`set ${name}`, (tx) => tx.set(key(name), value))
}

export const remove = (name: string): Effect.Effect<void, StoreError, Store> =>
  operation(`remove ${name}`, (tx) => tx.delete(key(name)))

/** Adds to a counter without reading it. */
export const add = (name: string, delta: number): Effect.Effect<void, StoreError, Store> =>
  operation(`add ${name}`, (tx) => tx.add(key(name), delta))

export const counter = (name: string): Effect.Effect<number, StoreError, Store> =>
  operation(`counter ${name}`, (tx) => tx.counter(key(name)))

/** Appends to a log without reading it. Each entry has a key of its own with the stamp of its commit. */
export const append = (name: string, json: Json): Effect.Effect<void, StoreError, Store> => {
  const value = encode(json)
  return operation(`append ${name}`, (tx) => {
    tx.append(logPrefix(name), tx.nextIndex(), "", value)
  })
}

/** Returns a log, oldest entry first. */
export const log = (name: string, limit?: number): Effect.Effect<ReadonlyArray<Json>, StoreError, Store> =>
  operation(`log ${name}`, (tx) => {
    const start = logPrefix(name)
    return tx.range({ start, end: prefixEnd(start), limit }).map((item) => decode(item.value))
  })

/** Removes and returns the oldest entry of a log, or `undefined` if it is empty. */
export const takeFirst = (name: string): Effect.Effect<Json | undefined, StoreError, Store> =>
  operation(`takeFirst ${name}`, (tx) => {
    const start = logPrefix(name)
    const first = tx.range({ start, end: prefixEnd(start), limit: 1 })[0]
    if (first === undefined) return undefined
    tx.delete(first.key)
    return decode(first.value)
  })

/** Returns the values of all names that start with `prefix`, sorted by name. Reads them with one range read. */
export const range = (prefix: string): Effect.Effect<ReadonlyArray<Json>, StoreError, Store> =>
  operation(`range ${prefix}`, (tx) => {
    // Without the end byte of the name, this is the prefix of all names that start with it.
    const start = key(prefix).slice(0, -1)
    return tx.range({ start, end: prefixEnd(start) }).map((item) => decode(item.value))
  })
