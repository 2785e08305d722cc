/**
 * Implements Effect's `KeyValueStore` on a Weft store.
 *
 * ```ts
 * const layer = WeftKeyValueStore.layer().pipe(Layer.provide(Store.layer(FileBackend.layer({ path: "desk.weft" }))))
 * ```
 *
 * `modify` is atomic, even across processes. Inside `Tx.transact` each method joins the transaction, so several of them
 * take effect together.
 *
 * A string that is read as bytes gives its UTF-8 bytes. Bytes that are read as a string give base64, as in Effect's
 * in-memory and SQL stores.
 */
import * as Effect from "effect/Effect"
import * as Base64 from "effect/encoding/Base64"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as KeyValueStore from "effect/persistence/KeyValueStore"
import * as Schema from "effect/Schema"
import type { StoreError } from "../backend/StoreError.ts"
import { checkOptions } from "../backend/input/knownOptions.ts"
import * as DMap from "../data/collections/map/DMap.ts"
import { Store } from "../stm/store/Store.ts"
import { tenantGuard } from "./internal/tenantGuard.ts"

/** Options of `layer`. */
export interface Options {
  /** Name of the map that holds the entries. Default `effect/key-values`. */
  readonly name?: string | undefined
  /** Lets tenants use these entries although they are built on another store. Default: `false`, which refuses them. */
  readonly shared?: boolean | undefined
}

type Stored = string | Uint8Array

const textOf = (value: Stored): string => (typeof value === "string" ? value : Base64.encode(value))
const bytesOf = (value: Stored): Uint8Array => (typeof value === "string" ? new TextEncoder().encode(value) : value)

/**
 * Provides a `KeyValueStore`. Layers with the same name share their entries. Keys and strings must be valid Unicode,
 * and a key has at most about 4,000 bytes.
 */
export const layer = (options: Options = {}): Layer.Layer<KeyValueStore.KeyValueStore, never, Store> => {
  checkOptions("WeftKeyValueStore.layer", options, { name: true, shared: true })
  return Layer.effect(
    KeyValueStore.KeyValueStore,
    Effect.map(Store, (store) => make(store, options))
  )
}

const make = (store: Store.Shape, { name = "effect/key-values", shared }: Options): KeyValueStore.KeyValueStore => {
  const entries = DMap.make(name, {
    key: Schema.String,
    value: Schema.Union([Schema.String, Schema.Uint8Array]),
    partitionBy: "local"
  })

  const guard = tenantGuard("WeftKeyValueStore.layer", store, shared)
  const run = <A>(method: string, self: Effect.Effect<A, StoreError, Store>, key?: string) =>
    Effect.mapError(guard(Effect.provideService(self, Store, store)), (cause) => {
      const { message } = cause
      return new KeyValueStore.KeyValueStoreError({ method, message, cause, ...(key === undefined ? {} : { key }) })
    })

  const get = <A>(method: string, key: string, read: (value: Stored) => A) =>
    run(
      method,
      Effect.map(entries.get(key), (found) => Option.getOrUndefined(Option.map(found, read))),
      key
    )

  /** `f` may run again if another transaction changes the entry meanwhile. */
  const modify = <A extends Stored>(method: string, key: string, read: (value: Stored) => A, f: (value: A) => A) =>
    Effect.suspend(() => {
      let after: A | undefined
      const change = entries.modify(key, (value) => (after = f(read(value))))
      return run(
        method,
        Effect.map(change, (before) => (Option.isSome(before) ? after : undefined)),
        key
      )
    })

  return KeyValueStore.make({
    get: (key) => get("get", key, textOf),
    getUint8Array: (key) => get("getUint8Array", key, bytesOf),
    set: (key, value) => run("set", entries.set(key, value), key),
    remove: (key) => run("remove", Effect.asVoid(entries.removeMany([key])), key),
    clear: run("clear", entries.clear),
    clearPrefix: (prefix) => run("clearPrefix", Effect.asVoid(entries.removeRange({ prefix })), prefix),
    size: run("size", entries.size),
    keys: run("keys", entries.keys()),
    has: (key) => run("has", entries.has(key), key),
    isEmpty: run("isEmpty", entries.isEmpty),
    modify: (key, f) => modify("modify", key, textOf, f),
    modifyUint8Array: (key, f) => modify("modifyUint8Array", key, bytesOf, f)
  })
}
