/**
 * Maps (`DMap`) with their indexes and totals over RPC: the table of operations that a server runs, and the client's
 * handle that calls them.
 *
 * A function can't be sent. So `update` and `modify` run it on the client, and write only if the entry still has the
 * version that they read. In a table, `h` is the server's handle, and `k`, `v` and `i` are the Schemas of keys, values
 * and index keys.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Stream from "effect/Stream"
import * as Struct from "effect/Struct"
import type { DMap, MapIndex, MapTotal, SetOptions, UniqueIndex } from "@weft/domain/DMap"
import { boundFields, failIfMissing, unlessUndefined, withAllItems } from "@weft/domain/internal/client"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../../client/Remote.ts"
import {
  changeOf,
  followedIndexOf,
  followedOf,
  omittable,
  rangeOf,
  timeToLive,
  wire,
  type Wire
} from "../../protocol/Wire.ts"
import { changesFeed, withoutStart } from "../changes.ts"
import * as Fields from "../fields.ts"
import {
  type Stub,
  collectionKind,
  type CollectionSchemas,
  feed,
  type KindTypes,
  type Merge,
  pointRead,
  rpc,
  type ServerCall,
  signed,
  type Table,
  type Types
} from "../Kind.ts"
import { clearOf, clearTable } from "./clear.ts"
import { sendItems } from "../writes/largeCalls.ts"
import { rangeReadsHandle, rangeReadsTable } from "./rangeReads.ts"
import { oneValue, optionalValue, readFirst } from "../writes/readFirst.ts"
import { removeFirstCall, removeRangeOf } from "./removeRange.ts"
import { retryUntilWritten } from "../writes/retryUntilWritten.ts"

/** The operations that replace a value, or remove one that the client has read. */
const updateTable = <K, V>(h: DMap<K, V, any>, k: Wire<K>, v: Wire<V>) => {
  const update = { key: k, value: v, ...timeToLive }
  /** With `version`, a value at another version is not merged, because the write won't replace it. */
  const mergeAt = (merge: Merge, key: K, value: V, version?: number | "empty") => {
    const found = Effect.map(
      h.getVersioned(key),
      Option.filter((each) => (version ?? each.version) === each.version)
    )
    return merge(Effect.map(found, Option.map(Struct.get("value"))), value, {
      key,
      wasRead: typeof version === "number"
    })
  }
  const keep = <A>(
    p: { readonly key: K; readonly value: V; readonly expected?: number | "empty" },
    server: ServerCall,
    write: (value: V) => Effect.Effect<A, StoreError, any>
  ) => server.keeping(p.value, (merge) => mergeAt(merge, p.key, p.value, p.expected), write)
  const mergeAll = (entries: ReadonlyArray<readonly [K, V]>) => (merge: Merge) =>
    Effect.andThen(
      // Fetches all values in one round trip.
      Effect.ignore(h.getMany(entries.map(([key]) => key))),
      Effect.forEach(entries, ([key, value]) => Effect.map(mergeAt(merge, key, value), (next) => [key, next] as const))
    )
  const hasVersion = ({ key, version }: { readonly key: K; readonly version: number }) =>
    Effect.map(h.getVersioned(key), (found) => Option.isSome(found) && found.value.version === version)
  return {
    set: rpc(
      "write",
      update,
      Schema.Void,
      (p, server) => keep(p, server, (value) => h.set(p.key, value, Fields.optionsOf(p))),
      signed
    ),
    setMany: rpc(
      "write",
      { entries: Schema.Array(Schema.Tuple([k, v])), ...timeToLive },
      Schema.Void,
      (p, server) => server.keeping(p.entries, mergeAll(p.entries), (all) => h.setMany(all, Fields.optionsOf(p))),
      signed
    ),
    getAndSet: readFirst(
      rpc("write", update, Schema.Option(v), (p) => h.getAndSet(p.key, p.value, Fields.optionsOf(p))),
      optionalValue
    ),
    compareAndSet: rpc(
      "write",
      { ...update, expected: Fields.Expected },
      Schema.Boolean,
      (p, server) => keep(p, server, (value) => h.compareAndSet(p.key, p.expected, value, Fields.optionsOf(p))),
      signed
    ),
    /** Replaces the value if it is at `version`. Keeps its expiry time, unless there is a time to live. */
    replace: rpc(
      "write",
      { ...update, version: Fields.Version },
      Schema.Boolean,
      (p, server) => {
        const write = (value: V) => h.modify(p.key, () => value, Fields.optionsOf(p))
        return server.replacing(hasVersion(p), keep(p, server, write))
      },
      signed
    ),
    compareAndRemove: rpc("write", { key: k, version: Fields.Version }, Schema.Boolean, (p, server) =>
      server.replacing(hasVersion(p), h.remove(p.key))
    )
  }
}

const mapTable = <K, V>(h: DMap<K, V, any>, k: Wire<K>, v: Wire<V>) => {
  const entry = Schema.Tuple([k, v])
  const range = { range: omittable(rangeOf(k)) }
  const at = { key: k, value: v, ...timeToLive }
  return {
    get: rpc("read", { key: k }, Schema.Option(v), (p) => h.get(p.key), pointRead),
    getMany: rpc("read", { keys: Schema.Array(k) }, Schema.Array(Schema.Option(v)), (p) => h.getMany(p.keys)),
    has: rpc("read", { key: k }, Schema.Boolean, (p) => h.has(p.key), pointRead),
    getVersioned: rpc(
      "read",
      { key: k },
      Schema.Option(
        Schema.Struct({ value: v, version: Fields.Version, expiresAtMillis: Schema.optionalKey(Schema.Number) })
      ),
      (p) => h.getVersioned(p.key),
      pointRead
    ),
    getOrSet: readFirst(
      rpc("write", at, v, (p) => h.getOrSet(p.key, () => p.value, Fields.optionsOf(p))),
      oneValue
    ),
    ...updateTable(h, k, v),
    remove: readFirst(
      rpc("write", { key: k }, Schema.Option(v), (p) => h.remove(p.key)),
      optionalValue
    ),
    removeMany: rpc("write", { keys: Schema.Array(k) }, Schema.Int, (p) => h.removeMany(p.keys)),
    removeFirst: removeFirstCall(k, h, h),
    ...rangeReadsTable(h, k, k, v),
    takeFirst: readFirst(
      // The cast is safe, because the operation checks the bounds.
      rpc(
        "take",
        range,
        Schema.Option(entry),
        (p) => h.takeFirst(p.range as {}),
        Fields.takingFirst((first) => h.keys(first))
      ),
      (taken) => Option.toArray(taken).flatMap(([key, value]) => [[["key"], key] as const, ...oneValue(value)])
    ),
    size: rpc("read", {}, Schema.Int, () => h.size, pointRead),
    isEmpty: rpc("read", {}, Schema.Boolean, () => h.isEmpty, pointRead),
    ...clearTable(h),
    evictExpired: rpc("write", Fields.limitField, Schema.Int, (p) => h.evictExpired(p.limit)),
    requeue: Fields.requeueCall(),
    changes: changesFeed(changeOf(k, v), (p) => h.changes(p)),
    follow: feed(range, followedOf(k, v), (p) => h.follow(p.range), Fields.fromStart)
  }
}

type MapTable<K, V> = ReturnType<typeof mapTable<K, V>>

const mapHandle = <K, V>(stub: Stub<MapTable<K, V>>): DMap<K, V, Remote> => {
  const { listen, name, send } = stub
  const getVersioned = (key: K) => send("getVersioned", { key })
  /**
   * Reads an entry, applies `f` on the client, and writes the result if the entry is unchanged. Otherwise it starts
   * over. Returns the value that was replaced.
   */
  const swap = (key: K, f: (old: Option.Option<V>) => Option.Option<V>, options?: SetOptions) => {
    const valueOf = Option.map(({ value }: { readonly value: V }) => value)
    const write = (seen: Effect.Success<ReturnType<typeof getVersioned>>) => {
      const next = f(valueOf(seen))
      const version = Option.getOrUndefined(seen)?.version
      if (Option.isNone(next))
        return version === undefined ? Effect.succeed(true) : send("compareAndRemove", { key, version })
      return version === undefined
        ? send("compareAndSet", { key, expected: "empty", value: next.value }, options)
        : send("replace", { key, version, value: next.value }, options)
    }
    return Effect.map(retryUntilWritten(stub, getVersioned(key), write, key), valueOf)
  }
  return {
    ...rangeReadsHandle<K, K, V>(stub),
    name,
    get: (key) => send("get", { key }),
    getMany: (given) => withAllItems(given, (keys) => send("getMany", { keys })),
    has: (key) => send("has", { key }),
    getVersioned,
    set: (key, value, options) => send("set", { key, value }, options),
    getAndSet: (key, value, options) => send("getAndSet", { key, value }, options),
    setMany: (given, options) =>
      sendItems(stub, given, { keyOf: (entry) => entry?.[0] }, (entries) => send("setMany", { entries }, options)),
    // Reads first, because `value` must not be called for a key that is present.
    getOrSet: (key, value, options) =>
      Effect.flatMap(send("get", { key }), (found) =>
        Option.isSome(found) ? Effect.succeed(found.value) : send("getOrSet", { key, value: value() }, options)
      ),
    compareAndSet: (key, expected, value, options) => send("compareAndSet", { key, expected, value }, options),
    remove: (key) => send("remove", { key }),
    removeMany: (given) => withAllItems(given, (keys) => send("removeMany", { keys })),
    removeRange: removeRangeOf<K>(send),
    update: (key, f, options) => failIfMissing(name, key, swap(key, Option.map(f), options)),
    modify: (key, f, options) => swap(key, Option.map(f), options),
    modifyAt: (key, f, options) => Effect.asVoid(swap(key, f, options)),
    takeFirst: (range) => unlessUndefined("takeFirst", range, boundFields, send("takeFirst", { range })),
    size: send("size", {}),
    isEmpty: send("isEmpty", {}),
    clear: clearOf(send),
    evictExpired: (limit) => send("evictExpired", { limit }),
    changes: (options = {}) => withoutStart(listen("changes", options)),
    follow: (range) => listen("follow", { range })
  }
}

/** The methods that unique indexes and other indexes have in common. */
type AnyIndex<I, K, V, R> = Omit<MapIndex<I, K, V, R>, "get">

/** The operations of the index `N` are `entries.N`, `count.N` and so on. */
const indexTable = <I, K, V>(map: DMap<K, V, any>, h: AnyIndex<I, K, V, any>, i: Wire<I>, k: Wire<K>, v: Wire<V>) => ({
  ...rangeReadsTable(h, i, k, v),
  removeFirst: removeFirstCall(i, h, map),
  follow: feed({ range: omittable(rangeOf(i)) }, followedIndexOf(k, v), (p) => h.follow(p.range), Fields.fromStart)
})

const uniqueTable = <I, K, V>(h: UniqueIndex<I, K, V, any>, i: Wire<I>, k: Wire<K>, v: Wire<V>) => ({
  get: rpc("read", { key: i }, Schema.Option(Schema.Tuple([k, v])), (p) => h.get(p.key), pointRead)
})

type IndexTable<I, K, V> = ReturnType<typeof indexTable<I, K, V>>
type UniqueTable<I, K, V> = IndexTable<I, K, V> & ReturnType<typeof uniqueTable<I, K, V>>

const indexHandle = <I, K, V>(stub: Stub<IndexTable<I, K, V>>): MapIndex<I, K, V, Remote> => ({
  ...rangeReadsHandle<I, K, V>(stub),
  get: (key) => stub.send("entries", { range: { equals: key } }),
  removeRange: removeRangeOf<I>(stub.send),
  follow: (range) => stub.listen("follow", { range })
})

const uniqueHandle = <I, K, V>(stub: Stub<UniqueTable<I, K, V>>): UniqueIndex<I, K, V, Remote> => ({
  ...indexHandle<I, K, V>(stub as Stub<any>),
  get: (key) => stub.send("get", { key })
})

/** The table and the client's handle of an index. */
type IndexTypes<H> =
  H extends UniqueIndex<infer I, infer K, infer V, any>
    ? Types<UniqueTable<I, K, V>, UniqueIndex<I, K, V, Remote>, never>
    : H extends MapIndex<infer I, infer K, infer V, any>
      ? Types<IndexTable<I, K, V>, MapIndex<I, K, V, Remote>, never>
      : never

type IndexTables<By> = {
  readonly [
    T in {
      [N in keyof By & string]: `${keyof IndexTypes<By[N]>["table"] & string}.${N}`
    }[keyof By & string]
  ]: T extends `${infer O}.${infer N extends keyof By & string}`
    ? IndexTypes<By[N]>["table"][O & keyof IndexTypes<By[N]>["table"]]
    : never
}

type RemoteIndexes<By> = { readonly [N in keyof By]: IndexTypes<By[N]>["client"] }

/** The operations of the total `N` are `totals.N` and `totalsAt.N`. */
const totalTable = <I>(h: MapTotal<I, any>, i: Wire<I>) => {
  const total = Schema.Struct({ count: Schema.Int, sum: Schema.Int })
  const entries = Schema.Array(Schema.Tuple([i, total]))
  return {
    totals: rpc("read", { range: omittable(rangeOf(i)) }, entries, (p) => h.entries(p.range)),
    totalsAt: rpc("read", { keys: Schema.Array(i) }, Schema.Array(total), (p) => h.getMany(p.keys))
  }
}

type TotalTable<I> = ReturnType<typeof totalTable<I>>

const totalHandle = <I>({ send }: Stub<TotalTable<I>>): MapTotal<I, Remote> => ({
  get: (key) => Effect.map(send("totalsAt", { keys: [key] }), ([total]) => total!),
  getMany: (given) => withAllItems(given, (keys) => send("totalsAt", { keys })),
  entries: (range) => send("totals", { range })
})

type TotalTables<Totals> = {
  readonly [T in `${keyof TotalTable<never>}.${keyof Totals & string}`]: T extends `${infer O}.${infer N}`
    ? Totals[N & keyof Totals] extends MapTotal<infer I, any>
      ? TotalTable<I>[O & keyof TotalTable<I>]
      : never
    : never
}

type RemoteTotals<Totals> = {
  readonly [N in keyof Totals]: Totals[N] extends MapTotal<infer I, any> ? MapTotal<I, Remote> : never
}

/** The types of a map with the fields `by` and `totals`. A declaration of `Api` may lack either. */
type MapTypes<H, K, V, R> = Types<
  MapTable<K, V> &
    (H extends { readonly by: infer By } ? IndexTables<By> : unknown) &
    (H extends { readonly totals: infer Totals } ? TotalTables<Totals> : unknown),
  DMap<K, V, Remote> &
    (H extends { readonly by: infer By } ? { readonly by: RemoteIndexes<By> } : unknown) &
    (H extends { readonly totals: infer Totals } ? { readonly totals: RemoteTotals<Totals> } : unknown),
  R
>

export interface MapKind extends KindTypes {
  readonly types: this["handle"] extends DMap<infer K, infer V, infer R> ? MapTypes<this["handle"], K, V, R> : never
}

/** Joins the tables of all indexes, or of all totals. Each operation gets the name of its index or total as a suffix. */
const joinTables = (
  declared: CollectionSchemas["indexes"] = {},
  tableOf: (name: string, key: Wire<unknown>, isUnique: boolean) => Table,
  handleOf: (stub: Stub<any>, isUnique: boolean) => unknown
) => {
  const isUnique = (name: string) => Boolean(declared[name]!.unique)
  const calls = Object.entries(declared).flatMap(([name, { key }]) =>
    Object.entries(tableOf(name, wire(key), isUnique(name))).map(
      ([operation, call]) => [`${operation}.${name}`, call] as const
    )
  )
  const handle = (stub: Stub<any>, name: string) =>
    handleOf(
      {
        ...stub,
        send: (operation, payload): Effect.Effect<any, any, Remote> => stub.send(`${operation}.${name}`, payload),
        listen: (operation, payload): Stream.Stream<any, any, Remote> => stub.listen(`${operation}.${name}`, payload)
      },
      isUnique(name)
    )
  return {
    table: Object.fromEntries(calls),
    client: (stub: Stub<any>) => Object.fromEntries(Object.keys(declared).map((name) => [name, handle(stub, name)]))
  }
}

export const mapKind = collectionKind<MapKind>(["DMap"], (handle, schemas) => {
  const [k, v] = [wire(schemas.key!), wire(schemas.value!)]
  const table = mapTable(handle, k, v)
  if ((schemas.indexes ?? schemas.totals) === undefined) return { table, client: mapHandle }
  const by = joinTables(
    schemas.indexes,
    (name, i, isUnique) => ({
      ...indexTable(handle, handle?.by[name], i, k, v),
      ...(isUnique && uniqueTable(handle?.by[name], i, k, v))
    }),
    (stub, isUnique) => (isUnique ? uniqueHandle : indexHandle)(stub)
  )
  const totals = joinTables(schemas.totals, (name, i) => totalTable(handle?.totals[name], i), totalHandle)
  return {
    table: { ...table, ...by.table, ...totals.table },
    client: (stub) => ({ ...mapHandle(stub), by: by.client(stub), totals: totals.client(stub) })
  }
})
