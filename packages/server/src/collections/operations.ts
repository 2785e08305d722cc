/**
 * The operations that each kind of collection offers over RPC: the Schemas of their inputs and results, and what the
 * server does. In the functions here, `h` is the handle of the collection, and `p` the input of the call.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { Change } from "@weft/domain/Changes"
import type { Description } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import { StoreError } from "@weft/domain/StoreError"
import { changeOf, followedOf, mapValues, omittable, rangeOf, StampWire, timeToLive, wire } from "../protocol/Wire.ts"
import * as idempotency from "../serve/idempotency.ts"
import {
  rpc,
  Expected,
  callIdFields,
  limitField,
  optionsOf,
  noPayload,
  changesPayload,
  type OperationTable,
  Version
} from "./call.ts"
import { docTable } from "./doc.ts"
import { jobsTable } from "./jobs.ts"
import { queueOperations } from "./queueOperations.ts"
import { topicTable } from "./topic.ts"

const cursor = Schema.UndefinedOr(Schema.String)
const atCursor = { cursor: omittable(Schema.String) }

const mapOperations = (
  key: Schema.Constraint,
  value: Schema.Constraint,
  indexes: Readonly<Record<string, Schema.Constraint>> = {}
): OperationTable => {
  const [k, v] = [wire<any>(key), wire<any>(value)]
  const entry = Schema.Tuple([k, v])
  const range = { range: Schema.optionalKey(rangeOf<any>(key)) }
  const at = { key: k, value: v, ...timeToLive }
  const results = Schema.Array(Schema.Tuple([k, Schema.Result(v, StoreError)]))
  const page = Schema.Struct({ entries: Schema.Array(entry), next: cursor, previous: cursor })
  const byIndex = Object.entries(indexes).flatMap(([name, index]) => {
    const payload = { range: Schema.optionalKey(rangeOf<any>(index)) }
    return [
      [`by.${name}`, rpc("read", payload, Schema.Array(entry), (h, p) => h.by[name].entries(p.range))] as const,
      [`resultsBy.${name}`, rpc("read", payload, results, (h, p) => h.by[name].results(p.range))] as const,
      [
        `pageBy.${name}`,
        rpc("read", { ...payload, ...atCursor }, page, (h, p) => h.by[name].page({ ...p.range, cursor: p.cursor }))
      ] as const
    ]
  })
  return {
    ...Object.fromEntries(byIndex),
    get: rpc("read", { key: k }, Schema.Option(v), (h, p) => h.get(p.key)),
    getMany: rpc("read", { keys: Schema.Array(k) }, Schema.Array(Schema.Option(v)), (h, p) => h.getMany(p.keys)),
    has: rpc("read", { key: k }, Schema.Boolean, (h, p) => h.has(p.key)),
    getVersioned: rpc("read", { key: k }, Schema.Option(Schema.Struct({ value: v, version: Version })), (h, p) =>
      h.getVersioned(p.key)
    ),
    set: rpc("write", at, Schema.Void, (h, p) => h.set(p.key, p.value, optionsOf(p))),
    getAndSet: rpc("write", at, Schema.Option(v), (h, p) => h.getAndSet(p.key, p.value, optionsOf(p))),
    setMany: rpc("write", { entries: Schema.Array(entry), ...timeToLive }, Schema.Void, (h, p) =>
      h.setMany(p.entries, optionsOf(p))
    ),
    getOrSet: rpc("write", at, v, (h, p) => h.getOrSet(p.key, () => p.value, optionsOf(p))),
    compareAndSet: rpc("write", { ...at, expected: Expected }, Schema.Boolean, (h, p) =>
      h.compareAndSet(p.key, p.expected, p.value, optionsOf(p))
    ),
    replace: rpc(
      "write",
      { ...at, version: Version },
      Schema.Boolean,
      (h, p) => ifAtVersion(h.getVersioned(p.key), p.version, () => h.modify(p.key, () => p.value, optionsOf(p))),
      { transact: true }
    ),
    compareAndRemove: rpc(
      "write",
      { key: k, version: Version },
      Schema.Boolean,
      (h, p) => ifAtVersion(h.getVersioned(p.key), p.version, () => h.remove(p.key)),
      { transact: true }
    ),
    remove: rpc("take", { key: k }, Schema.Option(v), (h, p) => h.remove(p.key)),
    removeMany: rpc("write", { keys: Schema.Array(k) }, Schema.Int, (h, p) => h.removeMany(p.keys)),
    entries: rpc("read", range, Schema.Array(entry), (h, p) => h.entries(p.range)),
    results: rpc("read", range, results, (h, p) => h.results(p.range)),
    page: rpc("read", { ...range, ...atCursor }, page, (h, p) => h.page({ ...p.range, cursor: p.cursor })),
    first: rpc("read", range, Schema.Option(entry), (h, p) => h.first(p.range)),
    takeFirst: rpc("take", range, Schema.Option(entry), (h, p) => h.takeFirst(p.range)),
    keys: rpc("read", range, Schema.Array(k), (h, p) => h.keys(p.range)),
    size: rpc("read", noPayload, Schema.Int, (h) => h.size),
    clear: rpc("write", noPayload, Schema.Void, (h) => h.clear),
    evictExpired: rpc("write", limitField, Schema.Int, (h, p) => h.evictExpired(p.limit)),
    changes: rpc("feed", changesPayload, changeOf(key, value), (h, p) => h.changes(p)),
    stream: rpc("feed", range, entry, (h, p) => h.stream(p.range)),
    follow: rpc("feed", noPayload, followedOf(key, value), (h) => h.follow)
  }
}

/** Runs it if the value that was read is still at `version`. Returns whether it did. Inside one transaction. */
const ifAtVersion = (
  read: Effect.Effect<any, any, any>,
  version: number,
  then: () => Effect.Effect<unknown, any, any>
): Effect.Effect<boolean, any, any> =>
  Effect.flatMap(read, (found) => {
    const seen = found._tag === "Some" ? found.value.version : found.version
    return seen === version ? Effect.as(then(), true) : Effect.succeed(false)
  })

const setOperations = (element: Schema.Constraint): OperationTable => {
  const value = wire<any>(element)
  const range = { range: Schema.optionalKey(rangeOf<any>(element)) }
  const many = { values: Schema.Array(value) }
  return {
    has: rpc("read", { value }, Schema.Boolean, (h, p) => h.has(p.value)),
    add: rpc("write", { value, ...timeToLive }, Schema.Boolean, (h, p) => h.add(p.value, optionsOf(p))),
    addMany: rpc("write", { ...many, ...timeToLive }, Schema.Int, (h, p) => h.addMany(p.values, optionsOf(p))),
    remove: rpc("take", { value }, Schema.Boolean, (h, p) => h.remove(p.value)),
    removeMany: rpc("write", many, Schema.Int, (h, p) => h.removeMany(p.values)),
    values: rpc("read", range, Schema.Array(value), (h, p) => h.values(p.range)),
    first: rpc("read", range, Schema.Option(value), (h, p) => h.first(p.range)),
    takeFirst: rpc("take", range, Schema.Option(value), (h, p) => h.takeFirst(p.range)),
    size: rpc("read", noPayload, Schema.Int, (h) => h.size),
    clear: rpc("write", noPayload, Schema.Void, (h) => h.clear),
    evictExpired: rpc("write", limitField, Schema.Int, (h, p) => h.evictExpired(p.limit)),
    changes: rpc("feed", changesPayload, changeOf(element, Schema.Void), (h, p) => h.changes(p)),
    follow: rpc("feed", noPayload, followedOf(element, Schema.Void), (h) => h.follow)
  }
}

const listOperations = (schema: Schema.Constraint): OperationTable => {
  const value = wire<any>(schema)
  const at = { index: Schema.Int }
  const many = { values: Schema.Array(value) }
  const bound = omittable(Schema.Int)
  return {
    get: rpc("read", at, Schema.Option(value), (h, p) => h.get(p.index)),
    set: rpc("write", { ...at, value }, Schema.Option(value), (h, p) => h.set(p.index, p.value)),
    appendAll: rpc("write", many, Schema.Void, (h, p) => h.appendAll(p.values)),
    prependAll: rpc("write", many, Schema.Void, (h, p) => h.prependAll(p.values)),
    insert: rpc("write", { ...at, value }, Schema.Boolean, (h, p) => h.insert(p.index, p.value)),
    remove: rpc("write", at, Schema.Option(value), (h, p) => h.remove(p.index)),
    values: rpc("read", { from: bound, until: bound }, Schema.Array(value), (h, p) => h.values(p)),
    size: rpc("read", noPayload, Schema.Int, (h) => h.size),
    clear: rpc("write", noPayload, Schema.Void, (h) => h.clear),
    changes: rpc("feed", changesPayload, changeOf(Schema.Int, value), (h, p) => h.changes(p))
  }
}

const bytesOperations: OperationTable = {
  size: rpc("read", noPayload, Schema.Int, (h) => h.size),
  read: rpc(
    "read",
    { from: omittable(Schema.Int), until: omittable(Schema.Int) },
    Schema.Uint8ArrayFromBase64,
    (h, p) => h.read(p)
  ),
  write: rpc("write", { offset: Schema.Int, bytes: Schema.Uint8ArrayFromBase64 }, Schema.Void, (h, p) =>
    h.write(p.offset, p.bytes)
  ),
  append: rpc("write", { bytes: Schema.Uint8ArrayFromBase64 }, Schema.Void, (h, p) => h.append(p.bytes)),
  resize: rpc("write", { size: Schema.Int }, Schema.Void, (h, p) => h.resize(p.size)),
  changes: rpc("feed", changesPayload, changeOf(Schema.Int, Schema.Uint8ArrayFromBase64), (h, p) => h.changes(p))
}

const refOperations = (schema: Schema.Constraint): OperationTable => {
  const value = wire<any>(schema)
  return {
    get: rpc("read", noPayload, value, (h) => h.get),
    getVersioned: rpc("read", noPayload, Schema.Struct({ value, version: Version }), (h) => h.getVersioned),
    set: rpc("write", { value, ...timeToLive }, Schema.Void, (h, p) => h.set(p.value, optionsOf(p))),
    getAndSet: rpc("write", { value, ...timeToLive }, value, (h, p) => h.getAndSet(p.value, optionsOf(p))),
    compareAndSet: rpc("write", { value, expected: Expected, ...timeToLive }, Schema.Boolean, (h, p) =>
      h.compareAndSet(p.expected, p.value, optionsOf(p))
    ),
    replace: rpc(
      "write",
      { value, version: Version },
      Schema.Boolean,
      (h, p) => ifAtVersion(h.getVersioned, p.version, () => h.update(() => p.value)),
      { transact: true }
    ),
    reset: rpc("write", noPayload, Schema.Void, (h) => h.reset),
    changes: rpc("feed", changesPayload, changeOf(Schema.Void, value), (h, p) => h.changes(p))
  }
}

const counterOperations: OperationTable = {
  get: rpc("read", noPayload, Schema.Number, (h) => h.get),
  add: rpc("write", { delta: Schema.Number }, Schema.Void, (h, p) => h.add(p.delta)),
  addAndGet: rpc("write", { delta: Schema.Number }, Schema.Number, (h, p) => h.addAndGet(p.delta)),
  set: rpc("write", { value: Schema.Number }, Schema.Void, (h, p) => h.set(p.value)),
  reset: rpc("write", noPayload, Schema.Void, (h) => h.reset),
  changes: rpc("feed", changesPayload, changeOf(Schema.Void, Schema.Number), (h, p) => h.changes(p))
}

const structOperations = (given: Readonly<Record<string, Schema.Constraint>>): OperationTable => {
  const fields = Object.fromEntries(Object.entries(given).map(([name, schema]) => [name, wire<any>(schema)]))
  const some = Schema.Struct(
    Object.fromEntries(Object.entries(fields).map(([name, schema]) => [name, Schema.optionalKey(schema)]))
  )
  const equal = Schema.toEquivalence(some)
  const part = (whole: any, of: object) => Object.fromEntries(Object.keys(of).map((name) => [name, whole[name]]))
  return {
    get: rpc("read", noPayload, Schema.Struct(fields), (h) => h.get),
    patch: rpc("write", { fields: some }, Schema.Void, (h, p) => h.patch(p.fields)),
    patchIf: rpc(
      "write",
      { expected: some, fields: some },
      Schema.Boolean,
      (h, p) =>
        Effect.flatMap(h.get as Effect.Effect<object>, (whole) =>
          equal(part(whole, p.expected), p.expected) ? Effect.as(h.patch(p.fields), true) : Effect.succeed(false)
        ),
      { transact: true }
    ),
    reset: rpc("write", noPayload, Schema.Void, (h) => h.reset),
    // Each value has the name of its field with it, which decides how it is decoded.
    changes: rpc("feed", changesPayload, changeOf(Schema.String, some), (h, p) =>
      Stream.map(h.changes(p) as Stream.Stream<Change<string, any>>, (change) =>
        mapValues(change, (field, value) => ({ [field]: value }))
      )
    )
  }
}

/** The calls of a collection. */
export const operationsOf = (description: Description.Description): OperationTable => {
  // The Schemas of each kind are those that its `make` requires.
  const { fields, indexes, key, kind, result, store = Store, value } = description
  const requeue = rpc("read", callIdFields, Schema.Void, (_, p, _id, permit) => idempotency.requeue(store, p, permit))
  switch (kind) {
    case "DMap":
      return { ...mapOperations(key!, value!, indexes), requeue }
    case "DSet":
      return { ...setOperations(key!), requeue }
    case "DRef":
      return refOperations(value!)
    case "DCounter":
      return counterOperations
    case "DStruct":
      return structOperations(fields!)
    case "DPriorityQueue":
    case "DQueue":
      return { ...queueOperations(value!, StampWire), requeue }
    case "DList":
      return listOperations(value!)
    case "DBytes":
      return bytesOperations
    case "DDoc":
      return docTable(value!)
    case "DTopic":
      return topicTable(value!, store)
    case "DJobs":
      return jobsTable(value!, result)
  }
}
