/**
 * Makes the client's handles of remote collections: the methods of a map, a set and so on, each of which calls the
 * server.
 *
 * A method with a function reads the value, runs the function on the client, and writes only if the value is unchanged.
 * After `maxSwapAttempts` failed attempts it fails.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { millisOf } from "@weft/domain/extension"
import { type Description } from "@weft/domain/internal"
import type { DBytes } from "@weft/domain/DBytes"
import type { DCounter } from "@weft/domain/DCounter"
import type { DDoc } from "@weft/domain/DDoc"
import type { DList } from "@weft/domain/DList"
import type { DMap, MapIndex } from "@weft/domain/DMap"
import type { OfferOptions } from "@weft/domain/DQueue"
import type { DRef } from "@weft/domain/DRef"
import type { DSet } from "@weft/domain/DSet"
import type { DStruct } from "@weft/domain/DStruct"
import type { StoreError } from "@weft/domain/StoreError"
import { Remote } from "../client/Remote.ts"
import { inChunks } from "../protocol/readChunks.ts"
import { mapValues } from "../protocol/Wire.ts"
import { docHandle } from "./doc.ts"
import { jobsHandle } from "./jobs.ts"
import { queueHandle } from "./queueHandle.ts"
import type { OperationTable } from "./call.ts"
import { type Listen, type Send, limitPayload } from "./Send.ts"
import { ifWritten, retryUntilWritten } from "./retryUntilWritten.ts"
import { topicHandle } from "./topic.ts"
import { tupleHandle } from "./tuples.ts"

/** Times are sent in milliseconds. */
const timesInMillis = ({ delay, timeToLive }: OfferOptions): Effect.Effect<object, StoreError> =>
  Effect.try({
    try: () => ({
      ...(delay === undefined ? {} : { delayMillis: millisOf("A delay", delay) }),
      ...(timeToLive === undefined ? {} : { timeToLiveMillis: millisOf("A time to live", timeToLive) })
    }),
    // `millisOf` throws only `StoreError`.
    catch: (error) => error as StoreError
  })

const rangePayload = (range: object | undefined) => (range === undefined ? {} : { range })

const indexHandle = (index: string, send: Send): MapIndex<any, any, any, Remote> => {
  const entries = (range?: object) => send(`by.${index}`, rangePayload(range))
  return {
    entries,
    get: (key) => entries({ from: key, through: key }),
    results: (range) => send(`resultsBy.${index}`, rangePayload(range)),
    page: ({ cursor, ...range }) => send(`pageBy.${index}`, { range, cursor })
  }
}

const mapHandle = (
  name: string,
  send: Send,
  listen: Listen,
  indexes: object | undefined
): DMap<any, any, Remote> & { readonly by?: Readonly<Record<string, MapIndex<any, any, any, Remote>>> } => {
  const getVersioned = (key: unknown) => send("getVersioned", { key })
  const entries = (range?: object) => send("entries", rangePayload(range))
  return {
    name,
    get: (key) => send("get", { key }),
    getMany: (keys) => send("getMany", { keys: Array.from(keys) }),
    has: (key) => send("has", { key }),
    getVersioned,
    set: (key, value, options) => send("set", { key, value }, options),
    getAndSet: (key, value, options) => send("getAndSet", { key, value }, options),
    setMany: (given, options) => send("setMany", { entries: Array.from(given) }, options),
    getOrSet: (key, value, options) => Effect.suspend(() => send("getOrSet", { key, value: value() }, options)),
    compareAndSet: (key, expected, value, options) => send("compareAndSet", { key, expected, value }, options),
    remove: (key) => send("remove", { key }),
    removeMany: (keys) => send("removeMany", { keys: Array.from(keys) }),
    modify: (key, f, options) =>
      retryUntilWritten(
        name,
        Effect.flatMap(getVersioned(key), (seen) =>
          Option.isNone(seen)
            ? Effect.succeedSome(Option.none())
            : Effect.suspend(() => {
                const { value, version } = seen.value as { readonly value: unknown; readonly version: number }
                return ifWritten(send("replace", { key, version, value: f(value) }, options), Option.some(value))
              })
        )
      ),
    modifyAt: (key, f, options) =>
      retryUntilWritten<void>(
        name,
        Effect.flatMap(
          getVersioned(key),
          (seen: Option.Option<{ readonly value: unknown; readonly version: number }>) => {
            const next = f(Option.map(seen, ({ value }) => value))
            if (Option.isNone(seen)) {
              if (Option.isNone(next)) return Effect.succeedSome(undefined)
              const value = { key, expected: "empty", value: next.value }
              return ifWritten(send("compareAndSet", value, options), undefined)
            }
            const { version } = seen.value
            if (Option.isNone(next)) return ifWritten(send("compareAndRemove", { key, version }), undefined)
            return ifWritten(send("replace", { key, version, value: next.value }, options), undefined)
          }
        )
      ),
    entries,
    results: (range) => send("results", rangePayload(range)),
    page: ({ cursor, ...range }) => send("page", { range, cursor }),
    keys: (range) => send("keys", rangePayload(range)),
    values: (range) =>
      Effect.map(entries(range), (all: ReadonlyArray<readonly [unknown, unknown]>) => all.map(([, value]) => value)),
    first: (range) => send("first", rangePayload(range)),
    takeFirst: (range) => send("takeFirst", rangePayload(range)),
    size: send("size"),
    isEmpty: Effect.map(send("first"), Option.isNone),
    clear: send("clear"),
    evictExpired: (limit) => send("evictExpired", limitPayload(limit)),
    changes: (options) => listen(options),
    stream: (range) => listen(rangePayload(range), "stream"),
    follow: listen({}, "follow"),
    ...(indexes && { by: Object.fromEntries(Object.keys(indexes).map((index) => [index, indexHandle(index, send)])) })
  }
}

const setHandle = (name: string, send: Send, listen: Listen): DSet<any, Remote> => ({
  name,
  has: (value) => send("has", { value }),
  add: (value, options?: OfferOptions) => send("add", { value }, options),
  addMany: (values, options) => send("addMany", { values: Array.from(values) }, options),
  remove: (value) => send("remove", { value }),
  removeMany: (values) => send("removeMany", { values: Array.from(values) }),
  values: (range) => send("values", rangePayload(range)),
  first: (range) => send("first", rangePayload(range)),
  takeFirst: (range) => send("takeFirst", rangePayload(range)),
  size: send("size"),
  isEmpty: Effect.map(send("first"), Option.isNone),
  clear: send("clear"),
  evictExpired: (limit) => send("evictExpired", limitPayload(limit)),
  changes: (options) => listen(options),
  follow: listen({}, "follow")
})

const listHandle = (name: string, send: Send, changes: Listen): DList<any, Remote> => {
  const appendAll = (values: Iterable<unknown>) => send("appendAll", { values: Array.from(values) })
  const prependAll = (values: Iterable<unknown>) => send("prependAll", { values: Array.from(values) })
  const remove = (index: number) => send("remove", { index })
  const size = send("size")
  return {
    name,
    get: (index) => send("get", { index }),
    set: (index, value) => send("set", { index, value }),
    append: (value) => appendAll([value]),
    appendAll,
    prepend: (value) => prependAll([value]),
    prependAll,
    insert: (index, value) => send("insert", { index, value }),
    remove,
    removeFirst: remove(0),
    removeLast: remove(-1),
    values: (slice = {}) => send("values", slice),
    size,
    isEmpty: Effect.map(size, (count) => count === 0),
    clear: send("clear"),
    changes
  }
}

const refHandle = (name: string, send: Send, changes: Listen): DRef<any, Remote> => {
  const update = <B>(f: (value: any) => readonly [B, unknown]) =>
    retryUntilWritten<B>(
      name,
      Effect.flatMap(send("getVersioned"), ({ value, version }: { value: unknown; version: number }) => {
        const [result, next] = f(value)
        return ifWritten(send("replace", { version, value: next }), result)
      })
    )
  return {
    name,
    get: send("get"),
    getVersioned: send("getVersioned"),
    set: (value, options?: OfferOptions) => send("set", { value }, options),
    getAndSet: (value, options) => send("getAndSet", { value }, options),
    update: (f) => update((value) => [undefined, f(value)]),
    updateAndGet: (f) =>
      update((value) => {
        const next = f(value)
        return [next, next]
      }),
    getAndUpdate: (f) => update((value) => [value, f(value)]),
    modify: update,
    compareAndSet: (expected, value, options) => send("compareAndSet", { expected, value }, options),
    reset: send("reset"),
    changes
  }
}

const counterHandle = (name: string, send: Send, changes: Listen): DCounter<Remote> => ({
  name,
  get: send("get"),
  add: (delta) => send("add", { delta }),
  increment: send("add", { delta: 1 }),
  decrement: send("add", { delta: -1 }),
  addAndGet: (delta) => send("addAndGet", { delta }),
  set: (value) => send("set", { value }),
  reset: send("reset"),
  changes
})

const structHandle = (name: string, send: Send, changes: Listen): DStruct<any, Remote> => {
  const get = send("get")
  const getField = (field: string) => Effect.map(get, (whole: Record<string, any>) => whole[field])
  return {
    name,
    get,
    getField,
    setField: (field, value) => send("patch", { fields: { [field]: value } }),
    patch: (fields) => send("patch", { fields }),
    modifyField: (field, f) =>
      retryUntilWritten(
        name,
        Effect.flatMap(getField(field), (value) =>
          ifWritten(send("patchIf", { expected: { [field]: value }, fields: { [field]: f(value) } }), value)
        )
      ),
    reset: send("reset"),
    changes: (options) => Stream.map(changes(options), (change) => mapValues(change, (field, value) => value[field]))
  }
}

const bytesHandle = (name: string, send: Send, changes: Listen): DBytes<Remote> => ({
  name,
  size: send("size"),
  read: (part = {}) => send("read", part),
  write: (offset, bytes) => send("write", { offset, bytes }),
  append: (bytes) => send("append", { bytes }),
  resize: (size) => send("resize", { size }),
  changes
})

/**
 * Makes the remote handle of a collection, or of a tuple space without a description. Its calls are tagged
 * `tag.operation`. `operations` says how each may be retried.
 */
export const handleOf = (
  tag: string,
  handle: { readonly name: string },
  description: Description.Description | undefined,
  operations: OperationTable
): unknown => {
  const { name } = handle
  const send: Send = (operation, payload = {}, options) => {
    const label = `${tag}.${operation}`
    const { mode } = operations[operation]!
    const twin = inChunks(operation)
    if (twin in operations) return Effect.flatMap(Remote, ({ list }) => list(label, `${tag}.${twin}`, payload))
    return options === undefined
      ? Effect.flatMap(Remote, ({ call }) => call(label, mode, payload))
      : Effect.flatMap(timesInMillis(options), (millis) =>
          Effect.flatMap(Remote, ({ call }) => call(label, mode, { ...payload, ...millis }))
        )
  }
  const listen: Listen = (payload = {}, name = "changes") =>
    Stream.unwrap(Effect.map(Remote, ({ feed }) => feed(`${tag}.${name}`, payload)))
  if (description === undefined) return tupleHandle(name, send, listen)
  const { indexes, kind, value } = description
  switch (kind) {
    case "DMap":
      return mapHandle(name, send, listen, indexes)
    case "DSet":
      return setHandle(name, send, listen)
    case "DRef":
      return refHandle(name, send, listen)
    case "DCounter":
      return counterHandle(name, send, listen)
    case "DStruct":
      return structHandle(name, send, listen)
    case "DPriorityQueue":
    case "DQueue":
      return queueHandle(name, send, listen)
    case "DList":
      return listHandle(name, send, listen)
    case "DBytes":
      return bytesHandle(name, send, listen)
    case "DJobs":
      return jobsHandle(name, send)
    case "DTopic":
      return topicHandle(name, send, listen)
    case "DDoc":
      // The description says what it is.
      return docHandle(name, send, listen, value!, handle as DDoc<any, any>)
  }
}
