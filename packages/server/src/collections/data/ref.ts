/**
 * References (`DRef`) over RPC: the table of operations that a server runs, and the client's handle that calls them. A
 * function can't be sent, so `update` runs it on the client, and writes only if the value still has the version that it
 * read.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { SetOptions } from "@weft/domain/DMap"
import type { DRef } from "@weft/domain/DRef"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../../client/Remote.ts"
import { changeOf, timeToLive, wire, type Wire } from "../../protocol/Wire.ts"
import { changesFeed, withoutStart } from "../changes.ts"
import { Expected, optionsOf, Version } from "../fields.ts"
import {
  type Stub,
  collectionKind,
  type KindTypes,
  pointRead,
  rpc,
  type ServerCall,
  signed,
  type Types
} from "../Kind.ts"
import { oneValue, readFirst } from "../writes/readFirst.ts"
import { retryUntilWritten } from "../writes/retryUntilWritten.ts"

const refTable = <A>(h: DRef<A, any>, value: Wire<A>) => {
  const keep = <B>(
    p: { readonly value: A; readonly expected?: number | "empty" },
    server: ServerCall,
    write: (value: A) => Effect.Effect<B, StoreError, any>
  ) => {
    // A value at another version is not merged, because the write won't replace it.
    const wasRead = typeof p.expected === "number"
    const isStale = (version: number) => wasRead && p.expected !== version
    const stored = () =>
      Effect.map(h.getVersioned, (now) => (isStale(now.version) ? Option.none() : Option.some(now.value)))
    return server.keeping(p.value, (merge) => merge(stored(), p.value, { wasRead }), write)
  }
  const hasVersion = (version: number) => Effect.map(h.getVersioned, (found) => found.version === version)
  return {
    get: rpc("read", {}, value, () => h.get, pointRead),
    getVersioned: rpc("read", {}, Schema.Struct({ value, version: Version }), () => h.getVersioned, pointRead),
    set: rpc(
      "write",
      { value, ...timeToLive },
      Schema.Void,
      (p, server) => keep(p, server, (next) => h.set(next, optionsOf(p))),
      signed
    ),
    getAndSet: readFirst(
      rpc("write", { value, ...timeToLive }, value, (p) => h.getAndSet(p.value, optionsOf(p))),
      oneValue
    ),
    compareAndSet: rpc(
      "write",
      { value, expected: Expected, ...timeToLive },
      Schema.Boolean,
      (p, server) => keep(p, server, (next) => h.compareAndSet(p.expected, next, optionsOf(p))),
      signed
    ),
    /** Replaces the value that `getVersioned` returned with `version`, including the initial value. */
    replace: rpc(
      "write",
      { value, version: Version },
      Schema.Boolean,
      (p, server) => {
        const write = (next: A) => h.update(() => next)
        return server.replacing(hasVersion(p.version), keep(p, server, write))
      },
      signed
    ),
    reset: rpc("write", {}, Schema.Void, () => h.reset),
    changes: changesFeed(changeOf(Schema.Void, value), (p) => h.changes(p))
  }
}

type RefTable<A> = ReturnType<typeof refTable<A>>

const refHandle = <A>({ connection, listen, name, send }: Stub<RefTable<A>>): DRef<A, Remote> => {
  const modify = <B>(f: (value: A) => readonly [B, A]) => {
    const read = Effect.map(send("getVersioned", {}), ({ value, version }) => [...f(value), version] as const)
    const written = retryUntilWritten({ connection, name }, read, ([, value, version]) =>
      send("replace", { version, value })
    )
    return Effect.map(written, ([result]) => result)
  }
  return {
    name,
    get: send("get", {}),
    getVersioned: send("getVersioned", {}),
    set: (value, options?: SetOptions) => send("set", { value }, options),
    getAndSet: (value, options) => send("getAndSet", { value }, options),
    update: (f) => modify((value) => [undefined, f(value)]),
    updateAndGet: (f) =>
      modify((value) => {
        const next = f(value)
        return [next, next]
      }),
    getAndUpdate: (f) => modify((value) => [value, f(value)]),
    modify,
    compareAndSet: (expected, value, options) => send("compareAndSet", { expected, value }, options),
    reset: send("reset", {}),
    changes: (options = {}) => withoutStart(listen("changes", options))
  }
}

export interface RefKind extends KindTypes {
  readonly types: this["handle"] extends DRef<infer A, infer R> ? Types<RefTable<A>, DRef<A, Remote>, R> : never
}

export const refKind = collectionKind<RefKind>(["DRef"], (handle, { value }) => ({
  table: refTable(handle, wire(value!)),
  client: refHandle
}))
